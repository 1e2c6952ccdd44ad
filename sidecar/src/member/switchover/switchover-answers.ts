import { messageOf, MetaMasterError } from "../../base/errors.ts";
import type { ReadEntry } from "../../log/format/entry.ts";
import type { MemberConfig } from "../member-config.ts";
import type { MemberDeps, Replication } from "../member-deps.ts";
import { withDeadline } from "../../base/concurrency/deadline.ts";
import { pause } from "../../base/concurrency/scope.ts";

/** In a `handover` entry: the first standby that answers takes over. */
export const ANY_STANDBY = "*";

export interface AnswersDeps {
  readonly config: MemberConfig;
  readonly deps: Pick<MemberDeps, "clock" | "logger">;
  readonly replication: Pick<Replication, "standbyAnswers">;
}

const pollMs = 100;
/** Following the log waits for the answer, and a later one would be useless. */
const answerWithinMs = 2000;

/**
 * On a standby: tells the primary that this member could take over. All standbys answer, so that a
 * refused switchover can name them.
 */
export async function answerHandover(
  context: AnswersDeps & { readonly stop: AbortSignal },
  entries: readonly ReadEntry[],
  isCandidate: () => boolean,
): Promise<void> {
  const { deps, config, stop } = context;
  const { clock, logger } = deps;
  const { standbyAnswers } = context.replication;
  const last = entries.findLast(({ header }) => header.kind === "handover");
  if (last === undefined || last.header.writer.member === config.member) return;
  if (!last.operations.some((operation) => operation.type === "handover" && operation.to !== ""))
    return;
  if (!isCandidate()) return;
  const { slot } = last.header;
  try {
    await withDeadline(
      { clock, ms: answerWithinMs, signal: stop, what: "the answer to a handover" },
      (signal) => standbyAnswers.answer(slot, config.member, signal),
    );
  } catch (error) {
    if (!stop.aborted)
      logger.warn({ err: error, slot }, `Can't answer the handover: ${messageOf(error)}`);
  }
}

/**
 * On the primary, while its master still runs. Returns the member that takes over. Throws
 * `SwitchoverRefused` with the names of the standbys that have answered.
 */
export async function waitForAnswer(
  context: AnswersDeps,
  to: string,
  slot: number,
  signal: AbortSignal,
): Promise<string> {
  const { deps, config } = context;
  const { clock } = deps;
  const { standbyAnswers } = context.replication;
  const ms = config.switchover.answerMs;
  const untilMs = clock.monotonicMs() + ms;
  const what = `the answer of ${to === ANY_STANDBY ? "a standby" : to}`;
  return await withDeadline({ clock, ms: 2 * ms, signal, what }, async (inner) => {
    await standbyAnswers.clearBefore(slot, inner);
    for (;;) {
      const present = await standbyAnswers.present(slot, inner);
      const target = present.find((member) => to === ANY_STANDBY || member === to);
      if (target !== undefined) return target;
      if (clock.monotonicMs() >= untilMs) throw noSuchStandby(to, present);
      await pause(clock, pollMs, inner);
      inner.throwIfAborted();
    }
  });
}

function noSuchStandby(to: string, present: readonly string[]): MetaMasterError {
  if (to === ANY_STANDBY) {
    return new MetaMasterError("SwitchoverRefused", "No standby answers that could take over.", {
      hint: "The master kept running. Start another member, and wait until its `metamaster status` says Standby and shows no error.",
    });
  }
  const known =
    present.length === 0 ? "no standby answers" : `these standbys do: ${present.join(", ")}`;
  return new MetaMasterError(
    "SwitchoverRefused",
    `${to} does not answer as a standby that could take over; ${known}.`,
    {
      hint: "The master kept running. Name a member whose `metamaster status` says Standby and shows no error, or no member to let the first standby take over.",
      details: { to, standbys: present.join(", ") },
    },
  );
}
