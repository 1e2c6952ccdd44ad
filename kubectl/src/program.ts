import { Argument, Command, InvalidArgumentError, Option } from "commander";
import { RESTARTED_ANNOTATION } from "../../api/src/labels.ts";
import { DEFAULTS } from "../../api/src/settings.ts";
import { addChanges as addChangeStream } from "../../sidecar/src/tools/cli/changes-options.ts";
import {
  allowStaleOption,
  backupName,
  backupSelector,
  continueFromOption,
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
import { cutoverCommand, type CutoverOptions } from "./commands/cutover-command.ts";
import { leaveCommand, type LeaveOptions } from "./commands/leave-command.ts";
import { logsCommand } from "./commands/logs-command.ts";
import { manifestsCommand } from "./commands/manifests-command.ts";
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

/** Builds the plugin's command-line parser with all commands. Each runs through `invoke`. */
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
  addControlCommands(program, invoke);
  addRollout(program, invoke);
  addRestore(program, invoke);
  addAcceptLoss(
    program,
    "Exit codes: 0 the loss was accepted, 4 it was accepted but no member has taken over, 1 the command failed.",
  )
    .argument("<name>", "the cluster")
    .action((name: string, options: CommonOptions & AcceptLossOptions) =>
      invoke(options, (context) => acceptLossCommand(context, name, options)),
    );

  program.commandsGroup("Adopt a StatefulSet, or leave:");
  addAdoption(program, invoke);

  program.commandsGroup("Back up:");
  addBackups(program, invoke);

  for (const command of program.commands) finishCommand(command, program.name());
  return program;
}

/**
 * Returns the arguments with leading `-n`, `--namespace`, `--context` and `--kubeconfig` options
 * moved behind the command's name, so that `-n a status` becomes `status -n a`. kubectl accepts
 * these options anywhere, but our parser knows them only after the command.
 */
export function withOptionsLast(args: readonly string[]): readonly string[] {
  let end = 0;
  while (/^(-n|--namespace|--context|--kubeconfig)/.test(args[end] ?? "")) {
    // An option without an attached value also takes the next argument.
    end += /^(-n|--\w+)$/.test(args[end] ?? "") ? 2 : 1;
  }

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
      "Shows the members, their roles and lag, the last failover, and everything that is wrong. Asks the members directly, so it also works without the operator.\n\nExit codes: 0 the cluster is ready, 3 it accepts writes but something is wrong, 4 it accepts no durable writes, 5 its state is unknown.",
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

/**
 * Registers the command `changes`, which runs `metamaster changes` in a pod. Its options are
 * validated here, and passed on as the user typed them.
 */
function addPodChanges(program: Command, invoke: Invoke): void {
  const command = addChangeStream(program).argument(...optionalName);
  command.description(
    `Runs \`metamaster changes\` in a standby's pod, or in another member's if there is no standby.\n\n${command.description()}`,
  );

  const typed: string[] = [];
  for (const option of command.options) {
    command.on(`option:${option.name()}`, (value?: string) => {
      typed.push(option.required ? `--${option.name()}=${value}` : `--${option.name()}`);
    });
  }

  command.action((name: string | undefined, options: CommonOptions) =>
    invoke(options, (context) => podChangesCommand(context, name, typed)),
  );
}

function addReport(program: Command, invoke: Invoke, version: string): void {
  program
    .command("report")
    .summary("write a file for a bug report")
    .description(
      "Writes the resource, pods, events, the members' status reports and all logs into one text file. Reads no Secrets, and removes values of environment variables, tokens and passwords.",
    )
    .argument(...optionalName)
    .option("--file <file>", "the file to write; default: a new one in this directory")
    .addOption(sinceOption())
    .action((name: string | undefined, options: CommonOptions & { file?: string; since: Moment }) =>
      invoke(options, (context) => reportCommand(context, name, { ...options, version })),
    );
}

/** Registers the commands `adopt`, `cutover`, `leave` and `manifests`. */
function addAdoption(program: Command, invoke: Invoke): void {
  program
    .command("adopt")
    .summary("print the resource that replaces a StatefulSet")
    .description(
      "Prints a MetaMasterCluster that runs the master of a StatefulSet with its data and its pod's name. It changes nothing. Apply the output beside the running StatefulSet, and then run `cutover`.",
    )
    .argument("<name>", "statefulset/NAME")
    .requiredOption("--bucket <url>", "an empty prefix, such as s3://bucket/prefix")
    .addOption(
      new Option("--durability <name>", "what waits until a write is durable")
        .choices(["Async", "OnReply", "OnSync"])
        .default(DEFAULTS.durability),
    )
    .addOption(
      new Option("--wait-for <name>", "where a write is durable")
        .choices(["Bucket", "Standby"])
        .default(DEFAULTS.barrier.waitFor),
    )
    .option("--secret <name>", "the bucket's credentials; default: workload identity")
    .option("--region <name>", "the S3 region")
    .option("--endpoint <url>", "the address of a compatible store")
    .option("-c, --container <name>", "the master, if several containers mount its data")
    .option("--pod <name>", "the leader, if the StatefulSet has several pods")
    .option("--data-directory <path>", "the parent of several claims, if it has no other files")
    .option(
      "--mesh-ports <pairs>",
      "confirms that the service mesh's rules cover the proxy",
      portPairs,
    )
    .action((target: string, options: CommonOptions & AdoptOptions) =>
      invoke(options, (context) => adoptCommand(context, target, options)),
    );

  program
    .command("cutover")
    .summary("replace the StatefulSet by the members")
    .description(
      "Checks that the members can take over, while the old master still serves. Then it stops that master, starts the cluster on its data, and switches over once.\n\nIf a check or the copy of the data fails, or after Ctrl-C, the StatefulSet runs as before. If the command is killed, run it again.",
    )
    .argument("<name>", "the cluster")
    .option("--leader <name>", "confirm that the adopted pod of a group is still its leader")
    .addOption(stepTimeout())
    .action((name: string, options: CommonOptions & CutoverOptions) =>
      invoke(options, (context) => cutoverCommand(context, name, options)),
    );

  program
    .command("leave")
    .summary("end the cluster, and run the master without MetaMaster")
    .description(
      "Stops the members, brings one member's volume up to date, and ends the cluster in its bucket. After an adoption, it then starts the master in a plain StatefulSet. It shows its plan, and changes nothing without --yes.\n\nIt also undoes an adoption that has failed. Ctrl-C starts the members again, unless the cluster is being ended already. If the command is killed, run it again.",
    )
    .argument("<name>", "the cluster")
    .option("--yes", "carry out the plan")
    .option(
      "--old-volumes",
      "after a copy: start the old StatefulSet, and give up all later writes",
    )
    .addOption(stepTimeout())
    .action((name: string, options: CommonOptions & LeaveOptions) =>
      invoke(options, (context) => leaveCommand(context, name, options)),
    );

  program
    .command("manifests")
    .summary("print what replaces the old manifests in Git")
    .description(
      "Prints the MetaMasterCluster with the Services, ConfigMaps and other objects that it needs, in the form that they have after the cutover. It names the Secrets, but doesn't print them. It changes nothing.",
    )
    .argument("<name>", "the cluster")
    .action((name: string, options: CommonOptions) =>
      invoke(options, (context) => manifestsCommand(context, name)),
    );
}

/** Registers the commands `switchover`, `restart` and `checkpoint`. */
function addControlCommands(program: Command, invoke: Invoke): void {
  const name = ["<name>", "the cluster"] as const;
  program
    .command("switchover")
    .summary("make another member primary without losing a write")
    .description(
      "Sets `spec.switchover` and waits until the new master serves. The old primary uploads its last writes first.\n\nThe command also works if the old primary hangs or is unreachable. While it has a backlog of writes that the bucket lacks, the switchover waits. If a primary without tails can't reach the bucket, its pod is deleted, but only if this loses no acknowledged write. If the new master doesn't start, the old primary takes over again and the command fails.",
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
      `Sets the annotation \`${RESTARTED_ANNOTATION}\`. The operator then replaces one standby, switches over to it, and replaces the other pods once the new primary has served.`,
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
      "status: waits until the rollout has finished. Exit codes: 0 it is complete, 1 it has failed, 3 it is waiting for you.\n\npause: stops the rollout where it is, by setting `spec.update.paused`.\n\nresume: continues a paused rollout, performs the switchover of a supervised rollout, or tries a failed template again.\n\nundo: puts the previous pod template back into the spec.",
    )
    .addArgument(new Argument("<action>", "what to do").choices(rolloutActions))
    .argument("<name>", "the cluster")
    .addOption(waitOption(600))
    .action((action: RolloutAction, name: string, options: CommonOptions & { timeout: number }) =>
      invoke(options, (context) => rolloutCommand(context, action, name, options)),
    );
}

/** Registers the command `restore`, which performs an undo. */
function addRestore(program: Command, invoke: Invoke): void {
  program
    .command("restore")
    .summary("restore the running cluster to an earlier state")
    .description(
      "Undoes all writes after a slot, a time or a backup, in the running cluster. It shows its plan, and changes nothing without --yes.\n\nExit codes: 0 the cluster was restored, 4 it was restored but no master is serving, 1 the command failed.",
    )
    .argument("<name>", "the cluster")
    .requiredOption("--in-place", "undo all later writes in the cluster")
    .option("--slot <slot>", "the last slot to keep; `changes` shows the slots", wholeNumber)
    .addOption(
      new Option("--time <time>", `restore the state at ${TIME_TEXT}`)
        .argParser(moment)
        .conflicts("slot"),
    )
    .addOption(
      new Option(
        "--backup <backup>",
        "restore a backup: a name or ID from `backup list`, or latest",
      )
        .argParser(backupSelector)
        .conflicts(["slot", "time"]),
    )
    .option("--yes", "carry out the plan")
    .addOption(waitOption(600))
    .action((name: string, options: CommonOptions & UndoOptions, restore: Command) => {
      if ((options.slot ?? options.time ?? options.backup) === undefined) {
        restore.error("error: give --slot, --time or --backup");
      }
      if (options.backup === "latest" && options.yes === true) restore.error(LATEST_WITH_YES);
      return invoke(options, (context) => undoCommand(context, name, options));
    });
}

/** Registers the commands `backup create`, `backup list`, `backup delete` and `drill`. */
function addBackups(program: Command, invoke: Invoke): void {
  const backup = program
    .command("backup")
    .summary("create, list and delete backups")
    .description(
      "Each command runs `metamaster backup` in a Job with the settings of `spec.backup`, waits for the Job and shows its result. No member needs to be running.",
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
    .option("--verify", "check all objects of the backup, and repair damaged ones")
    .addOption(allowStaleOption())
    .addOption(continueFromOption())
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
      "Restores the newest backup in a Job, starts the master on it, and runs the check of `spec.backup.drill`. Waits for the Job and shows its result.",
    )
    .argument("<name>", "the cluster")
    .addOption(waitOption(3600))
    .action((cluster: string, options: CommonOptions & { timeout: number }) =>
      invoke(options, (context) => drillCommand(context, cluster, options)),
    );
}

/** Builds the `--timeout` option for a command whose steps may take hours. */
function stepTimeout(): Option {
  return timeoutOption(600, "how long a step may take without progress");
}

/** Builds the `--timeout` option for a command that waits, with a default of `seconds`. */
function waitOption(seconds: number): Option {
  return timeoutOption(
    seconds,
    "how long to wait, not counting the master's startup; the operation may still complete later",
  );
}

/** Returns the value of `--mesh-ports`. Throws unless it is a list such as `6666:8402,9000:8403`. */
function portPairs(text: string): string {
  if (/^\d+:\d+(,\d+:\d+)*$/.test(text)) return text;
  throw new InvalidArgumentError(
    "Give each port of the master with its proxy's port, such as 6666:8402,9000:8403.",
  );
}

/**
 * Finishes the setup of a command and its subcommands. Each points to `--help` after a usage error,
 * and each without subcommands gets the common options.
 */
function finishCommand(command: Command, parent: string): void {
  const name = `${parent} ${command.name()}`;
  command.showHelpAfterError(`(see: ${name} --help)`);
  if (command.commands.length === 0) addCommonOptions(command);
  for (const each of command.commands) finishCommand(each, name);
}

/** Adds `--namespace`, `--context`, `--kubeconfig` and `--output` to a command. */
function addCommonOptions(command: Command): void {
  command
    .option("-n, --namespace <name>", "the Kubernetes namespace")
    .option("--context <name>", "the kubeconfig context to use")
    .option("--kubeconfig <file>", "the kubeconfig file to use")
    .addOption(
      new Option("-o, --output <format>", "format of the result")
        .choices(["text", "json"])
        .default("text"),
    );
}
