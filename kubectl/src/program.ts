import { Argument, Command, Option } from "commander";
import { RESTARTED_ANNOTATION } from "../../api/src/labels.ts";
import { addChanges as addChangeStream } from "../../sidecar/src/tools/cli/changes-options.ts";
import {
  backupName,
  backupSelector,
  LATEST_WITH_YES,
  moment,
  sinceOption,
  TIME_TEXT,
  timeoutOption,
  wholeNumber,
  type Moment,
} from "../../sidecar/src/tools/cli/option-parsers.ts";
import { addAcceptLoss, type AcceptLossOptions } from "../../sidecar/src/tools/cli/loss-plan.ts";
import { addUi } from "../../sidecar/src/tools/cli/ui-options.ts";
import type { CommandContext, CommonOptions } from "./command-context.ts";
import { adoptCommand, type AdoptOptions } from "./commands/adopt-command.ts";
import { backupCommand, drillCommand, type BackupOptions } from "./commands/backup-command.ts";
import {
  checkpointCommand,
  restartCommand,
  switchoverCommand,
  type SwitchoverOptions,
} from "./commands/change-commands.ts";
import { logsCommand } from "./commands/logs-command.ts";
import { podChangesCommand } from "./commands/pod-changes-command.ts";
import { acceptLossCommand } from "./commands/pod-accept-loss-command.ts";
import { reportCommand } from "./commands/report-command.ts";
import { rolloutActions, rolloutCommand, type RolloutAction } from "./commands/rollout-command.ts";
import { statusCommand } from "./commands/status-command.ts";
import { undoCommand, type UndoOptions } from "./commands/undo-command.ts";
import { uiCommand, type UiOptions } from "./commands/ui-command.ts";

/** Runs a command's work with a context made from its options. */
export type Invoke = (
  options: CommonOptions,
  work: (context: CommandContext) => Promise<number>,
) => Promise<void>;

const optionalName = ["[name]", "the cluster; not needed if the namespace has only one"] as const;

export function buildProgram(invoke: Invoke, version: string): Command {
  const program = new Command("kubectl metamaster")
    .description("Shows and controls MetaMaster clusters.")
    .version(version, "-V, --version", "print the version")
    .exitOverride()
    .showSuggestionAfterError()
    .helpCommand("help [command]", "show help for a command");
  program.commandsGroup("Inspect:");
  addStatus(program, invoke);
  addLogs(program, invoke);
  addPodChanges(program, invoke);
  addUi(program)
    .argument(...optionalName)
    .action((name: string | undefined, options: CommonOptions & UiOptions) =>
      invoke(options, (context) => uiCommand(context, name, options)),
    );
  addReport(program, invoke, version);
  program.commandsGroup("Change:");
  addAdopt(program, invoke);
  addChanges(program, invoke);
  addRollout(program, invoke);
  addRestore(program, invoke);
  addAcceptLoss(program, "Exit codes: 0 accepted, 4 accepted but no member takes over, 1 failed.")
    .argument("<name>", "the cluster")
    .action((name: string, options: CommonOptions & AcceptLossOptions) =>
      invoke(options, (context) => acceptLossCommand(context, name, options)),
    );
  program.commandsGroup("Back up:");
  addBackups(program, invoke);
  for (const command of program.commands) complete(command, program.name());
  return program;
}

/** Moves the options before the command's last word behind it: kubectl takes `-n` anywhere. */
export function withOptionsLast(args: readonly string[]): readonly string[] {
  let end = 0;
  while (/^(-n|--namespace|--context|--kubeconfig)/.test(args[end] ?? ""))
    end += /^(-n|--\w+)$/.test(args[end] ?? "") ? 2 : 1;
  const command = args[end];
  if (command === undefined || command.startsWith("-")) return args;
  const rest = [...args.slice(0, end), ...args.slice(end + 1)];
  return [command, ...(command === "backup" ? withOptionsLast(rest) : rest)];
}

function addStatus(program: Command, invoke: Invoke): void {
  program
    .command("status")
    .summary("show what works, what is wrong and what to do")
    .description(
      "Shows the members, their roles and lag, the last failover, and everything that is wrong. Asks the members directly, so it also works without the operator.\n\nExit codes: 0 ready, 3 takes writes but something is wrong, 4 takes no durable writes, 5 unknown.",
    )
    .argument(...optionalName)
    .option("-w, --watch", "refresh every 2 s until Ctrl-C")
    .action((name: string | undefined, options: CommonOptions & { watch?: boolean }) =>
      invoke(options, (context) => statusCommand(context, name, options)),
    );
}

function addLogs(program: Command, invoke: Invoke): void {
  program
    .command("logs")
    .summary("show the merged logs of all members")
    .description(
      "Shows the logs of all members and containers, sorted by time (UTC). Includes what a container logged before its last restart.",
    )
    .argument(...optionalName)
    .option("-f, --follow", "continue with new lines and new pods until Ctrl-C")
    .addOption(sinceOption())
    .action(
      (name: string | undefined, options: CommonOptions & { follow?: boolean; since: Moment }) =>
        invoke(options, (context) => logsCommand(context, name, options)),
    );
}

/** The options are those of `metamaster changes`. They are checked here, and passed on as typed. */
function addPodChanges(program: Command, invoke: Invoke): void {
  const command = addChangeStream(program).argument(...optionalName);
  command.description(
    `Runs \`metamaster changes\` in a standby's pod, or in another member's if there is no standby.\n\n${command.description()}`,
  );
  const typed: string[] = [];
  for (const option of command.options)
    command.on(`option:${option.name()}`, (value?: string) => {
      typed.push(option.required ? `--${option.name()}=${value}` : `--${option.name()}`);
    });
  command.action((name: string | undefined, options: CommonOptions) =>
    invoke(options, (context) => podChangesCommand(context, name, typed)),
  );
}

function addReport(program: Command, invoke: Invoke, version: string): void {
  program
    .command("report")
    .summary("write a file for a bug report")
    .description(
      "Writes the resource, pods, events, the members' answers and all logs into one text file. Reads no Secrets, and removes values of environment variables, tokens and passwords.",
    )
    .argument(...optionalName)
    .option("--file <file>", "the file to write; default: a new one in this directory")
    .addOption(sinceOption())
    .action((name: string | undefined, options: CommonOptions & { file?: string; since: Moment }) =>
      invoke(options, (context) => reportCommand(context, name, { ...options, version })),
    );
}

function addAdopt(program: Command, invoke: Invoke): void {
  program
    .command("adopt")
    .description("print the resource and the steps that replace a StatefulSet; change nothing")
    .argument("<name>", "statefulset/NAME, which runs with one replica")
    .requiredOption("--bucket <url>", "an empty prefix, such as s3://bucket/prefix")
    .option("--durability <name>", "OnSync, OnReply or Async")
    .option("--secret <name>", "the bucket's credentials; default: workload identity")
    .option("--region <name>", "the S3 region")
    .option("--endpoint <url>", "the address of a compatible store")
    .option("-c, --container <name>", "the master, if several containers mount the volume")
    .action((target: string, options: CommonOptions & AdoptOptions) =>
      invoke(options, (context) => adoptCommand(context, target, options)),
    );
}

function addChanges(program: Command, invoke: Invoke): void {
  const name = ["<name>", "the cluster"] as const;
  program
    .command("switchover")
    .summary("make another member primary without losing a write")
    .description(
      "Sets `spec.switchover` and waits until the new master serves. The old primary uploads its last writes first. It may hang or be unreachable. If it can't reach the bucket, its pod is deleted, but only if no acknowledged write is lost by that. If the new master doesn't start, the old primary takes over again and the command fails.",
    )
    .argument(...name)
    .option("--to <member>", "the standby to hand over to, such as meta-1; default: the best one")
    .addOption(waitOption(600))
    .action((cluster: string, options: CommonOptions & SwitchoverOptions) =>
      invoke(options, (context) => switchoverCommand(context, cluster, options)),
    );
  program
    .command("restart")
    .summary("replace all pods, one by one")
    .description(
      `Sets the annotation \`${RESTARTED_ANNOTATION}\`. The operator then replaces one standby, switches over to it, and replaces the others once it has served.`,
    )
    .argument(...name)
    .action((cluster: string, options: CommonOptions) =>
      invoke(options, (context) => restartCommand(context, cluster)),
    );
  program
    .command("checkpoint")
    .summary("write a checkpoint now")
    .description("Runs `metamaster checkpoint` in the primary's pod.")
    .argument(...name)
    .addOption(timeoutOption(300))
    .action((cluster: string, options: CommonOptions & { timeout: number }) =>
      invoke(options, (context) => checkpointCommand(context, cluster, options)),
    );
}

function addRollout(program: Command, invoke: Invoke): void {
  program
    .command("rollout")
    .summary("follow, pause, resume or undo a change of the pods")
    .description(
      "status: waits for the end of the rollout. Exit codes: 0 complete, 1 failed, 3 it waits for you.\n\npause: sets `spec.update.paused`.\n\nresume: ends a pause, makes the switchover of a supervised rollout, or tries a failed template again.\n\nundo: puts the previous pod template back into the spec.",
    )
    .addArgument(new Argument("<action>", "what to do").choices(rolloutActions))
    .argument("<name>", "the cluster")
    .addOption(waitOption(600))
    .action((action: RolloutAction, name: string, options: CommonOptions & { timeout: number }) =>
      invoke(options, (context) => rolloutCommand(context, action, name, options)),
    );
}

function addRestore(program: Command, invoke: Invoke): void {
  program
    .command("restore")
    .summary("take the cluster back to an earlier moment")
    .description(
      "Undoes all writes after a slot, a time or a backup, in the running cluster. It shows its plan, and changes nothing without --yes.\n\nExit codes: 0 restored, 4 restored but no master serves, 1 failed.",
    )
    .argument("<name>", "the cluster")
    .requiredOption("--in-place", "undo all later writes in the cluster")
    .option("--slot <slot>", "the last slot to keep; `changes` shows the slots", wholeNumber)
    .addOption(
      new Option("--time <time>", `go back to ${TIME_TEXT}`).argParser(moment).conflicts("slot"),
    )
    .addOption(
      new Option("--backup <backup>", "go back to a backup, as `backup list` shows it, or latest")
        .argParser(backupSelector)
        .conflicts(["slot", "time"]),
    )
    .option("--yes", "carry out the plan")
    .addOption(waitOption(600))
    .action((name: string, options: CommonOptions & UndoOptions, restore: Command) => {
      if ((options.slot ?? options.time ?? options.backup) === undefined)
        restore.error("error: give --slot, --time or --backup");
      if (options.backup === "latest" && options.yes === true) restore.error(LATEST_WITH_YES);
      return invoke(options, (context) => undoCommand(context, name, options));
    });
}

function addBackups(program: Command, invoke: Invoke): void {
  const backup = program
    .command("backup")
    .summary("create, list and delete backups")
    .description(
      "Each command runs `metamaster backup` in a Job like those of `spec.backup`, waits for it and shows its result. Needs no running member.",
    );
  const add = (name: string, summary: string): Command =>
    backup
      .command(name)
      .summary(summary)
      .argument("<name>", "the cluster")
      .addOption(waitOption(3600));
  const run = (name: string, args: string[], options: CommonOptions & BackupOptions) =>
    invoke(options, (context) => backupCommand(context, name, args, options));
  add("create", "back up the newest state")
    .option("--name <name>", "keep the backup under this name until it is deleted", backupName)
    .option("--verify", "read all objects that it reuses, and repair the damaged ones")
    .action((name: string, options: CommonOptions & BackupOptions) =>
      run(name, ["create"], options),
    );
  add("list", "list the backups").action((name: string, options: CommonOptions & BackupOptions) =>
    run(name, ["list"], options),
  );
  add("delete", "delete a backup")
    .argument("<backup>", "a name or an ID", backupSelector)
    .action((name: string, selector: string, options: CommonOptions & BackupOptions) =>
      run(name, ["delete", selector], options),
    );
  program
    .command("drill")
    .summary("test the newest backup now")
    .description(
      "Starts a Job like those of `spec.backup.drill`, waits for it and shows its result.",
    )
    .argument("<name>", "the cluster")
    .addOption(waitOption(3600))
    .action((cluster: string, options: CommonOptions & { timeout: number }) =>
      invoke(options, (context) => drillCommand(context, cluster, options)),
    );
}

function waitOption(seconds: number): Option {
  return timeoutOption(
    seconds,
    "how long to wait, apart from the master's start; the operation may still complete later",
  );
}

function complete(command: Command, parent: string): void {
  const name = `${parent} ${command.name()}`;
  command.showHelpAfterError(`(see: ${name} --help)`);
  if (command.commands.length === 0) addCommonOptions(command);
  for (const each of command.commands) complete(each, name);
}

function addCommonOptions(command: Command): void {
  command
    .option("-n, --namespace <name>", "as in kubectl")
    .option("--context <name>", "as in kubectl")
    .option("--kubeconfig <file>", "as in kubectl")
    .addOption(
      new Option("-o, --output <format>", "format of the result")
        .choices(["text", "json"])
        .default("text"),
    );
}
