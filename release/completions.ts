/** Shell completions, generated from the definitions of the commands. */
import type { buildProgram } from "../sidecar/src/tools/cli/program.ts";

type Command = ReturnType<typeof buildProgram>;

interface Flag {
  /** The long one comes last. */
  readonly names: readonly string[];
  readonly summary: string;
  /** What follows it. Undefined: nothing. */
  readonly value: readonly string[] | "path" | undefined;
}

interface Word {
  readonly name: string;
  readonly summary: string;
}

/** A command that the help shows. */
interface Place {
  /** Each word after the program's name, with a space before it: "", " backup", " backup list". */
  readonly path: string;
  /** Its subcommands, or the choices of its first argument. */
  readonly words: readonly Word[];
  readonly flags: readonly Flag[];
}

function placesOf(command: Command, path = ""): Place[] {
  const help = command.createHelp();
  const commands = help.visibleCommands(command);
  const choices = command.registeredArguments[0]?.argChoices ?? [];
  const words = [
    ...commands.map((each) => ({ name: each.name(), summary: help.subcommandDescription(each) })),
    ...choices.map((name) => ({ name, summary: "" })),
  ];
  const flags = help.visibleOptions(command).map((option): Flag => {
    const isPath = /<(file|directory|path)>/.test(option.flags);
    return {
      names: [option.short, option.long].filter((name) => name !== undefined),
      summary: option.description.replaceAll(/\s+/g, " "),
      value: option.required ? (isPath ? "path" : (option.argChoices ?? [])) : undefined,
    };
  });
  const below = commands.flatMap((each) => placesOf(each, `${path} ${each.name()}`));
  return [{ path, words, flags }, ...below];
}

const quoted = (text: string): string => `'${text.replaceAll("'", String.raw`'\''`)}'`;
const fishQuoted = (text: string): string => `'${text.replaceAll(/['\\]/g, String.raw`\$&`)}'`;
const longOf = ({ names }: Flag): string => names.at(-1) ?? "";

/**
 * A function for any POSIX shell. It gets the words before the cursor and the one at it, and sets
 * `reply` to the candidates, or to "/" for the names of files. `list` writes candidates.
 */
function shellFunction(name: string, places: Place[], list: (words: Word[]) => string): string {
  const values = places.flatMap(({ path, flags }) =>
    flags.flatMap(({ names, value }) => {
      if (value === undefined) return [];
      const reply =
        value === "path" ? "/" : list(value.map((each) => ({ name: each, summary: "" })));
      return `    ${names.map((each) => quoted(`${path} ${each}`)).join(" | ")}) reply=${reply}; return ;;`;
    }),
  );
  const names = places.flatMap(({ path, words, flags }) => {
    const options = flags.map((flag) => ({ name: longOf(flag), summary: flag.summary }));
    return [
      `    ${quoted(`${path}:-`)}*) reply=${list(options)} ;;`,
      `    ${quoted(`${path}:`)}*) reply=${list(words.length > 0 ? [...words] : options)} ;;`,
    ];
  });
  const paths = places.slice(1).map(({ path }) => quoted(path));
  return `${name}() {
  local at= previous=
  while [ $# -gt 1 ]; do
    case "$at $1" in
      *' --') reply=/; return ;;
      ${paths.join(" | ")}) at="$at $1" ;;
    esac
    previous=$1
    shift
  done
  case "$at $previous" in
${values.join("\n")}
  esac
  case "$at:$1" in
${names.join("\n")}
  esac
}`;
}

const namesOnly = (words: Word[]): string => quoted(words.map(({ name }) => name).join(" "));

export function bashCompletion(program: Command): string {
  return `${shellFunction("_metamaster_candidates", placesOf(program), namesOnly)}

_metamaster() {
  local reply word words=()
  # Bash splits --output=json into three words.
  for word in "\${COMP_WORDS[@]:1:COMP_CWORD-1}"; do [[ $word == = ]] || words+=("$word"); done
  _metamaster_candidates "\${words[@]}" "$2"
  if [[ $reply == / ]]; then compopt -o default; else COMPREPLY=($(compgen -W "$reply" -- "$2")); fi
}
complete -F _metamaster metamaster
`;
}

const described = (words: Word[]): string =>
  `(${words.map(({ name, summary }) => quoted(summary === "" ? name : `${name}:${summary}`)).join(" ")})`;

export function zshCompletion(program: Command): string {
  return `#compdef metamaster
${shellFunction("_metamaster_candidates", placesOf(program), described)}

local reply
local -a before=("\${(@)words[2,CURRENT-1]}")
compset -P 1 '--*=' && before+=(\${IPREFIX%=})
_metamaster_candidates "\${before[@]}" "$PREFIX"
if [[ $reply == / ]]; then _files; else _describe metamaster reply; fi
`;
}

export function fishCompletion(program: Command): string {
  const places = placesOf(program);
  const lines = places.flatMap(({ path, words, flags }) => {
    const start = `complete -c metamaster -n "__metamaster_at '${path}'"`;
    return [
      `${start} -f`,
      ...words.map(({ name, summary }) => `${start} -a ${name} -d ${fishQuoted(summary)}`),
      ...flags.map(({ names, summary, value }) => {
        const named = names.map((name) => name.replace(/^--/, "-l ").replace(/^-(\w)$/, "-s $1"));
        const takes = value === "path" ? " -r -F" : value && ` -x -a '${value.join(" ")}'`;
        return `${start} ${named.join(" ")}${takes ?? ""} -d ${fishQuoted(summary)}`;
      }),
    ];
  });
  return `function __metamaster_at
    set -l at ''
    for word in (commandline -opc)[2..]
        test "$word" = --; and return 1
        contains -- "$at $word" ${places.map(({ path }) => fishQuoted(path)).join(" ")}; and set at "$at $word"
    end
    test "$at" = "$argv[1]"
end
${lines.join("\n")}
`;
}

/** The program `kubectl_complete-metamaster`. kubectl runs it for each shell that it supports. */
export function pluginCompletion(program: Command): string {
  return `#!/bin/sh
${shellFunction("candidates", placesOf(program), namesOnly)}

[ $# -gt 0 ] || set -- ''
candidates "$@"
# The last line says whether the shell adds the names of files: 0 is yes, 4 is no.
if [ "$reply" = / ]; then echo :0; else printf '%s\\n' $reply :4; fi
`;
}
