import { messageOf, MetaMasterError } from "../../base/errors.ts";
import type { Logger } from "../../base/logger.ts";
import type { MemberContext } from "../member-context.ts";
import { stopped, type Next } from "./next-role.ts";
import { killMaster } from "./fencing.ts";
import {
  haltAdvice,
  haltReasons,
  mayEndByItself,
  withDataAtRisk,
  type Halt,
} from "../failures/halt-reasons.ts";
import { Notify } from "../../base/concurrency/notify.ts";
import { pause, Scope } from "../../base/concurrency/scope.ts";

/** Lets a halted member continue. */
export class Resumption {
  readonly #changes = new Notify();
  #given = false;

  resume(): void {
    this.#given = true;
    this.#changes.notify();
  }

  async wait(signal: AbortSignal): Promise<void> {
    while (!this.#given) await this.#changes.wait(signal);
    this.#given = false;
  }
}

/** Why `metamaster resume` is refused; undefined: it is accepted. */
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
        hint: `${haltReasons[halt.reason].remedy} Name the reason: --reason ${halt.reason}.`,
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

/** Stops the master and waits for `metamaster resume`, also after a restart. */
export async function runHalted(
  context: MemberContext,
  found: Halt,
  resumption: Resumption,
): Promise<Next> {
  const { board, deps, memory, stop } = context;
  // The halt of an earlier run has the figures already.
  const halt = found === memory.halt ? found : await withDataAtRisk(found, deps.describeData);
  memory.halt = halt;
  board.enter("Halted", `${halt.reason}: ${halt.message}`);
  logHalt(halt, deps.logger);
  context.switchovers.fail(
    new MetaMasterError("SwitchoverFailed", `This member is halted because of ${halt.reason}.`),
  );
  // Every start connects again, and so checks the cause of a halt before that.
  if (memory.replication !== undefined) await recordHalt(context, halt);
  if (!(await killMasterForever(context))) {
    return {
      to: "End",
      end: { reason: "MasterWillNotDie", masterExit: undefined, unshipped: true },
    };
  }
  await memory.term?.settled();
  memory.term = undefined;
  let reason: string;
  try {
    reason = await untilResumed(context, halt, resumption);
  } catch (error) {
    if (!stop.aborted) throw error;
    return stopped(context.status);
  }
  await deps.records.clearHalt();
  memory.halt = undefined;
  return { to: "Syncing", reason, isPlanned: true };
}

/** Resolves with the reason for the next role. */
async function untilResumed(
  { deps, failures, stop }: MemberContext,
  halt: Halt,
  resumption: Resumption,
): Promise<string> {
  const scope = new Scope(stop);
  try {
    const resumed = resumption.wait(scope.signal).then(() => `resumed after ${halt.reason}`);
    if (!mayEndByItself(halt)) return await resumed;
    const retried = deps.clock
      .sleep(failures.nextHaltMs(), scope.signal)
      .then(() => `checking whether the bucket is complete again, after ${halt.reason}`);
    return await Promise.race([resumed, retried]);
  } finally {
    scope.abort(new Error("the halt has ended"));
  }
}

/** A full disk must not prevent the halt; only a restart would forget it. */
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

/** Retries forever. False: a forced stop came while the master still runs. */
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
