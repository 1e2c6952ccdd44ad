import { Command, Option } from "commander";
import { productVersion } from "../../runtime/app/system.ts";
import { START_WAIT_SECONDS } from "../../runtime/http/wait-limits.ts";
import { addChanges, listenOption } from "./changes-options.ts";
import { addBackup, addBootstrap } from "./backup-program.ts";
import type { CommandContext, CommonOptions } from "./command-context.ts";
import type { ChangesOptions } from "./commands/changes-command.ts";
import type { InitOptions } from "./commands/init-command.ts";
import type { LogListOptions } from "./commands/log-command.ts";
import type { SwitchoverOptions } from "./commands/member-command.ts";
import type { DrillOptions } from "./commands/drill-command.ts";
import type { RestoreOptions } from "./commands/restore-command.ts";
import type { RunSignals } from "./commands/run-command.ts";
import type { UiOptions } from "./commands/ui-command.ts";
import type { UndoOptions } from "./commands/undo-command.ts";
import type { VerifyOptions } from "./commands/verify-command.ts";
import {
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

/** Runs a command's work; the generator of the reference passes a function that does nothing. */
export type Invoke = (
  options: CommonOptions,
  work: (context: CommandContext) => Promise<number>,
) => Promise<void>;

/** Loaded on demand, so that a command starts fast and a member needs less memory. */
const commands = {
  changes: () => import("./commands/changes-command.ts"),
  config: () => import("./commands/config-command.ts"),
  init: () => import("./commands/init-command.ts"),
  log: () => import("./commands/log-command.ts"),
  member: () => import("./commands/member-command.ts"),
  probe: () => import("./commands/probe-command.ts"),
  drill: () => import("./commands/drill-command.ts"),
  drillDatabases: () => import("./commands/drill-databases-command.ts"),
  acceptLoss: () => import("./commands/accept-loss-command.ts"),
  restore: () => import("./commands/restore-command.ts"),
  run: () => import("./commands/run-command.ts"),
  snapshot: () => import("./commands/snapshot-command.ts"),
  ui: () => import("./commands/ui-command.ts"),
  undo: () => import("./commands/undo-command.ts"),
  verify: () => import("./commands/verify-command.ts"),
} as const;

/** The whole command line. `make docs` writes docs/reference/cli.md from it. */
export function buildProgram(invoke: Invoke, signals: RunSignals): Command {
  const program = new Command("metamaster")
    .description(
      "Replicates a RocksDB-backed master to a bucket and starts it on another machine when it fails.",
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
  // Only a pod calls these, so the help leaves them out.
  addSidecar(program, invoke, signals);
  addWatchdog(program);
  complete(program, "metamaster");
  return program;
}

/** Adds what all commands have in common; their own options come first in the help. */
function complete(command: Command, name: string): void {
  command.showHelpAfterError(`(see: ${name} --help)`);
  if (command.commands.length === 0 && command.name() !== "watchdog") addCommonOptions(command);
  for (const each of command.commands) complete(each, `${name} ${each.name()}`);
}

type InitFlags = Omit<InitOptions, "printsResource"> &
  Omit<CommonOptions, "output"> & { readonly output: CommonOptions["output"] | "yaml" };

function addInit(program: Command, invoke: Invoke, signals: RunSignals): void {
  program
    .command("init")
    .summary("watch the master, write a configuration and found the cluster")
    .description(
      "Checks the bucket, and runs COMMAND once while you send it typical writes. After Enter or Ctrl-C it stops the master, prints what it has seen, writes the configuration file and founds the cluster. The first `metamaster run` on this machine uploads the data.\n\nIt never replaces a file or a cluster. The master's output goes to a temporary file. Values of --set go into the configuration. The cluster is named after the master's program or the data directory, unless you give `--set cluster=NAME`. With `-o yaml` it prints a MetaMasterCluster instead, and doesn't use the bucket.",
    )
    .argument("[command...]", "the master's command line, after --")
    .requiredOption("--data <directory>", "the directory with all of the master's state")
    .requiredOption("--bucket <url>", "an empty prefix, e.g. s3://my-bucket/meta")
    .option(
      "--duration <duration>",
      "stop the master after this time, which includes its start",
      duration,
    )
    .action((command: string[], { output, ...flags }: InitFlags) =>
      invoke({ ...flags, output: output === "yaml" ? "text" : output }, async (context) => {
        const options = { ...flags, printsResource: output === "yaml" };
        return (await commands.init()).initCommand(context, command, options, signals);
      }),
    );
}

function addRun(program: Command, invoke: Invoke, signals: RunSignals): void {
  program
    .command("run")
    .summary("run a member and its master")
    .description(
      "Runs one member of the cluster. While it is primary, COMMAND runs as its child process and is replicated; otherwise the member follows the primary. COMMAND finds METAMASTER_URL, METAMASTER_EPOCH, METAMASTER_MEMBER and METAMASTER_CLUSTER in its environment.\n\nSIGTERM and SIGINT stop the member without losing anything; a second signal stops it at once. SIGHUP stops it only if it logs to a terminal, and is otherwise ignored. The exit code is the master's if the master exited by itself.",
    )
    .argument("[command...]", "the master's command line, after --")
    .action((command: string[], options: CommonOptions) =>
      invoke(options, async (context) =>
        (await commands.run()).runCommand(context, command, signals),
      ),
    );
}

function addSidecar(program: Command, invoke: Invoke, signals: RunSignals): void {
  program
    .command("sidecar", { hidden: true })
    .summary("run a member next to a master in another container")
    .description(
      "Runs one member in a pod whose containers share a process namespace. The master runs in another container of the pod, and can open its databases only while this member is primary. The sidecar's startup probe calls `GET /v1/gate`, which waits until the master's container may start. Outside a pod it refuses to start.",
    )
    .action((options: CommonOptions) =>
      invoke(options, async (context) => (await commands.run()).sidecarCommand(context, signals)),
    );
}

/** bin/metamaster.js starts the watchdog without this file, which would double its memory. */
function addWatchdog(program: Command): void {
  program
    .command("watchdog", { hidden: true })
    .summary("stop the master if the sidecar can't")
    .description(
      'Runs next to `metamaster sidecar` in a container of its own, with the same user and the same data directory, so that it survives when the sidecar is killed. It kills the master when the sidecar is gone or has not renewed its leadership in time. The sidecar connects to the socket that its setting `watchdogSocket` names. Outside a pod it refuses to start. To save memory, the watchdog reads no configuration; run it with NODE_OPTIONS="--max-old-space-size=16 --max-semi-space-size=1".',
    )
    .requiredOption("--socket <path>", "socket to listen on, on a volume shared with the sidecar")
    .requiredOption("--data <directory>", "absolute path of the data directory")
    .option("--exclude <glob...>", "each glob of the setting `exclude`")
    .action(async () => {
      await import("../../runtime/pod/watchdog-main.ts");
      await new Promise(() => undefined);
    });
}

function addStatus(program: Command, invoke: Invoke): void {
  const action = actionOf(invoke);
  program
    .command("status")
    .summary("show this member, its errors, and the other members")
    .description(
      "Shows the role, position and errors of the member on this machine. A primary also shows its lag and durability. Without Kubernetes it lists all members and the age of the newest backup, which costs a few requests.",
    )
    .action(action<object>(async (context) => (await commands.member()).statusCommand(context)));
}

function addCheckpoint(program: Command, invoke: Invoke): void {
  const action = actionOf(invoke);
  program
    .command("checkpoint")
    .summary("write a checkpoint now")
    .description(
      "Writes a checkpoint and a snapshot, and returns once they are in the bucket. The member must be primary.",
    )
    .addOption(timeoutOption(300))
    .action(
      action(async (context, options) =>
        (await commands.member()).checkpointCommand(context, options),
      ),
    );
}

function addSwitchover(program: Command, invoke: Invoke): void {
  const action = actionOf(invoke);
  program
    .command("switchover")
    .summary("make another member primary without losing a write")
    .description(
      "Stops the master, uploads the rest of its WAL and hands over to a standby. Succeeds once writes can become durable and the new master passes its health check, or without one has run for `health.interval`. If it doesn't start, this member takes over again and the command fails. The member must be primary.",
    )
    .option("--to <member>", "the standby to hand over to; default: the first one that is ready")
    .addOption(timeoutOption(START_WAIT_SECONDS))
    .action(
      action<SwitchoverOptions>(async (context, options) =>
        (await commands.member()).switchoverCommand(context, options),
      ),
    );
}

function addResume(program: Command, invoke: Invoke): void {
  const action = actionOf(invoke);
  program
    .command("resume")
    .summary("continue after a halt")
    .description("Lets a halted member continue once you have removed the cause.")
    .requiredOption("--reason <name>", "the reason of the halt, as `metamaster status` shows it")
    .action(
      action<{ reason: string }>(async (context, options) =>
        (await commands.member()).resumeCommand(context, options),
      ),
    );
}

function addProbe(program: Command, invoke: Invoke): void {
  program
    .command("probe")
    .summary("check that the bucket is safe to use")
    .description(
      "Runs the conformance check that `metamaster run` also makes: of several concurrent creates of one key exactly one succeeds, and every write is visible at once.",
    )
    .action(
      actionOf(invoke)<object>(async (context) => (await commands.probe()).probeCommand(context)),
    );
}

function addLog(program: Command, invoke: Invoke): void {
  const log = program
    .command("log")
    .summary("show the entries of the log")
    .description("Shows the entries of the log in the bucket.");
  log
    .command("list")
    .summary("list entries")
    .description("Lists the newest entries, or those from a slot on.")
    .option("--from <slot>", "first slot to list", wholeNumber)
    .option("--limit <count>", "number of entries", count, 20)
    .action(
      actionOf(invoke)<LogListOptions>(async (context, options) =>
        (await commands.log()).logListCommand(context, options),
      ),
    );
  log
    .command("show")
    .summary("show one entry")
    .description(
      "Shows the operations of an entry. For WAL it also shows the number of write batches, their sequence numbers, and the operations in each column family.",
    )
    .argument("<slot>", "slot of the entry", wholeNumber)
    .action((slot: number, options: CommonOptions) =>
      invoke(options, async (context) => (await commands.log()).logShowCommand(context, slot)),
    );
}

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

function addRestore(program: Command, invoke: Invoke): void {
  program
    .command("restore")
    .summary("restore the databases, as of any point in time")
    .description(
      "Restores the databases to a new directory: the newest state, or that at a slot or a time. After an interruption, run the same command again to continue.\n\nWith --in-place the running cluster goes back to a slot, a time or a backup instead. Run it on the primary's machine, or on any member's while the master fails everywhere. It shows its plan, and changes nothing without --yes.",
    )
    .option("--to <directory>", "an empty or new directory")
    .addOption(new Option("--in-place", "undo all later writes in the cluster").conflicts("to"))
    .option("--slot <slot>", "restore up to this slot of the log, inclusive", wholeNumber)
    .option("--time <time>", `restore up to ${TIME_TEXT}`, moment)
    .addOption(
      new Option("--backup <backup>", "restore a backup: its name, its ID or latest").argParser(
        backupSelector,
      ),
    )
    // For the kubectl plugin.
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
      if (to === undefined && options.inPlace !== true)
        restore.error("error: give --to <directory> or --in-place");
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

function addVerify(program: Command, invoke: Invoke): void {
  program
    .command("verify")
    .summary("check that the bucket holds everything a restore needs")
    .description(
      "Reads the whole log and every snapshot, and checks that every object they refer to exists. With --local it compares the data directory with the log instead; while a member uses it, only the tables.",
    )
    .option("--deep", "also read every object and compare its digest")
    .option("--local", "check the data directory instead of the bucket")
    .action(
      actionOf(invoke)<VerifyOptions>(async (context, options) =>
        (await commands.verify()).verifyCommand(context, options),
      ),
    );
}

function addDrill(program: Command, invoke: Invoke): void {
  program
    .command("drill")
    .summary("check that the master starts on a copy from the bucket")
    .description(
      "Restores the newest state or a backup into a scratch directory, starts COMMAND on it, and runs the health check and then your own check. On the primary's machine it also lists the files that the copy lacks. It changes nothing in the cluster.\n\nGive the same COMMAND as to `metamaster run`. It runs in Linux namespaces of its own: it finds the copy at the path of the data directory, has no network, and can't change a file of this machine.",
    )
    .argument("[command...]", "the master's command line, after --")
    .option("--backup <backup>", "restore a backup: its name, its ID or latest", backupSelector)
    .option(
      "--check <command>",
      "a shell command that tests the running master, and must exit with 0",
    )
    .option("--scratch <directory>", "where to keep the copy until the command ends", "/var/tmp")
    .action((command: string[], options: CommonOptions & DrillOptions) =>
      invoke(options, async (context) =>
        (await commands.drill()).drillCommand(context, command, options),
      ),
    );
  program
    .command("drill-databases", { hidden: true })
    .summary("check that the master of a drill has opened the restored databases")
    .description(
      "The operator runs this in the pod of a drill, after the master has started. It fails if the master has created a new database instead of opening the restored one.",
    )
    .action((options: CommonOptions) =>
      invoke(options, async (context) =>
        (await commands.drillDatabases()).drillDatabasesCommand(context),
      ),
    );
}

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

function actionOf(
  invoke: Invoke,
): <T>(
  work: (context: CommandContext, options: T) => Promise<number>,
) => (options: CommonOptions & T) => Promise<void> {
  return (work) => (options) => invoke(options, (context) => work(context, options));
}

/** Options of every command except `watchdog`. */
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
