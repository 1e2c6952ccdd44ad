import { Backoff } from "../../base/concurrency/backoff.ts";
import { pause } from "../../base/concurrency/scope.ts";
import { messageOf } from "../../base/errors.ts";
import { heartbeat } from "../election/leadership.ts";
import type { Position } from "../../log/format/entry.ts";
import type { LogWriter } from "../../log/log-types.ts";
import { haltFor, haltReasonFor } from "../rules/halt-reasons.ts";
import type { MemberConfig } from "../member-config.ts";
import type { MemberDeps, Replication } from "../member-deps.ts";
import { whileWriting } from "../status/watch-writer.ts";
import type { Next } from "./next-role.ts";

interface ConfirmDeps {
  readonly config: MemberConfig;
  readonly deps: Pick<MemberDeps, "clock" | "random" | "logger" | "problems" | "election">;
  readonly replication: Pick<Replication, "reader" | "findEnd">;
  readonly stop: AbortSignal;
}

/** A claim that `writer` has just written after `end`. `check` is a `checkClaim` that has begun. */
interface Claimed {
  readonly end: Position;
  readonly writer: LogWriter;
  readonly check: Promise<string | undefined> | undefined;
}

/** Heartbeats are limited, so that a member whose PUTs are always too slow lets others claim. */
const heartbeatsMax = 3;

/**
 * Checks that a claim is valid, and appends heartbeats if the claim has used up too much of the
 * lease (rule 4 in docs/protocol.md). Returns undefined if the term can begin, and otherwise the
 * next state, Syncing or Halted. Retries until `signal` aborts, and then throws its reason.
 *
 * A process that slept longer than the garbage collector's grace period may claim a slot that was
 * written and deleted long ago. Then the log continues after the claim, which is void.
 */
export async function confirmClaim(
  context: ConfirmDeps,
  { end, writer, check }: Claimed,
  signal: AbortSignal,
): Promise<Next | undefined> {
  const { deps, config } = context;
  const { logger, clock, election, problems } = deps;
  const backoff = new Backoff(config.retry, deps.random);
  const { slot } = writer.position;
  const lost = (reason: string, cause?: unknown): Next => {
    logger.error(
      { epoch: writer.epoch, slot },
      `The claim of epoch ${writer.epoch} is void: ${reason}`,
    );
    return { to: "Syncing", reason, cause, kind: cause === undefined ? "ClaimVoid" : undefined };
  };

  election.wantToLead(clock.monotonicMs());
  for (let begun = check; ; begun = undefined) {
    signal.throwIfAborted();
    try {
      const reason = await (begun ?? checkClaim(context, end, writer.position, signal));
      if (reason !== undefined) return lost(reason);

      problems.clear("Follow");
      await renewIfLate(context, writer, signal);
      return undefined;
    } catch (error) {
      signal.throwIfAborted();
      const reason = haltReasonFor(error);
      if (reason === "LogGap" || reason === "CorruptHistory") return lost(messageOf(error), error);
      // Objects of another cluster, or a cluster that is being deleted: retrying would never
      // succeed.
      if (reason !== undefined) {
        return { to: "Halted", halt: haltFor(error, reason, clock.wallMs()) };
      }
      if (writer.fenced !== undefined) return lost("another claim followed at once", error);

      problems.set("Follow", error, "Can't confirm the claim, retrying");
      await pause(clock, backoff.nextMs(), signal);
    }
  }
}

/**
 * Looks in the bucket for entries after `last`, this member's newest entry, and checks that the log
 * still has `end`, the entry before its claim. Returns why the claim is void, or undefined if it
 * isn't. The slots after a possible gap were already read before the claim.
 */
export async function checkClaim(
  { replication }: Pick<ConfirmDeps, "replication">,
  end: Position,
  last: Position,
  signal: AbortSignal,
): Promise<string | undefined> {
  // The checks run in parallel, because clients wait for them, and because they must finish before
  // a standby can claim, which takes a lease and one listing.
  const [next, gap] = await Promise.all([
    replication.reader.next(last, signal),
    replication.reader.findGap(last.slot + 1, signal),
    replication.findEnd(end, signal, false),
  ]);
  if (next !== undefined) return "another claim followed at once";
  return gap === undefined ? undefined : "the log continues after the claimed slot";
}

/**
 * Appends up to three heartbeats, until enough of the lease is left to start the master or the
 * member is told to stop. It also resolves if three were not enough. On a slow bucket, the claim
 * and its checks can use up the lease.
 *
 * It does no harm if the lease has lapsed in between. No master runs yet, and another member could
 * only have taken the next slot with a claim. Claims are never deleted, so the heartbeat would
 * fail.
 */
async function renewIfLate(
  { deps: { election, clock, logger, problems }, stop }: ConfirmDeps,
  writer: LogWriter,
  signal: AbortSignal,
): Promise<void> {
  // After a stop, the time that is left belongs to the release.
  for (let sent = 0; sent < heartbeatsMax && !stop.aborted; sent++) {
    const nowMs = clock.monotonicMs();
    election.wantToLead(nowMs);
    if (election.hasTimeToLead(writer.lastSentMs, nowMs)) return;

    const ageMs = Math.round(nowMs - writer.lastSentMs);
    logger.warn(
      { epoch: writer.epoch, ageMs },
      `The last entry of epoch ${writer.epoch} was sent ${ageMs} ms ago, renewing before the master starts`,
    );
    await whileWriting(problems, writer, () => writer.append(heartbeat, signal));
  }
}
