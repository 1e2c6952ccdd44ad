import { basename, dirname, extname, join } from "node:path";

/** A file that has no state for the master, and may be left out of a copy. */
export interface Exclusion {
  readonly glob: string;
  readonly reason: "a process ID" | "a text log";
}

/** A time and a level near the start of a line, or the prefix of glog. */
const LOG_LINE =
  /^(?=.{0,40}\d\d:\d\d:\d\d)(?:.{0,80}\b(?:TRACE|DEBUG|INFO|WARN|WARNING|ERROR|Note|Warning)\b|.{0,40}\[(?:[IWE]|info|warn)\]|\[?[IWEF]\d{4,8} |\[[^\]]{19,26} [IWE] )/;

/** Whether `exclusionOf` needs the file's contents. */
export function mayBeDiagnostic(path: string): boolean {
  return /(\.(pid|log|err|out|INFO|WARNING|ERROR)(\.[\d._-]+)?$)|(^|\/)logs?\//.test(path);
}

/**
 * `start`: the first bytes of the file. Name and contents must both fit, because a journal can be
 * called `journal.log`, and excluding it would lose data.
 */
export function exclusionOf(path: string, start: string, host: string): Exclusion | undefined {
  if (!mayBeDiagnostic(path) || /[*?]/.test(path)) return undefined;
  const glob = join(dirname(path), globOf(basename(path), host));
  if (path.endsWith(".pid"))
    return /^\d{1,7}\s*$/.test(start) ? { glob, reason: "a process ID" } : undefined;
  const lines = start.split("\n").slice(0, -1);
  const isLog =
    !start.includes("\0") && lines.filter((line) => LOG_LINE.test(line)).length > lines.length / 2;
  return isLog ? { glob, reason: "a text log" } : undefined;
}

/** Also matches the file of another host or another day. */
function globOf(name: string, host: string): string {
  if (name === `${host}.pid` || name === `${host}.err`) return `*${extname(name)}`;
  return name.replace(/(?<=[A-Za-z][._-])20\d\d-?\d\d-?\d\d/, "20*");
}
