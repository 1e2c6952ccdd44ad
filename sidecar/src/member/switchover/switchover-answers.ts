/**
 * Lets a primary find out, before it stops its master, whether a standby can take over.
 *
 * The primary asks by appending a `handover` entry to the log. Each standby that reads the entry
 * answers with an object in the bucket, which says yes or refuses with an error code. A standby may
 * withdraw its yes later, even after the release. Then the other members need not wait for its
 * claim.
 */
import { errorCodes } from "../../base/error-codes.ts";
import { codeOf, hasCode, messageOf, MetaMasterError } from "../../base/errors.ts";
import type { ReadEntry } from "../../log/format/entry.ts";
import type { Refusal } from "../../log/standby-answers.ts";
import type { DiskCheck } from "../failures/disk-check.ts";
import type { MemberConfig } from "../member-config.ts";
import type { MemberDeps, Replication } from "../member-deps.ts";
import { withDeadline } from "../../base/concurrency/deadline.ts";
import { pause } from "../../base/concurrency/scope.ts";
import { whyNotCandidate, type CandidateFacts } from "../rules/takeover.ts";
import { switchedOverBy } from "./switchover.ts";

/** The target of a `handover` entry that lets the first standby that answers take over. */
export const ANY_STANDBY = "*";
/**
 * The target of a `handover` entry or a release that is meant only for hot standbys. To all others,
 * including older versions, such a release looks like one that is reserved for another member.
 */
export const ANY_HOT_STANDBY = "*hot";

/** Returns whether the target of a handover leaves open which standby takes over. */
export function isAnyStandby(to: string): boolean {
  return to === ANY_STANDBY || to === ANY_HOT_STANDBY;
}

/** The parts of a member that it needs to write or read answers. */
export interface AnswersDeps {
  readonly config: MemberConfig;
  readonly deps: Pick<MemberDeps, "clock" | "logger">;
  readonly replication: Pick<Replication, "standbyAnswers">;
}

interface StandbyAnswersDeps extends AnswersDeps {
  readonly deps: Pick<MemberDeps, "clock" | "logger" | "hooks">;
  readonly stop: AbortSignal;
  readonly disk: Pick<DiskCheck, "doubt">;
}

interface Question {
  readonly to: string;
  /** The members that must not be chosen for `ANY_STANDBY`. */
  readonly except?: readonly string[] | undefined;
  /** The slot of the `handover` entry. */
  readonly slot: number;
  /** How long the answer may take. */
  readonly ms: number;
}

const pollMs = 100;
/**
 * The time limit for a standby's request. It is short because the standby doesn't follow the log in
 * the meantime, and a later answer would be useless.
 */
const answerWithinMs = 2000;
/**
 * How often a standby checks whether the target of a release has withdrawn. A target that can take
 * over has usually claimed before the first check, which then costs no request.
 */
const refusalPollMs = 500;

/**
 * Tells the primary whether this standby could take over. All standbys answer, not only the target,
 * so that the error for a refused switchover can list the alternatives.
 */
export class HandoverAnswers {
  readonly #context: StandbyAnswersDeps;
  readonly #facts: () => CandidateFacts;
  /** The slot of the `handover` entry in the current epoch to which this member has said yes. */
  #acceptedSlot: number | undefined;
  /** The target of the last announcement of a handover, and when it was read (monotonic). */
  #announced: { readonly to: string; readonly atMs: number } | undefined;
  /**
   * The time from the last announcement to its release, in which the primary stopped its master.
   * Undefined if the last release was not announced.
   */
  stopMs: number | undefined;
  /** The log's last entry is a release with which a primary has given way to hot standbys. */
  followsGivingWay = false;
  /** The log's last entry, if it is the release of a switchover to another member. */
  #reserved:
    | { readonly release: ReadEntry; readonly to: string; readonly untilMs: number; dueMs: number }
    | undefined;

  constructor(context: StandbyAnswersDeps, facts: () => CandidateFacts) {
    this.#context = context;
    this.#facts = facts;
  }

  /**
   * Records whether the newest log entry is a release to another member, for `takeRefusedRelease`.
   * After a claim, it forgets this member's earlier yes. Pass the entries in order. The last one
   * may be passed again.
   */
  observe(entry: ReadEntry): void {
    const { config, deps } = this.#context;
    if (entry.header.kind === "claim") this.#acceptedSlot = undefined;

    const { to = "", untilMs = 0 } =
      entry.operations.find((each) => each.type === "handover") ?? {};
    const nowMs = deps.clock.monotonicMs();
    if (entry.header.kind === "handover") this.#announced = { to, atMs: nowMs };
    if (entry.header.kind === "release") {
      // A release to another member doesn't belong to that announcement, which was refused.
      this.stopMs = this.#announced?.to === to ? nowMs - this.#announced.atMs : undefined;
      this.#announced = undefined;
    }
    this.followsGivingWay = entry.header.kind === "release" && to === ANY_HOT_STANDBY;

    const isToOther = to !== "" && to !== config.member && !isAnyStandby(to);
    const isReserved = isToOther && switchedOverBy(entry, to) !== undefined;
    // The old primary checks at once, because it must report to the caller of the switchover.
    const dueMs = nowMs + (entry.header.writer.member === config.member ? 0 : refusalPollMs);
    this.#reserved = isReserved
      ? { release: entry, to, untilMs: nowMs + untilMs, dueMs }
      : undefined;
  }

  /**
   * Answers the last `handover` entry among `entries` by writing a yes or a refusal to the bucket.
   * Does nothing if the entry is this member's own, has no target or is not meant for a cold
   * standby like this one, or if the election has an error.
   */
  async answer(entries: readonly ReadEntry[]): Promise<void> {
    const last = entries.findLast(({ header }) => header.kind === "handover");
    if (last === undefined || last.header.writer.member === this.#context.config.member) return;
    const to = last.operations.find((operation) => operation.type === "handover")?.to ?? "";
    if (to === "" || (to === ANY_HOT_STANDBY && this.#context.config.gate !== "RoleAware")) return;
    // This may be a copy of the cluster, whose members have the same names.
    if (this.#facts().electionError !== undefined) return;

    const { deps, stop } = this.#context;
    if (deps.hooks?.beforeAnswer !== undefined) await deps.hooks.beforeAnswer(stop);
    // A slow or nearly full disk is better than no primary, but not better than the present one.
    const doubt = isAnyStandby(to) ? this.#context.disk.doubt : undefined;
    await this.#send(last.header.slot, this.#whyNot ?? doubt);
  }

  /**
   * Writes a refusal to the bucket if this member has said yes to a handover, but can no longer
   * take over. This works without the disk, and without a new entry in the log.
   */
  async reconsider(): Promise<void> {
    if (this.#acceptedSlot === undefined) return;
    const why = this.#whyNot;
    if (why !== undefined) await this.#send(this.#acceptedSlot, why);
  }

  /**
   * Checks in the bucket whether the target of the release at the end of the log has withdrawn. If
   * so, it returns that release and the reason, but only once. Otherwise it returns undefined, also
   * if no check is due yet or the reservation has expired.
   */
  async takeRefusedRelease(): Promise<
    { readonly release: ReadEntry; readonly why: string } | undefined
  > {
    const { deps, replication } = this.#context;
    const reserved = this.#reserved;
    const nowMs = deps.clock.monotonicMs();
    if (reserved === undefined || nowMs < reserved.dueMs || nowMs >= reserved.untilMs) {
      return undefined;
    }

    const refusals = await this.#request("read the answers to the handover", (signal) =>
      replication.standbyAnswers.refusals("Newest", signal),
    );
    reserved.dueMs = deps.clock.monotonicMs() + refusalPollMs;
    const refusal = refusals?.find(({ member }) => member === reserved.to);
    if (refusal === undefined) return undefined;

    this.#reserved = undefined;
    return { release: reserved.release, why: refusalText(refusal) };
  }

  /**
   * Returns why this standby can't take over, or undefined if it can. The pause after a failed term
   * is ignored, because a switchover to this member means that a person wants it to try.
   */
  get #whyNot(): Error | undefined {
    return whyNotCandidate({ ...this.#facts(), pause: undefined });
  }

  /**
   * Writes the answer to the entry in `slot`: a refusal for `whyNot`, or else a yes, which it
   * remembers.
   */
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

  /**
   * Runs a request to the bucket with a short time limit. If it fails, this logs a warning and
   * returns undefined. Whoever depends on the answer then waits until their own time limit.
   */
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

/**
 * Returns a sentence that says why a member can't take over. It includes the meaning of the error
 * code, unless the code comes from a newer version and is unknown here.
 */
function refusalText({ member, code }: Refusal): string {
  const [, known] = Object.entries(errorCodes).find(([name]) => name === code) ?? [];
  const refused = `${member} can't take over (${code})`;
  return known === undefined ? `${refused}.` : `${refused}: ${known.meaning}`;
}

/**
 * Checks in the bucket that `target` has not withdrawn its yes to the entry in `slot`, and throws
 * `SwitchoverRefused` if it has. The primary calls this shortly before it stops its master.
 */
export async function confirmAnswer(
  { replication }: AnswersDeps,
  target: string,
  slot: number,
  signal: AbortSignal,
): Promise<void> {
  const refusals = await replication.standbyAnswers.refusals(slot, signal);
  const refusal = refusals.find(({ member }) => member === target);
  if (refusal === undefined) return;
  const hint = "The master kept running. Try again, or choose another member.";
  throw new MetaMasterError("SwitchoverRefused", refusalText(refusal), {
    hint,
    details: { refusals: refusal.code },
  });
}

/**
 * Deletes the answers to older handovers, polls the bucket until a wanted standby says yes, and
 * returns its name. After `ms` it throws `SwitchoverRefused`, which reports the answers so far. The
 * primary calls this while its master still runs.
 */
export async function waitForAnswer(
  context: AnswersDeps,
  { to, except = [], slot, ms }: Question,
  signal: AbortSignal,
): Promise<string> {
  const { clock } = context.deps;
  const { standbyAnswers } = context.replication;
  const untilMs = clock.monotonicMs() + ms;
  const what = isAnyStandby(to) ? "the answer of a standby" : `the answer of ${to}`;

  return await withDeadline({ clock, ms: 2 * ms, signal, what }, async (inner) => {
    await standbyAnswers.clearBefore(slot, inner);
    for (;;) {
      const present = await standbyAnswers.present(slot, inner);
      const target = present.find((member) =>
        isAnyStandby(to) ? !except.includes(member) : member === to,
      );
      if (target !== undefined) return target;
      if (clock.monotonicMs() >= untilMs) {
        throw noSuchStandby(to, present, await standbyAnswers.refusals(slot, inner));
      }
      await pause(clock, pollMs, inner);
      inner.throwIfAborted();
    }
  });
}

/** Returns whether a switchover has failed because a standby must first replace its pod. */
export function isRefusedForInputs(error: unknown): boolean {
  if (!hasCode(error, "SwitchoverRefused")) return false;
  return String(error.details?.["refusals"]).split(" ").includes("InputsOutdated");
}

/**
 * Builds the `SwitchoverRefused` error for a target that has refused or not answered. `present`
 * lists the standbys that have said yes.
 */
function noSuchStandby(
  to: string,
  present: readonly string[],
  refusals: readonly Refusal[],
): MetaMasterError {
  const relevant = refusals.filter(({ member }) => isAnyStandby(to) || member === to);
  const why = relevant.map((refusal) => ` ${refusalText(refusal)}`).join("");
  const codes = relevant.map(({ code }) => code).join(" ");

  if (!isAnyStandby(to) && why !== "") {
    const others =
      present.length === 0 ? "" : ` These standbys could take over: ${present.join(", ")}.`;
    return new MetaMasterError("SwitchoverRefused", `${why.trim()}${others}`, {
      hint: `The master kept running. Try again when \`metamaster status\` on ${to} exits with 0.`,
      details: { to, standbys: present.join(", "), refusals: codes },
    });
  }

  if (isAnyStandby(to)) {
    return new MetaMasterError(
      "SwitchoverRefused",
      `No standby answers that it can take over.${why}`,
      {
        hint: "The master kept running. Start another member if there is none, and wait until its `metamaster status` says Standby and exits with 0.",
        details: { refusals: codes },
      },
    );
  }

  const known =
    present.length === 0
      ? "No other standby has either"
      : `These standbys could take over: ${present.join(", ")}`;
  return new MetaMasterError(
    "SwitchoverRefused",
    `${to} has not answered that it can take over. ${known}.`,
    {
      hint: "The master kept running. Choose a member whose `metamaster status` says Standby and exits with 0, or leave out the target to let the first standby take over.",
      details: { to, standbys: present.join(", ") },
    },
  );
}
