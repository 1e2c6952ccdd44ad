/**
 * Moves the role away from a primary that is the only member cut off from the Kubernetes API server
 * (rule 15 in docs/protocol.md).
 *
 * Such a primary keeps leading through its entries in the log. But clients may not reach it either,
 * and it would not notice that its pod is deleted. So the standby that wins the Lease asks it to
 * hand over. The request goes through the bucket, which is all that the two still share.
 */
import { withDeadline } from "../../base/concurrency/deadline.ts";
import { pause } from "../../base/concurrency/scope.ts";
import { messageOf } from "../../base/errors.ts";
import { retryPeriodMs } from "../election/deadlines.ts";
import type { Election } from "../election/election.ts";
import type { RoleBoard } from "../role-board.ts";
import type { AnswersDeps } from "./switchover-answers.ts";
import type { Switchovers } from "./switchover.ts";

/** The request is stored like an answer to a handover entry in this slot, which never holds one. */
const REQUEST_SLOT = 0;

/** The request with which a standby that holds the Lease asks the primary to hand over. */
export class HandoverRequest {
  readonly #context: AnswersDeps;
  #sentMs = -Infinity;

  constructor(context: AnswersDeps) {
    this.#context = context;
  }

  /**
   * Writes the request to the bucket, at most once per retry period. Call it repeatedly, because
   * the primary deletes requests that may be old. Logs errors, and never rejects.
   */
  async send(stop: AbortSignal): Promise<void> {
    const { deps, config, replication } = this.#context;
    const { clock, logger } = deps;
    const ms = retryPeriodMs(config.leaseMs);
    if (clock.monotonicMs() < this.#sentMs + ms) return;
    this.#sentMs = clock.monotonicMs();

    logger.info({}, "This member holds the Lease, asking the primary to hand over");
    try {
      await withDeadline(
        { clock, ms, signal: stop, what: "the request for a handover" },
        (signal) => replication.standbyAnswers.answer(REQUEST_SLOT, config.member, signal),
      );
    } catch (error) {
      if (!stop.aborted) {
        logger.warn({ err: error }, `Can't ask for a handover: ${messageOf(error)}`);
      }
    }
  }
}

type CutOffDeps = AnswersDeps & {
  readonly deps: { readonly election: Pick<Election, "isCutOff"> };
  readonly board: RoleBoard;
  readonly switchovers: Switchovers;
};

/**
 * Runs on the primary until `signal` aborts, and begins a switchover if a standby asks for one
 * while this member can't reach the API server. It accesses the bucket only in that time, and first
 * deletes old requests. Never rejects.
 */
export async function handOverIfCutOff(context: CutOffDeps, signal: AbortSignal): Promise<void> {
  const { deps, config, switchovers, board, replication } = context;
  const { clock, election, logger } = deps;
  const { standbyAnswers } = replication;
  let hasCleared = false;

  while (await pause(clock, retryPeriodMs(config.leaseMs), signal)) {
    hasCleared &&= election.isCutOff;
    if (!election.isCutOff) continue;

    try {
      // A request from an earlier outage says nothing about this one.
      if (!hasCleared) await standbyAnswers.clearBefore(REQUEST_SLOT + 1, signal);
      hasCleared = true;

      const asking = await standbyAnswers.present(REQUEST_SLOT, signal);
      const to = asking.find((member) => member !== config.member);
      const isFree = board.state.role === "Primary" && switchovers.pending === undefined;
      if (to === undefined || !isFree || !election.isCutOff || signal.aborted) continue;

      logger.warn({ to }, `This member can't reach the API server, but ${to} can: handing over`);
      switchovers.begin({ to });
    } catch (error) {
      logger.debug({ err: error }, `Can't look for a request to hand over: ${messageOf(error)}`);
    }
  }
}
