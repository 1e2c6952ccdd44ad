import { messageOf, MetaMasterError } from "../../base/errors.ts";
import type { Logger } from "../../base/logger.ts";
import { withDataAtRisk } from "../failures/data-at-risk.ts";
import type { MemberContext } from "../member-context.ts";
import { stopped, type Next } from "./next-role.ts";
import { killMaster } from "./fencing.ts";
import {
  haltAdvice,
  haltReasons,
  mayEndByItself,
  mayUploadTail,
  type Halt,
} from "../rules/halt-reasons.ts";
import { Notify } from "../../base/concurrency/notify.ts";
import { pause, Scope } from "../../base/concurrency/scope.ts";

/** Passes a `metamaster resume` request to the halted member that waits for it. */
export class Resumption {
  readonly #changes = new Notify();
  #resumed: Halt | undefined;

  /** Lets `wait` resolve for this halt. The request has no effect on a later halt. */
  resume(halt: Halt): void {
    this.#resumed = halt;
    this.#changes.notify();
  }

  /**
   * Waits until `resume` has been called for this halt, and consumes that request. Rejects if
   * `signal` aborts.
   */
  async wait(halt: Halt, signal: AbortSignal): Promise<void> {
    while (this.#resumed !== halt) await this.#changes.wait(signal);
    this.#resumed = undefined;
  }
}

/**
 * Returns the error with which `metamaster resume` is refused, or undefined if it is accepted. The
 * member must be halted for exactly this `reason`, and its master must have exited.
 */
export function resumeRefusal(
  halt: Halt | undefined,
  reason: string,
  masterRunning: boolean,
): MetaMasterError | undefined {
  if (halt === undefined) return new MetaMasterError("NotHalted", "This member is not halted.");
  if (reason !== halt.reason) {
    return new MetaMasterError(
      "ResumeReasonMismatch",
      `This member is halted because of ${halt.reason}, not ${reason}.`,
      {
        hint: `${haltReasons[halt.reason].remedy} Confirm the reason with --reason ${halt.reason}.`,
      },
    );
  }
  if (masterRunning) {
    return new MetaMasterError("MasterStillRunning", "The master has not ended yet.");
  }
  return undefined;
}

function logHalt(halt: Halt, logger: Logger): void {
  const { reason, code, details, message } = halt;
  logger.error(
    { halt: { reason, code, details } },
    `Halted because of ${reason}: ${message.replace(/\.$/, "")}. ${haltAdvice(halt)}`,
  );
}

/**
 * Runs the role Halted: fails any pending switchover, kills the master, and waits for `metamaster
 * resume` or an automatic retry. Then it clears the halt and returns Syncing. If the member is told
 * to stop first, it returns End, and the halt stays. While it waits, it uploads its tail if the
 * cluster needs that.
 *
 * The halt is stored on the disk at the beginning, but only if this process has connected to the
 * bucket.
 */
export async function runHalted(
  context: MemberContext,
  found: Halt,
  resumption: Resumption,
): Promise<Next> {
  const { board, deps, memory, tailUploader, stop } = context;
  await tailUploader.stop();
  // The halt of an earlier run already describes the data on the disk.
  const halt = found === memory.halt ? found : await withDataAtRisk(found, deps.describeData);
  memory.halt = halt;
  board.enter("Halted", `${halt.reason}: ${halt.message}`);
  logHalt(halt, deps.logger);
  context.switchovers.fail(
    new MetaMasterError("SwitchoverFailed", `This member is halted because of ${halt.reason}.`),
  );
  // A halt from before the first connection need not be stored, because every start connects again
  // and would find the same cause.
  if (memory.replication !== undefined) await recordHalt(context, halt);

  if (!(await killMasterForever(context))) {
    return {
      to: "End",
      end: { reason: "MasterWillNotDie", masterExit: undefined, unshipped: true },
    };
  }
  await memory.term?.settled();
  memory.term = undefined;

  if (mayUploadTail(halt)) tailUploader.start();
  let reason: string;
  try {
    reason = await untilResumed(context, halt, resumption);
  } catch (error) {
    if (!stop.aborted) throw error;
    return stopped(context.status);
  } finally {
    // The uploader may be connecting to the bucket, which Syncing must not do at the same time.
    await tailUploader.stop();
  }

  await deps.records.clearHalt();
  memory.halt = undefined;
  return { to: "Syncing", reason, isPlanned: true };
}

/**
 * Waits for `metamaster resume` or, if the halt may end by itself, until the next retry is due.
 * Returns the reason to show for the next role. Rejects if the member is told to stop.
 */
async function untilResumed(
  { deps, failures, stop }: MemberContext,
  halt: Halt,
  resumption: Resumption,
): Promise<string> {
  const scope = new Scope(stop);
  try {
    const resumed = resumption.wait(halt, scope.signal).then(() => `resumed after ${halt.reason}`);
    if (!mayEndByItself(halt)) return await resumed;
    const retried = deps.clock
      .sleep(failures.nextHaltMs(), scope.signal)
      .then(() => `checking whether the bucket is complete again, after ${halt.reason}`);
    return await Promise.race([resumed, retried]);
  } finally {
    scope.abort(new Error("the halt has ended"));
  }
}

/** Stores the halt on the disk. A failure is only logged, so a full disk can't prevent a halt. */
async function recordHalt(context: MemberContext, halt: Halt): Promise<void> {
  try {
    await context.deps.records.writeHalt(halt);
  } catch (error) {
    context.deps.logger.error(
      { err: error },
      `Can't record the halt, so a restart would forget it: ${messageOf(error)}`,
    );
  }
}

/**
 * Keeps trying to kill the master, and returns true once it has exited. Returns false if a forced
 * stop comes while the master still runs.
 */
async function killMasterForever(context: MemberContext): Promise<boolean> {
  const { deps, config, forceStop } = context;
  const scope = new Scope(forceStop);
  try {
    while ((await killMaster(context, 1)) !== undefined) {
      if (forceStop.aborted) return false;
      await pause(deps.clock, config.retry.maxMs, scope.signal);
    }
    return true;
  } finally {
    scope.close();
  }
}
