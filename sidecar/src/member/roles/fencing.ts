import { messageOf, MetaMasterError } from "../../base/errors.ts";
import type { MemberContext } from "../member-context.ts";
import { stopped, type Next } from "./next-role.ts";
import { haltFor } from "../rules/halt-reasons.ts";

/** How often the member tries to kill the master before it halts. It keeps trying as Halted. */
const attempts = 3;

/**
 * Runs the role Fencing: aborts the term, fails a switchover that has not released the epoch, kills
 * the master, and waits until all work of the term has finished. Returns `after`, unless the member
 * was told to stop, or must halt because the master can't be killed.
 */
export async function runFencing(
  context: MemberContext,
  reason: string,
  after: Next,
): Promise<Next> {
  const { board, memory, deps } = context;
  const { term } = memory;
  const before = board.state;
  term?.abort(reason);
  board.enter("Fencing", reason, before.epoch === undefined ? {} : { epoch: before.epoch });
  context.switchovers.failUnreleased(
    new MetaMasterError(
      "SwitchoverFailed",
      `This member lost leadership during the switchover: ${reason}`,
    ),
  );

  const failure = await killMaster(context, attempts);
  if (failure !== undefined) {
    return { to: "Halted", halt: haltFor(failure, "MasterWillNotDie", deps.clock.wallMs()) };
  }

  await term?.settled();
  memory.term = undefined;
  if (context.stop.aborted && after.to !== "Halted" && after.to !== "End") {
    return stopped(context.status, true);
  }
  return after;
}

/**
 * Tries up to `tries` times to kill the master, and logs each failure. Returns undefined once the
 * master has exited, or else the last error.
 */
export async function killMaster(context: MemberContext, tries: number): Promise<unknown> {
  const { deps, config } = context;
  let failure: unknown;
  for (let attempt = 1; attempt <= tries; attempt++) {
    try {
      await deps.master.kill(config.killWithinMs);
      return undefined;
    } catch (error) {
      failure = error;
      deps.logger.error(
        { err: error, attempt },
        `The master still runs and may write. Nothing is claimed or acknowledged until it has ended: ${messageOf(error)}`,
      );
    }
  }
  return failure;
}
