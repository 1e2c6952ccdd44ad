import { messageOf, MetaMasterError } from "../../../base/errors.ts";
import type { Logger } from "../../../base/logger.ts";
import { standardError, standardOutput } from "../../../base/output.ts";
import { keepLastAddresses } from "../../../base/system/last-addresses.ts";
import type { MemberEnd } from "../../../member/member-end.ts";
import type { Master } from "../../../member/master.ts";
import type { Member } from "../../../member/member.ts";
import {
  childMaster,
  containerMaster,
  type MasterMaker,
  type MakeMasterDeps,
} from "../../../runtime/app/make-master.ts";
import { runMember } from "../../../runtime/app/run-member.ts";
import { createLogger } from "../../../runtime/app/pino-logger.ts";
import { LiveConfig } from "../../../runtime/config/live-config.ts";
import { checkMemberConfig } from "../../../runtime/config/load-config.ts";
import type { CommandContext } from "../command-context.ts";
import { exitCodes } from "../exit-codes.ts";
import { ProgressView } from "../progress-view.ts";

const KILL_MS = 5000;
const HANGUP_IGNORED =
  "Ignoring SIGHUP. To apply a new configuration, restart this member; to stop it, send SIGTERM";

/** Lets a command handle the process's signals and uncaught errors itself. */
export interface RunSignals {
  /** Sets the listener for SIGTERM, SIGINT and SIGHUP, which replaces the default handling. */
  onStop(listener: (name: string) => void): void;
  /** Sets the listener for uncaught errors and unhandled rejections. */
  onDefect(listener: (error: unknown) => void): void;
  /** Exits the process at once. */
  exit(code: number): void;
}

/**
 * Runs `metamaster run`: a member that starts `command` as its master in a child process. Returns
 * the exit code once the member has stopped. Throws `UsageInvalid` if `command` is empty.
 */
export async function runCommand(
  context: CommandContext,
  command: readonly string[],
  signals: RunSignals,
): Promise<number> {
  const [program, ...args] = command;
  if (program === undefined) {
    throw new MetaMasterError("UsageInvalid", "The master's command is missing.", {
      hint: "Add it after two dashes: metamaster run --config metamaster.yaml -- ./my-master --db ./data/meta",
    });
  }
  return await runUntilStopped(context, signals, (deps) => childMaster(deps, [program, ...args]));
}

/**
 * Runs `metamaster sidecar`: a member whose master is in another container of the pod. Returns the
 * exit code once the member has stopped. As root, it first sets the umask to let the group write.
 */
export async function sidecarCommand(
  context: CommandContext,
  signals: RunSignals,
): Promise<number> {
  // The master may run as another user, and must write to files that the sidecar creates. Both are
  // in the pod's fsGroup.
  if (process.getuid?.() === 0) process.umask(0o002);
  return await runUntilStopped(context, signals, containerMaster);
}

/**
 * Loads the configuration, sets up logging and signal handling, and runs a member until it stops.
 * Returns the exit code. The first signal stops the member gracefully, and the second one at once.
 * SIGHUP counts only as a first signal, and only on a terminal. An uncaught error kills the master
 * and exits the process.
 */
async function runUntilStopped(
  context: CommandContext,
  signals: RunSignals,
  masterOf: (deps: MakeMasterDeps) => MasterMaker,
): Promise<number> {
  const loaded = await context.config();
  checkMemberConfig(loaded);
  const { config, warnings } = loaded;
  const { isTerminal } = context.console;
  const loggerConfig = { ...config.logging, member: config.member };
  const logger = await createLogger(loggerConfig, isTerminal, context.system.clock);
  for (const warning of warnings) logger.warn({}, warning);
  keepLastAddresses(context.system.clock, logger);

  // The signal may have come while this code was being loaded.
  context.signal.throwIfAborted();
  const stop = new AbortController();
  let running: { readonly member: Member; readonly master: Master } | undefined;
  let isHungUp = false;
  signals.onStop((name) => {
    const again = stop.signal.aborted;
    if (name === "SIGHUP") {
      // To a service, SIGHUP means "reload", so it stops only a member on a terminal. A terminal
      // that closes may send it twice, so it never forces a stop.
      if (!isTerminal) logger.warn({ signal: name }, HANGUP_IGNORED);
      if (!isTerminal || again) return;
      isHungUp = true;
    }
    logger.info(
      { signal: name },
      again ? `received ${name} again: stopping at once` : `received ${name}: stopping`,
    );
    if (again) running?.member.forceStop();
    else stop.abort(new MetaMasterError("MemberStopped", `stopped by ${name}`));
  });
  signals.onDefect((error) => {
    void killMasterAndExit(error, logger, running?.master, signals);
  });

  const line = (text: string, fields: object): void => logger.info(fields, text);
  const progress = new ProgressView(context.system.clock, isTerminal ? { line, draw } : { line });
  const live = new LiveConfig(loaded, {
    clock: context.system.clock,
    logger,
    onChange: ({ logging }) => logger.setLevel(logging.level),
  });
  try {
    const end = await runMember(
      {
        config,
        live,
        master: masterOf({ config, system: context.system, logger }),
        system: context.system,
        logger,
        progress,
        onMade: (member, master) => {
          running = { member, master };
        },
      },
      stop.signal,
    );
    const code = reportMemberEnd(end, logger);
    return isHungUp && code === exitCodes.ok.code ? exitCodes.hungUp.code : code;
  } finally {
    await flushOutput();
  }
}

/** Writes a progress bar to standard error. */
function draw(text: string): void {
  standardError.write(text);
}

async function flushOutput(): Promise<void> {
  await Promise.all([standardOutput.flush(), standardError.flush()]);
}

/**
 * Logs an uncaught error, kills the master and exits the process. After such an error nothing may
 * continue, least of all the master.
 */
async function killMasterAndExit(
  error: unknown,
  logger: Logger,
  master: Master | undefined,
  signals: RunSignals,
): Promise<void> {
  logger.error({ err: error }, `unexpected error, killing the master: ${messageOf(error)}`);
  try {
    await master?.kill(KILL_MS);
  } catch (killError) {
    // The watchdog kills the master once this process is gone.
    logger.error({ err: killError }, `can't kill the master: ${messageOf(killError)}`);
  }
  await flushOutput();
  signals.exit(exitCodes.defect.code);
}

/**
 * Logs how the member has stopped, and returns the exit code. That is the master's exit code or 0,
 * unless the master couldn't be killed or some WAL wasn't uploaded.
 */
function reportMemberEnd(end: MemberEnd, logger: Logger): number {
  if (end.reason === "MasterWillNotDie") {
    logger.error({}, "stopped, but the master could not be killed and may still be writing");
    return exitCodes.masterAlive.code;
  }
  if (end.unshipped) {
    logger.error(
      {},
      "stopped before all WAL was uploaded: the rest is on this disk and is uploaded after the next start",
    );
    return exitCodes.unshipped.code;
  }
  logger.info({ masterExit: end.masterExit }, "stopped");
  return end.masterExit?.code ?? exitCodes.ok.code;
}
