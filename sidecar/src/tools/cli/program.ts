import { Command, Option } from "commander";
import { productVersion } from "../../runtime/app/system.ts";
import { START_WAIT_SECONDS } from "../../runtime/http/wait-limits.ts";
import { addChanges, listenOption, tokenFileOption } from "./changes-options.ts";
import { addBackup, addBootstrap } from "./backup-program.ts";
import type { CommandContext, CommonOptions } from "./command-context.ts";
import type { ChangesOptions } from "./commands/changes-command.ts";
import type { CopyVolumesOptions } from "./commands/copy-volumes-command.ts";
import type { InitOptions } from "./commands/init-command.ts";
import type { LeaveOptions } from "./commands/leave-command.ts";
import type { LogListOptions } from "./commands/log-command.ts";
import type { SwitchoverOptions } from "./commands/member-command.ts";
import type { DrillOptions } from "./commands/drill-command.ts";
import type { RestoreOptions } from "./commands/restore-command.ts";
import type { RunSignals } from "./commands/run-command.ts";
import type { UiOptions } from "./commands/ui-command.ts";
import type { UndoOptions } from "./commands/undo-command.ts";
import type { VerifyOptions } from "./commands/verify-command.ts";
import {
  allowStaleOption,
  backupSelector,
  collect,
  count,
  duration,
  LATEST_WITH_YES,
  moment,
  TIME_TEXT,
  timeoutOption,
  wholeNumber,
} from "./option-parsers.ts";
import { addAcceptLoss, type AcceptLossOptions } from "./loss-plan.ts";
import { addLocalUi } from "./ui-options.ts";

/**
 * Runs a command's work with a context made from its options. The generator of the reference page
 * passes a function that does nothing.
 */
export type Invoke = (
  options: CommonOptions,
  work: (context: CommandContext) => Promise<number>,
) => Promise<void>;

/** Loads each command's code on demand, so that it starts fast and a member needs less memory. */
const commands = {
  changes: () => import("./commands/changes-command.ts"),
  config: () => import("./commands/config-command.ts"),
  copyVolumes: () => import("./commands/copy-volumes-command.ts"),
  init: () => import("./commands/init-command.ts"),
  leave: () => import("./commands/leave-command.ts"),
  log: () => import("./commands/log-command.ts"),
  member: () => import("./commands/member-command.ts"),
  preflight: () => import("./commands/preflight-command.ts"),
  probe: () => import("./commands/probe-command.ts"),
  drill: () => import("./commands/drill-command.ts"),
  drillDatabases: () => import("./commands/drill-databases-command.ts"),
  drillSidecar: () => import("./commands/drill-sidecar-command.ts"),
  acceptLoss: () => import("./commands/accept-loss-command.ts"),
  restore: () => import("./commands/restore-command.ts"),
  run: () => import("./commands/run-command.ts"),
  snapshot: () => import("./commands/snapshot-command.ts"),
  ui: () => import("./commands/ui-command.ts"),
  undo: () => import("./commands/undo-command.ts"),
  verify: () => import("./commands/verify-command.ts"),
} as const;

/**
 * Builds the `metamaster` command with all its subcommands, options and help texts. `make docs`
 * generates docs/reference/cli.md from it.
 */
export function buildProgram(invoke: Invoke, signals: RunSignals): Command {
  const program = new Command("metamaster")
    .description(
      "Replicates a RocksDB-backed master to a bucket, and starts the master on another machine after a failure.",
    )
    .version(productVersion(), "-V, --version", "print the version")
    .showSuggestionAfterError();
  const action = actionOf(invoke);

  program.commandsGroup("Daily use:");
  addInit(program, invoke, signals);
  addRun(program, invoke, signals);
  addStatus(program, invoke);
  addSwitchover(program, invoke);
  addChanges(program)
    .addOption(listenOption())
    .addOption(tokenFileOption())
    .action(
      action<ChangesOptions>(async (context, options) =>
        (await commands.changes()).changesCommand(context, options),
      ),
    );
  addLocalUi(program).action(
    action<UiOptions>(async (context, options) =>
      (await commands.ui()).uiCommand(context, options),
    ),
  );
  addRestore(program, invoke);
  addBackup(program, invoke);
  addDrill(program, invoke);
  addVerify(program, invoke);

  program.commandsGroup("When the cluster waits for you:");
  addResume(program, invoke);
  addBootstrap(program, invoke);
  addAcceptLoss(program, "Run it on a standby.").action(
    action<AcceptLossOptions>(async (context, options) =>
      (await commands.acceptLoss()).acceptLossCommand(context, options),
    ),
  );

  program.commandsGroup("Other commands:").helpCommand("help [command]", "show help for a command");
  addConfig(program, invoke);
  addProbe(program, invoke);
  addCheckpoint(program, invoke);
  addLog(program, invoke);
  addSnapshot(program, invoke);
  addLeave(program, invoke);

  // Only a pod calls these, so the help leaves them out.
  addSidecar(program, invoke, signals);
  addWatchdog(program);
  addPreflight(program, invoke);
  addCopyVolumes(program, invoke);

  addCommonParts(program, "metamaster");
  return program;
}

/**
 * Adds a pointer to `--help` to the usage errors of a command and all its subcommands, and the
 * common options to those that take them. Call it last, so that a command's own options come first
 * in its help. `name` is the full name, such as `metamaster log`.
 */
function addCommonParts(command: Command, name: string): void {
  command.showHelpAfterError(`(see: ${name} --help)`);
  if (command.commands.length === 0 && command.name() !== "watchdog") addCommonOptions(command);
  for (const each of command.commands) addCommonParts(each, `${name} ${each.name()}`);
}

type InitFlags = Omit<InitOptions, "printsResource"> &
  Omit<CommonOptions, "output"> & { readonly output: CommonOptions["output"] | "yaml" };

/** Declares `metamaster init`. */
function addInit(program: Command, invoke: Invoke, signals: RunSignals): void {
  program
    .command("init")
    .summary("watch the master, write a configuration and initialize the cluster")
    .description(
      "Sets up a new cluster for your master. It checks the bucket, and then runs COMMAND once while you send the master typical writes. When you press Enter or Ctrl-C, it stops the master, prints what it observed, writes the configuration file and initializes the cluster. Afterward, start `metamaster run` on this machine to upload the data.\n\nIt refuses a master that the default `durability: OnReply` can't protect, unless you set `durability` yourself. It never overwrites a file or an existing cluster. The master's output goes to a temporary file. Settings given with --set are saved in the configuration file. The cluster is named after the master's program or the data directory, unless you pass `--set cluster=NAME`.\n\nWith `-o yaml`, it prints a MetaMasterCluster for Kubernetes instead of writing the file, and doesn't access the bucket.",
    )
    .argument("[command...]", "the master's command line, after --")
    .requiredOption("--data <directory>", "the directory with all of the master's state")
    .requiredOption("--bucket <url>", "an empty prefix, e.g. s3://my-bucket/meta")
    .option(
      "--duration <duration>",
      "stop the master after this time, including its startup, instead of waiting for Enter",
      duration,
    )
    .action((command: string[], { output, ...flags }: InitFlags) =>
      invoke({ ...flags, output: output === "yaml" ? "text" : output }, async (context) => {
        const options = { ...flags, printsResource: output === "yaml" };
        return (await commands.init()).initCommand(context, command, options, signals);
      }),
    );
}

/** Declares `metamaster run`. */
function addRun(program: Command, invoke: Invoke, signals: RunSignals): void {
  program
    .command("run")
    .summary("run a member and its master")
    .description(
      "Runs one member of the cluster. While the member is primary, it runs COMMAND as a child process and replicates its data. Otherwise it follows the primary as a standby. COMMAND gets the environment variables METAMASTER_URL, METAMASTER_EPOCH, METAMASTER_MEMBER and METAMASTER_CLUSTER.\n\nSIGTERM or SIGINT stops the member gracefully, without losing a write. A second signal stops it at once. SIGHUP is ignored, unless the member logs to a terminal, where SIGHUP stops it too. If the master exited by itself, the command exits with the master's exit code.",
    )
    .argument("[command...]", "the master's command line, after --")
    .action((command: string[], options: CommonOptions) =>
      invoke(options, async (context) =>
        (await commands.run()).runCommand(context, command, signals),
      ),
    );
}

/** Declares the hidden command `metamaster sidecar`. */
function addSidecar(program: Command, invoke: Invoke, signals: RunSignals): void {
  program
    .command("sidecar", { hidden: true })
    .summary("run a member next to a master in another container")
    .description(
      "Runs one member in a pod whose containers share a process namespace. The master runs in another container of the pod, and can open its databases only while this member is primary. The sidecar's startup probe calls `GET /v1/gate`, which waits until the master's container may start. The command refuses to run outside a pod.",
    )
    .action((options: CommonOptions) =>
      invoke(options, async (context) => (await commands.run()).sidecarCommand(context, signals)),
    );
}

/**
 * Declares the hidden command `metamaster watchdog`. bin/metamaster.js starts the watchdog without
 * loading this file, which would double its memory.
 */
function addWatchdog(program: Command): void {
  program
    .command("watchdog", { hidden: true })
    .summary("stop the master if the sidecar can't")
    .description(
      'Pauses the master while the sidecar has not renewed its lease in time, and kills it if the sidecar is gone. The watchdog runs next to `metamaster sidecar` in a container of its own, so that it survives if the sidecar is killed. It needs the same user and the same data directory as the sidecar, and refuses to run outside a pod.\n\nThe sidecar\'s setting `watchdogSocket` must point to the socket given with --socket. To save memory, the watchdog reads no configuration. Run it with NODE_OPTIONS="--max-old-space-size=16 --max-semi-space-size=1".',
    )
    .requiredOption("--socket <path>", "socket to listen on, on a volume shared with the sidecar")
    .requiredOption("--data <directory>", "absolute path of the data directory")
    .option("--exclude <glob...>", "the same globs as in the sidecar's setting `exclude`")
    .action(async () => {
      await import("../../runtime/pod/watchdog-main.ts");
      // Never resolve, because the process exits when the action returns.
      await new Promise(() => undefined);
    });
}

/** Declares the hidden command `metamaster preflight`. */
function addPreflight(program: Command, invoke: Invoke): void {
  program
    .command("preflight", { hidden: true })
    .summary("check that a new cluster could be initialized")
    .description(
      "A Job runs this before a StatefulSet is adopted, while the old master still serves. It checks that the pod can read the Lease, that the credentials work, that the bucket is safe to use, and that the prefix holds no cluster and no remains of one. It needs no data directory, and gives up on an unreachable store after about 20 seconds.",
    )
    .action(
      actionOf(invoke)<object>(async (context) =>
        (await commands.preflight()).preflightCommand(context),
      ),
    );
}

/** Declares the hidden command `metamaster copy-volumes`. */
function addCopyVolumes(program: Command, invoke: Invoke): void {
  program
    .command("copy-volumes", { hidden: true })
    .summary("copy a stopped master's volumes to a member's volume")
    .description(
      "A Job runs this when a StatefulSet is adopted. It copies everything below --source to --to, and keeps modes, modification times, links, holes and, where permitted, owners. It never changes --source, and reads no configuration.\n\nThe new volume must be empty, or hold only an earlier copy, which is then replaced. Members refuse the volume until the copy is complete.",
    )
    .requiredOption("--source <directory>", "the directory in which the old volumes are mounted")
    .option("--to <directory>", "the root of the new volume")
    .option(
      "--check",
      "copy nothing; check that the data has a database, is readable, is within a member's limits, and fits into --to if that is given. The master may still run",
    )
    .option("--on-reply", "with --check: also check that `durability: OnReply` suits the databases")
    .option(
      "--exclude <glob...>",
      "the member's `exclude`, relative to --source. These files don't count for the limits, but are copied",
    )
    .action(
      actionOf(invoke)<CopyVolumesOptions>(async (context, options) =>
        (await commands.copyVolumes()).copyVolumesCommand(context, options),
      ),
    );
}

/** Declares `metamaster status`. */
function addStatus(program: Command, invoke: Invoke): void {
  const action = actionOf(invoke);
  program
    .command("status")
    .summary("show this member, its errors, and the other members")
    .description(
      "Shows the role, the position in the log and the errors of the member on this machine. For a primary, it also shows the upload lag and whether writes are protected. Without Kubernetes, it also lists all members and the age of the newest backup, which takes a few requests to the object store.",
    )
    .action(action<object>(async (context) => (await commands.member()).statusCommand(context)));
}

/** Declares `metamaster checkpoint`. */
function addCheckpoint(program: Command, invoke: Invoke): void {
  const action = actionOf(invoke);
  program
    .command("checkpoint")
    .summary("write a checkpoint now")
    .description(
      "Writes a checkpoint and a snapshot, and returns once they are in the bucket. Run it on the primary's machine.",
    )
    .addOption(timeoutOption(300))
    .action(
      action(async (context, options) =>
        (await commands.member()).checkpointCommand(context, options),
      ),
    );
}

/** Declares `metamaster switchover`. */
function addSwitchover(program: Command, invoke: Invoke): void {
  const action = actionOf(invoke);
  program
    .command("switchover")
    .summary("make another member primary without losing a write")
    .description(
      "Stops the master, uploads the rest of its WAL and hands over to a standby. Run it on the primary's machine.\n\nThe command succeeds once writes can become durable again and the new master passes its health check. Without a health check, the new master must have run for `health.interval`. If the new master doesn't start, this member takes over again and the command fails.",
    )
    .option("--to <member>", "the standby to hand over to; default: the first one that is ready")
    .addOption(timeoutOption(START_WAIT_SECONDS))
    .action(
      action<SwitchoverOptions>(async (context, options) =>
        (await commands.member()).switchoverCommand(context, options),
      ),
    );
}

/** Declares `metamaster resume`. */
function addResume(program: Command, invoke: Invoke): void {
  const action = actionOf(invoke);
  program
    .command("resume")
    .summary("continue after a halt")
    .description("Lets a halted member continue once you have removed the cause.")
    .requiredOption("--reason <name>", "the reason for the halt, as `metamaster status` shows it")
    .action(
      action<{ reason: string }>(async (context, options) =>
        (await commands.member()).resumeCommand(context, options),
      ),
    );
}

/** Declares `metamaster leave`. */
function addLeave(program: Command, invoke: Invoke): void {
  program
    .command("leave")
    .summary("end the cluster, and keep its newest data for the master alone")
    .description(
      "Prepares this member's data directory for a master that runs without MetaMaster, and ends the cluster in its bucket, so that no member can serve outdated data later. Stop all members first, the primary last. The command refuses if another member may have newer data, and unless a member has run in this very directory since the machine booted. So a copy or a snapshot ends nothing. On Kubernetes, use `kubectl metamaster leave` instead.\n\nIt shows its plan, and changes nothing without --yes. If it is interrupted, run it again. The ended cluster and its backups can still be restored.\n\nIf the data directory has never joined a cluster, as after a failed adoption, the command only removes MetaMaster's own files, and changes nothing in the bucket.",
    )
    .option("--yes", "carry out the plan")
    // The kubectl plugin passes this. A cluster on Kubernetes is ended only from its own namespace.
    .addOption(new Option("--namespace-uid <name>").hideHelp())
    .action(
      actionOf(invoke)<LeaveOptions>(async (context, options) =>
        (await commands.leave()).leaveCommand(context, options),
      ),
    );
}

/** Declares `metamaster probe`. */
function addProbe(program: Command, invoke: Invoke): void {
  program
    .command("probe")
    .summary("check that the bucket is safe to use")
    .description(
      "Checks that the bucket gives the guarantees that MetaMaster relies on: if several requests create the same key concurrently, exactly one succeeds, and every write is visible at once. `metamaster run` makes the same check. The command also reports if the prefix already holds a cluster, which is not an error.",
    )
    .action(
      actionOf(invoke)<object>(async (context) => (await commands.probe()).probeCommand(context)),
    );
}

/** Declares `metamaster log list` and `metamaster log show`. */
function addLog(program: Command, invoke: Invoke): void {
  const log = program
    .command("log")
    .summary("show the entries of the log")
    .description("Shows the entries of the log in the bucket.");
  log
    .command("list")
    .summary("list log entries")
    .description(
      "Lists the newest entries of the log. With --from, the list starts at that slot instead.",
    )
    .option("--from <slot>", "first slot to list", wholeNumber)
    .option("--limit <count>", "maximum number of entries to list", count, 20)
    .action(
      actionOf(invoke)<LogListOptions>(async (context, options) =>
        (await commands.log()).logListCommand(context, options),
      ),
    );
  log
    .command("show")
    .summary("show one log entry")
    .description(
      "Shows the header and the operations of a log entry. For WAL data, it also shows the number of write batches, their sequence numbers, and the operations in each column family.",
    )
    .argument("<slot>", "slot of the entry", wholeNumber)
    .action((slot: number, options: CommonOptions) =>
      invoke(options, async (context) => (await commands.log()).logShowCommand(context, slot)),
    );
}

/** Declares `metamaster snapshot list` and `metamaster snapshot show`. */
function addSnapshot(program: Command, invoke: Invoke): void {
  const snapshot = program
    .command("snapshot")
    .summary("show the snapshots")
    .description("Shows the snapshots in the bucket.");
  snapshot
    .command("list")
    .summary("list snapshots")
    .description("Lists the snapshots that a restore can start from.")
    .action(
      actionOf(invoke)<object>(async (context) =>
        (await commands.snapshot()).snapshotListCommand(context),
      ),
    );
  snapshot
    .command("show")
    .summary("show one snapshot")
    .description("Shows the files of a snapshot.")
    .argument("<slot>", "slot of the snapshot", wholeNumber)
    .action((slot: number, options: CommonOptions) =>
      invoke(options, async (context) =>
        (await commands.snapshot()).snapshotShowCommand(context, slot),
      ),
    );
}

/** Declares `metamaster restore`, which restores to a directory, or undoes with `--in-place`. */
function addRestore(program: Command, invoke: Invoke): void {
  program
    .command("restore")
    .summary("restore the databases, as of any point in time")
    .description(
      "With --to, restores the databases into a new directory. It restores the newest state, unless you select a slot, a time or a backup. It first waits until the log has the writes that were acknowledged so far. If it is interrupted, run the same command again to continue.\n\nWith --in-place, rolls the running cluster back to a slot, a time or a backup. It shows its plan, and changes nothing without --yes. Run it on the primary's machine. If the master fails on every member, you can run it on any member's machine.",
    )
    .option("--to <directory>", "restore into this directory, which must be empty or new")
    .addOption(
      new Option(
        "--in-place",
        "roll back the running cluster, which undoes all later writes",
      ).conflicts("to"),
    )
    .option("--slot <slot>", "restore up to this slot of the log, inclusive", wholeNumber)
    .option("--time <time>", `restore up to ${TIME_TEXT}`, moment)
    .addOption(
      new Option("--backup <backup>", "restore a backup: its name, its ID or latest").argParser(
        backupSelector,
      ),
    )
    .addOption(allowStaleOption().conflicts(["inPlace", "slot", "backup"]))
    // Only the kubectl plugin passes these two options. See `UndoOptions`.
    .addOption(new Option("--stage").hideHelp().conflicts(["to", "slot", "time"]))
    .addOption(new Option("--staged <name>").hideHelp().conflicts(["to", "slot", "time", "backup"]))
    .addOption(new Option("--yes", "with --in-place: carry out the plan").conflicts("to"))
    .addOption(
      timeoutOption(
        START_WAIT_SECONDS,
        "with --in-place: how long to wait without progress",
      ).conflicts("to"),
    )
    .action(({ to, ...options }: RestoreFlags, restore: Command) => {
      if (to === undefined && options.inPlace !== true) {
        restore.error("error: give --to <directory> or --in-place");
      }
      if (options.backup === "latest" && options.yes === true) restore.error(LATEST_WITH_YES);
      return invoke(options, async (context) =>
        to === undefined
          ? (await commands.undo()).undoCommand(context, options)
          : (await commands.restore()).restoreCommand(context, { ...options, to }),
      );
    });
}

type RestoreFlags = CommonOptions &
  Partial<RestoreOptions> &
  UndoOptions & { readonly inPlace?: boolean };

/** Declares `metamaster verify`. */
function addVerify(program: Command, invoke: Invoke): void {
  program
    .command("verify")
    .summary("check that the bucket holds everything a restore needs")
    .description(
      "Reads the whole log and every snapshot, and checks that every object they refer to exists. With --local, it compares the data directory with the log instead. While a member is running on that directory, only the tables (SST files) are compared.",
    )
    .option("--deep", "also read every object and check its digest")
    .option("--local", "check the data directory instead of the bucket")
    .action(
      actionOf(invoke)<VerifyOptions>(async (context, options) =>
        (await commands.verify()).verifyCommand(context, options),
      ),
    );
}

/** Declares `metamaster drill`, and the hidden commands for the pod of a drill. */
function addDrill(program: Command, invoke: Invoke): void {
  program
    .command("drill")
    .summary("check that the master starts on a copy from the bucket")
    .description(
      "Restores the newest state or a backup into a scratch directory, and starts COMMAND on that copy. It then runs the health check, followed by your --check. A drill of the newest state on the primary's machine also lists the primary's files that are missing from the copy. A drill changes nothing in the cluster.\n\nPass the same COMMAND as to `metamaster run`. The master runs isolated in its own Linux namespaces. It sees the copy at the path of the data directory, has no network access, and can't change this machine's files.",
    )
    .argument("[command...]", "the master's command line, after --")
    .option("--backup <backup>", "restore a backup: its name, its ID or latest", backupSelector)
    .addOption(allowStaleOption().conflicts("backup"))
    .option(
      "--check <command>",
      "a shell command that tests the running master, and must exit with 0",
    )
    .option("--scratch <directory>", "where to keep the copy during the drill", "/var/tmp")
    .action((command: string[], options: CommonOptions & DrillOptions) =>
      invoke(options, async (context) =>
        (await commands.drill()).drillCommand(context, command, options),
      ),
    );
  program
    .command("drill-databases", { hidden: true })
    .summary("check that the master of a drill has opened the restored databases")
    .description(
      "The operator runs this in the pod of a drill, after the master has started. It fails if the master has created an undeclared database and ignores a restored one.",
    )
    .action((options: CommonOptions) =>
      invoke(options, async (context) =>
        (await commands.drillDatabases()).drillDatabasesCommand(context),
      ),
    );

  program
    .command("drill-sidecar", { hidden: true })
    .summary("stand in for the sidecar in the pod of a drill")
    .description(
      "The operator runs this in the pod of a drill, beside the master. It tells the master that it is primary, and lets each barrier succeed at once.",
    )
    .action((options: CommonOptions) =>
      invoke(options, async (context) =>
        (await commands.drillSidecar()).drillSidecarCommand(context),
      ),
    );
}

/** Declares `metamaster config explain`. */
function addConfig(program: Command, invoke: Invoke): void {
  const action = actionOf(invoke);
  const config = program
    .command("config")
    .summary("check and explain the configuration")
    .description("Checks and explains the configuration.");
  config
    .command("explain")
    .summary("show every setting and where its value came from")
    .description(
      "Shows the value of every setting and where it came from: the default, a line of the file, an environment variable or a flag. If the configuration is invalid, it lists every problem and exits with 2.",
    )
    .action(action<object>(async (context) => (await commands.config()).explainCommand(context)));
}

/**
 * Returns a function that turns a command's work into a Commander action, which runs it through
 * `invoke`. It suits commands that have options but no arguments.
 */
function actionOf(
  invoke: Invoke,
): <T>(
  work: (context: CommandContext, options: T) => Promise<number>,
) => (options: CommonOptions & T) => Promise<void> {
  return (work) => (options) => invoke(options, (context) => work(context, options));
}

/** Adds `--config`, `--set`, `--output` and `--verbose`, which all commands but `watchdog` take. */
export function addCommonOptions(command: Command): Command {
  return command
    .option(
      "-c, --config <file>",
      "configuration file (default: $METAMASTER_CONFIG or ./metamaster.yaml)",
    )
    .option(
      "--set <path=value>",
      "override a setting, e.g. wal.maxDelay=100ms; can be repeated",
      collect,
    )
    .addOption(
      new Option("-o, --output <format>", "format of results and errors")
        .choices(["text", "json", ...(command.name() === "init" ? ["yaml"] : [])])
        .default("text"),
    )
    .option("--verbose", "print debug messages and stack traces");
}
