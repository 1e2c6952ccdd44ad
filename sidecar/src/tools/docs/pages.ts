import { Command, type Option } from "commander";
import { errorCodesByPart } from "../../base/error-codes.ts";
import { problemSources } from "../../../../api/src/problems.ts";
import { haltCodes, haltReasons } from "../../member/rules/halt-reasons.ts";
import { buildProgram, addCommonOptions } from "../cli/program.ts";
import { exitCodes } from "../cli/exit-codes.ts";
import { schemaRoot, type SchemaNode } from "../../runtime/config/schema-walk.ts";
import { MemberMetrics } from "../../runtime/metrics/member-metrics.ts";
import { valueText } from "../../runtime/config/explain.ts";

/** Returns the Markdown of the sidecar's generated pages in docs/reference, by file name. */
export async function referencePages(): Promise<Readonly<Record<string, string>>> {
  return {
    "cli.md": cliPage(),
    "config.md": configPage(),
    "errors.md": errorsPage(),
    "metrics.md": await metricsPage(),
    "problems.md": problemsPage(),
  };
}

/** Assembles a Markdown page, with a note that it is generated. */
function page(title: string, intro: string, sections: readonly string[]): string {
  const note = "<!-- Made by `make docs`; edit the sources instead. -->";
  return `# ${title}\n\n${note}\n\n${intro}\n\n${sections.join("\n\n")}\n`;
}

function markdownTable(head: readonly string[], rows: readonly (readonly string[])[]): string {
  return [tableLine(head), tableLine(head.map(() => "---")), ...rows.map(tableLine)].join("\n");
}

/** Formats one row of a Markdown table, and escapes `|` in its cells. */
function tableLine(cells: readonly string[]): string {
  const escaped = cells.map((cell) => cell.replaceAll("|", String.raw`\|`));
  return `| ${escaped.join(" | ")} |`;
}

/** Returns the text of problems.md, which lists the sources of a member's problems. */
function problemsPage(): string {
  const rows = Object.entries(problemSources).map(([source, [severity, meaning]]) => [
    `\`${source}\``,
    severity,
    meaning,
  ]);
  return page(
    "Problems",
    [
      "A member lists everything that is wrong at the moment: in `metamaster status`, in the field `problems` of `GET /v1/status`, and in the metric `metamaster_problem`. It logs when a problem begins, changes and ends. Repeats of the same problem are logged at the level `Debug`. If a member has [halted](errors.md#halts), the reason is in the field `halt`, not in `problems`.",
      "Each problem has a `source`, a `severity`, an [error code](errors.md), a `message` with the remedy, and the time `since`, at which it began. Scripts should read `source` and `code`, because messages change.",
      "With an `Error` the member doesn't do all of its job, and `metamaster status` exits with 12. With a `Warning` the member still does its job, but a person needs to act. Problems are listed in the order of this table, so that likely causes come first.",
    ].join("\n\n"),
    [markdownTable(["source", "severity", "meaning"], rows)],
  );
}

/** Returns the text of errors.md, which lists all error codes and the reasons for halts. */
function errorsPage(): string {
  const sections = Object.entries(errorCodesByPart).map(([part, codes]) => {
    const rows = Object.entries(codes).map(([code, { kind, meaning, remedy }]) => [
      `\`${code}\``,
      kind,
      meaning,
      remedy,
    ]);
    return `## ${part}\n\n${markdownTable(["code", "kind", "meaning", "what to do"], rows)}`;
  });
  return page(
    "Errors",
    [
      "Every error has a stable code and one of these kinds:",
      [
        "`transient`: MetaMaster retries.",
        "`conflict`: another process or person made a conflicting change first.",
        "`fenced`: another member is primary in a later epoch.",
        "`corrupt`: data failed its check and was not used.",
        "`invalid`: the input, the configuration or the environment is wrong, so retrying does not help.",
      ]
        .map((line) => `- ${line}`)
        .join("\n"),
    ].join("\n\n"),
    [...sections, haltsSection()],
  );
}

/** Returns the section of errors.md that lists each reason for a halt with its remedy and codes. */
function haltsSection(): string {
  const reasons = Object.entries(haltReasons).map(([reason, { meaning, remedy }]) => {
    const codes = Object.entries(haltCodes).filter(([, code]) => code.reason === reason);
    const named = codes.map(([code, { clearedByRestart }]) =>
      clearedByRestart ? `\`${code}\` *` : `\`${code}\``,
    );
    return [`\`${reason}\``, meaning, remedy, named.join(", ")];
  });
  const intro = [
    "A halted member has stopped its master and waits for you, because retrying could do harm. `metamaster status`, `/healthz`, `/readyz` and the metric `metamaster_halted` show the reason. Fix its cause, then run `metamaster resume --reason REASON`.",
    "A restart does not end a halt, except for the codes with a `*`, whose cause is checked again at every start. A wrong or missing cluster in the bucket is also checked again at every start. `CorruptHistory` covers every other error of the kind `corrupt` that remains after the disk was compared with the bucket again.",
  ].join("\n\n");
  return `## Halts\n\n${intro}\n\n${markdownTable(["reason", "meaning", "what to do", "error codes"], reasons)}`;
}

/** Returns the text of config.md, which lists the sidecar's common and advanced settings. */
function configPage(): string {
  const settings = settingsWithElements(schemaRoot);
  const commonTable = settingsTable(settings.filter(({ advanced }) => !advanced));
  const advancedTable = settingsTable(settings.filter(({ advanced }) => advanced));
  return page(
    "Configuration",
    "The configuration is one YAML file. An environment variable overrides the file, and `--set path=value` overrides both: `wal.maxDelay` is `METAMASTER_WAL_MAX_DELAY` or `--set wal.maxDelay=1s`. Unknown settings are errors. `metamaster config explain` prints every value and where it came from.\n\nRelative paths start from the file's directory. Durations are written like `500ms`, `15s`, `5m`, `1h` or `7d`, sizes like `64KiB`, `8MiB` or `2GiB`. Credentials for the bucket are never in the file: see [storage](../guides/bucket.md#credentials).",
    [
      commonTable,
      `## Advanced\n\nThe defaults fit most clusters. In a pod, \`metamaster config explain\` shows a few more settings, which only the operator sets.\n\n${advancedTable}`,
    ],
  );
}

/**
 * Lists the individual settings at or below `node`, including the fields of list elements. Leaves
 * out those that only the operator sets.
 */
function settingsWithElements(node: SchemaNode): SchemaNode[] {
  if (node.operatorOnly) return [];
  const children = node.element?.children ?? node.children;
  return children.length === 0 ? [node] : children.flatMap(settingsWithElements);
}

/** Formats settings as a Markdown table with their meanings, allowed values and defaults. */
function settingsTable(settings: readonly SchemaNode[]): string {
  const rows = settings.map((setting) => [
    `\`${setting.path}\``,
    setting.description,
    setting.expected ?? "",
    settingDefaultText(setting),
  ]);
  return markdownTable(["setting", "meaning", "value", "default"], rows);
}

/** Returns a setting's cell in the column "default": the value, "required" or "-". */
function settingDefaultText({ defaultValue, required, advanced }: SchemaNode): string {
  if (defaultValue !== undefined) return `\`${valueText(defaultValue)}\``;
  return required && !advanced ? "required" : "-";
}

/** Returns the text of cli.md, which lists the commands, options and exit codes of `metamaster`. */
function cliPage(): string {
  const noSignals = { onStop: () => undefined, onDefect: () => undefined, exit: () => undefined };
  const program = buildProgram(() => Promise.resolve(), noSignals);
  const leaves = leafCommands(program, []);
  const overview = markdownTable(
    ["command", "what it does"],
    leaves.map(({ name, command }) => [`\`${name}\``, command.summary()]),
  );
  const codes = markdownTable(
    ["code", "meaning"],
    Object.values(exitCodes).map(({ code, meaning }) => [String(code), meaning]),
  );

  return page(
    "Command line",
    "Results go to standard output, everything else to standard error. An error says what happened and what to do, and has a code that [errors](errors.md) explains.\n\nOptions of one kind take the same values everywhere, also in `kubectl metamaster`. A duration is written like `30s`, `5m`, `2h` or `7d`. A time is written like `2026-05-04T12:00:00Z`, or as a duration that counts back from now. An address is `host:port`.\n\nIn a pod, run commands in the sidecar's container: `kubectl exec POD -c metamaster -- metamaster status`.",
    [
      overview,
      `## Options of every command\n\n${optionsTable(addCommonOptions(new Command()).options)}`,
      `## Exit codes\n\n${codes}`,
      ...leaves.map(({ name, command }) => commandSection(name, command)),
    ],
  );
}

/** Lists the commands at or below `command` that have no subcommands, with their full names. */
function leafCommands(
  command: Command,
  parents: readonly string[],
): { name: string; command: Command }[] {
  const path = [...parents, command.name()];
  if (command.commands.length === 0) return [{ name: path.join(" "), command }];
  return command.commands.flatMap((each) => leafCommands(each, path));
}

/** Returns a command's section of cli.md: its usage, description, arguments and own options. */
function commandSection(name: string, command: Command): string {
  const common = new Set(addCommonOptions(new Command()).options.map(({ flags }) => flags));
  const own = command.options.filter(({ flags, hidden }) => !hidden && !common.has(flags));
  const words = command.registeredArguments.map(
    (argument) => `\`${argument.name()}\`: ${argument.description}`,
  );
  return [
    `## ${name}`,
    `\`${name} ${command.usage()}\``,
    command.description(),
    ...words,
    ...(own.length === 0 ? [] : [optionsTable(own)]),
  ].join("\n\n");
}

/** Formats command-line options as a Markdown table with their meanings and defaults. */
function optionsTable(options: readonly Option[]): string {
  const rows = options.map((option) => {
    const { flags, description, argChoices } = option;
    const choices = argChoices === undefined ? "" : ` (${argChoices.join(", ")})`;
    return [`\`${flags}\``, description + choices, optionDefaultText(option)];
  });
  return markdownTable(["option", "meaning", "default"], rows);
}

/** Returns an option's cell in the column "default": the value, "required" or "-". */
function optionDefaultText({ mandatory, defaultValue, defaultValueDescription }: Option): string {
  if (mandatory) return "required";
  if (defaultValue === undefined) return "-";
  return `\`${defaultValueDescription ?? String(defaultValue)}\``;
}

/** Returns the text of metrics.md, which lists a member's Prometheus metrics. */
async function metricsPage(): Promise<string> {
  const metrics = new MemberMetrics("0");
  metrics.watch(
    {
      status: () => {
        throw new Error("the reference reads no values");
      },
      problems: () => [],
      followedWalBytes: () => undefined,
      protectsWrites: () => undefined,
      verification: () => undefined,
      wallMs: () => 0,
      detectionMs: 0,
      wantsTails: false,
    },
    { process: false },
  );

  const rows = metrics
    .describe()
    .toSorted((a, b) => (a.name < b.name ? -1 : 1))
    .map(({ name, type, labels, help }) => [
      `\`${name}\``,
      type,
      labels.length === 0 ? "-" : labels.join(", "),
      help,
    ]);
  return page(
    "Metrics",
    "`GET /metrics` of the member's HTTP API returns these metrics in Prometheus' text format, and those of the process (`process_*`, `nodejs_*`).",
    [markdownTable(["metric", "type", "labels", "meaning"], rows)],
  );
}
