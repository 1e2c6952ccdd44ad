import picocolors from "picocolors";
import wrapAnsi from "wrap-ansi";

// Not `util.styleText`, which Node.js 20 has only from 20.12 on.
const styles = picocolors.createColors(true);

/** A color or text style of the terminal. */
export type Colour = "red" | "green" | "yellow" | "blue" | "magenta" | "cyan" | "bold" | "dim";

/** Returns the text in a color if the output supports colors, and otherwise unchanged. */
export type Paint = (colour: Colour, text: string) => string;

/** Returns the text unchanged, for output without colors. */
export const plain: Paint = (_colour, text) => text;
/** Returns the text between the ANSI escape codes for a color. */
export const coloured: Paint = (colour, text) => styles[colour](text);

/**
 * Wraps text at whitespace, so that each line fits into `width` columns after `indent`. A longer
 * word is not broken, and existing line breaks are not kept. The indent is added to every line
 * except the first.
 */
export function wrap(text: string, width: number, indent: string): string {
  const oneLine = text.replaceAll(/\s+/g, " ");
  return wrapAnsi(oneLine, width - indent.length).replaceAll("\n", `\n${indent}`);
}

/** Matches a kubectl command after a colon, up to the end of its sentence or of the text. */
const commandPattern = /(?<=:) (kubectl .+?)(?:\.(?= [A-Z]|$)|$)/;

/**
 * Wraps a message, and puts each kubectl command that follows a colon on a line of its own, so that
 * it can be copied. Adds `flags` to the commands, so that they reach the same cluster and
 * namespace.
 */
export function wrapMessage(text: string, width: number, indent: string, flags: string): string {
  return text
    .split(commandPattern)
    .flatMap((part, index) => {
      // `split` puts the captured commands at the odd indexes.
      if (index % 2 === 1) return `  ${withFlags(part, flags)}`;
      return part.trim() === "" ? [] : wrap(part.trim(), width, indent);
    })
    .join(`\n${indent}`);
}

/**
 * Returns a kubectl command with `flags` added, unless it covers all namespaces (`-A`). For a
 * command of this plugin they go at the end, because kubectl accepts no options before a plugin's
 * name.
 */
function withFlags(command: string, flags: string): string {
  if (/ -A /.test(command)) return command;
  return command.startsWith("kubectl metamaster ")
    ? `${command} ${flags}`
    : command.replace(/^kubectl/, `kubectl ${flags}`);
}
