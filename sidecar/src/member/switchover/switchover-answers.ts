import { errorCodes } from "../../base/error-codes.ts";
import { codeOf, messageOf, MetaMasterError } from "../../base/errors.ts";
import type { ReadEntry } from "../../log/format/entry.ts";
import type { Refusal } from "../../log/standby-answers.ts";
import type { DiskCheck } from "../failures/disk-check.ts";
import type { MemberConfig } from "../member-config.ts";
import type { MemberDeps, Replication } from "../member-deps.ts";
import { withDeadline } from "../../base/concurrency/deadline.ts";
import { pause } from "../../base/concurrency/scope.ts";
import { whyNotCandidate, type CandidateFacts } from "../rules/takeover.ts";
import { switchedOverBy } from "./switchover.ts";

/** In a `handover` entry: the first standby that answers takes over. */
export const ANY_STANDBY = "*";

export interface AnswersDeps {
  readonly config: MemberConfig;
  readonly deps: Pick<MemberDeps, "clock" | "logger">;
  readonly replication: Pick<Replication, "standbyAnswers">;
}

interface StandbyAnswersDeps extends AnswersDeps {
  readonly stop: AbortSignal;
  readonly disk: Pick<DiskCheck, "doubt">;
}

interface Question {
  readonly to: string;
  /** With `ANY_STANDBY`: these may not take over. */
  readonly except?: readonly string[] | undefined;
  /** Of the handover entry. */
  readonly slot: number;
  /** How long the answer may take. */
  readonly ms: number;
}

const pollMs = 100;
/** Following the log waits for the answer, and a later one would be useless. */
const answerWithinMs = 2000;
/** A target that can take over has usually claimed by then, so this costs no request. */
const refusalPollMs = 500;

/**
 * On a standby: tells the primary whether this member could take over. All standbys answer, so that
 * a refused switchover can name them.
 */
export class HandoverAnswers {
  readonly #context: StandbyAnswersDeps;
  readonly #facts: () => CandidateFacts;
  /** The handover in the running epoch to which this member has said yes. */
  #acceptedSlot: number | undefined;
  /** The log's last entry, if it is the release of a switchover to another member. */
  #reserved:
    | { readonly release: ReadEntry; readonly to: string; readonly untilMs: number; dueMs: number }
    | undefined;

  constructor(context: StandbyAnswersDeps, facts: () => CandidateFacts) {
    this.#context = context;
    this.#facts = facts;
  }

  /** Entries come in order; the last one may come again. */
  observe(entry: ReadEntry): void {
    const { config, deps } = this.#context;
    if (entry.header.kind === "claim") this.#acceptedSlot = undefined;
    const { to = "", untilMs = 0 } =
      entry.operations.find((each) => each.type === "handover") ?? {};
    const nowMs = deps.clock.monotonicMs();
    const isReserved = to !== "" && to !== config.member && switchedOverBy(entry, to) !== undefined;
    // The old primary asks first, because it tells the caller of the switchover.
    const dueMs = nowMs + (entry.header.writer.member === config.member ? 0 : refusalPollMs);
    this.#reserved = isReserved
      ? { release: entry, to, untilMs: nowMs + untilMs, dueMs }
      : undefined;
  }

  async answer(entries: readonly ReadEntry[]): Promise<void> {
    const last = entries.findLast(({ header }) => header.kind === "handover");
    if (last === undefined || last.header.writer.member === this.#context.config.member) return;
    const to = last.operations.find((operation) => operation.type === "handover")?.to ?? "";
    if (to === "") return;
    // This may be a copy of the cluster, whose members have the same names.
    if (this.#facts().electionError !== undefined) return;
    // A slow or nearly full disk is better than no primary, but not better than the present one.
    const doubt = to === ANY_STANDBY ? this.#context.disk.doubt : undefined;
    await this.#send(last.header.slot, this.#whyNot ?? doubt);
  }

  /** Withdraws a yes that no longer holds. It needs no disk and no entry of the log. */
  async reconsider(): Promise<void> {
    if (this.#acceptedSlot === undefined) return;
    const why = this.#whyNot;
    if (why !== undefined) await this.#send(this.#acceptedSlot, why);
  }

  /** The log's last entry, if its target has withdrawn. Returns it only once. */
  async refusedRelease(): Promise<
    { readonly release: ReadEntry; readonly why: string } | undefined
  > {
    const { deps, replication } = this.#context;
    const [reserved, nowMs] = [this.#reserved, deps.clock.monotonicMs()];
    if (reserved === undefined || nowMs < reserved.dueMs || nowMs >= reserved.untilMs)
      return undefined;
    const refusals = await this.#request("read the answers to the handover", (signal) =>
      replication.standbyAnswers.refusals("Newest", signal),
    );
    reserved.dueMs = deps.clock.monotonicMs() + refusalPollMs;
    const refusal = refusals?.find(({ member }) => member === reserved.to);
    if (refusal === undefined) return undefined;
    this.#reserved = undefined;
    return { release: reserved.release, why: refusalText(refusal) };
  }

  /** A switchover that names this member ends its pause, because a person wants it to try. */
  get #whyNot(): Error | undefined {
    return whyNotCandidate({ ...this.#facts(), pause: undefined });
  }

  async #send(slot: number, whyNot: Error | undefined): Promise<void> {
    const { standbyAnswers } = this.#context.replication;
    const { member } = this.#context.config;
    this.#acceptedSlot = whyNot === undefined ? slot : undefined;
    await this.#request("answer the handover", (signal) =>
      whyNot === undefined
        ? standbyAnswers.answer(slot, member, signal)
        : standbyAnswers.refuse(slot, { member, code: codeOf(whyNot) }, signal),
    );
  }

  /** Undefined: it has failed. The other side then waits until its time limit. */
  async #request<T>(
    what: string,
    work: (signal: AbortSignal) => Promise<T>,
  ): Promise<T | undefined> {
    const { deps, stop } = this.#context;
    try {
      const limit = { clock: deps.clock, ms: answerWithinMs, signal: stop, what: "the request" };
      return await withDeadline(limit, work);
    } catch (error) {
      if (!stop.aborted) deps.logger.warn({ err: error }, `Can't ${what}: ${messageOf(error)}`);
      return undefined;
    }
  }
}

/** A member of a later version may know more codes. */
function refusalText({ member, code }: Refusal): string {
  const [, known] = Object.entries(errorCodes).find(([name]) => name === code) ?? [];
  return `${member} can't take over (${code})${known === undefined ? "." : `: ${known.meaning}`}`;
}

/** On the primary, just before it stops its master. Throws `SwitchoverRefused`. */
export async function confirmAnswer(
  { replication }: AnswersDeps,
  target: string,
  slot: number,
  signal: AbortSignal,
): Promise<void> {
  const refusals = await replication.standbyAnswers.refusals(slot, signal);
  const refusal = refusals.find(({ member }) => member === target);
  if (refusal === undefined) return;
  const hint = "The master kept running. Try again, or name another member.";
  throw new MetaMasterError("SwitchoverRefused", refusalText(refusal), { hint });
}

/**
 * On the primary, while its master still runs. Returns the member that takes over. Throws
 * `SwitchoverRefused` with the names of the standbys that have answered.
 */
export async function waitForAnswer(
  context: AnswersDeps,
  { to, except = [], slot, ms }: Question,
  signal: AbortSignal,
): Promise<string> {
  const { clock } = context.deps;
  const { standbyAnswers } = context.replication;
  const untilMs = clock.monotonicMs() + ms;
  const what = `the answer of ${to === ANY_STANDBY ? "a standby" : to}`;
  return await withDeadline({ clock, ms: 2 * ms, signal, what }, async (inner) => {
    await standbyAnswers.clearBefore(slot, inner);
    for (;;) {
      const present = await standbyAnswers.present(slot, inner);
      const target = present.find((member) =>
        to === ANY_STANDBY ? !except.includes(member) : member === to,
      );
      if (target !== undefined) return target;
      if (clock.monotonicMs() >= untilMs)
        throw noSuchStandby(to, present, await standbyAnswers.refusals(slot, inner));
      await pause(clock, pollMs, inner);
      inner.throwIfAborted();
    }
  });
}

function noSuchStandby(
  to: string,
  present: readonly string[],
  refusals: readonly Refusal[],
): MetaMasterError {
  const why = refusals
    .filter(({ member }) => to === ANY_STANDBY || member === to)
    .map((refusal) => ` ${refusalText(refusal)}`)
    .join("");
  if (to !== ANY_STANDBY && why !== "") {
    const others = present.length === 0 ? "" : ` These standbys would do: ${present.join(", ")}.`;
    return new MetaMasterError("SwitchoverRefused", `${why.trim()}${others}`, {
      hint: `The master kept running. Try again when \`metamaster status\` on ${to} exits with 0.`,
      details: { to, standbys: present.join(", ") },
    });
  }
  if (to === ANY_STANDBY) {
    return new MetaMasterError(
      "SwitchoverRefused",
      `No standby answers that could take over.${why}`,
      {
        hint: "The master kept running. Start another member if there is none, and wait until its `metamaster status` says Standby and exits with 0.",
      },
    );
  }
  const known =
    present.length === 0 ? "no standby answers" : `these standbys do: ${present.join(", ")}`;
  return new MetaMasterError(
    "SwitchoverRefused",
    `${to} does not answer as a standby that could take over; ${known}.`,
    {
      hint: "The master kept running. Name a member whose `metamaster status` says Standby and exits with 0, or no member to let the first standby take over.",
      details: { to, standbys: present.join(", ") },
    },
  );
}
