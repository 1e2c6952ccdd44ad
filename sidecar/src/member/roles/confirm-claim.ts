import { Backoff } from "../../base/concurrency/backoff.ts";
import { pause } from "../../base/concurrency/scope.ts";
import { messageOf } from "../../base/errors.ts";
import { heartbeat } from "../election/leadership.ts";
import type { Position } from "../../log/format/entry.ts";
import type { LogReader, LogWriter } from "../../log/log-types.ts";
import { haltFor, haltReasonFor } from "../failures/halt-reasons.ts";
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

/** A member whose puts are always too slow to keep a lease must leave the log to the others. */
const heartbeatsMax = 3;

/**
 * Makes sure that a term can begin with the claim that `writer` has put after `end`. Undefined: it
 * can. Retries until `signal` aborts, and then throws its reason.
 *
 * A process that slept longer than the garbage collector's grace may claim a slot that was written
 * and deleted long ago. Then the log continues after the claim, which is void.
 */
export async function confirmClaim(
  context: ConfirmDeps,
  end: Position,
  writer: LogWriter,
  signal: AbortSignal,
): Promise<Next | undefined> {
  const { deps, config, replication } = context;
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
  for (;;) {
    signal.throwIfAborted();
    try {
      // In parallel: a standby needs a lease and one listing to claim, and must not be faster. The
      // slots behind a hole were read before the claim.
      const [reason] = await Promise.all([
        whyVoid(replication.reader, writer.position, signal),
        replication.findEnd(end, signal, false),
      ]);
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
      if (reason !== undefined)
        return { to: "Halted", halt: haltFor(error, reason, clock.wallMs()) };
      if (writer.fenced !== undefined) return lost("another claim followed at once", error);
      problems.set("Follow", error, "Can't confirm the claim, retrying");
      await pause(clock, backoff.nextMs(), signal);
    }
  }
}

async function whyVoid(
  reader: LogReader,
  last: Position,
  signal: AbortSignal,
): Promise<string | undefined> {
  if ((await reader.next(last, signal)) !== undefined) return "another claim followed at once";
  const gap = await reader.findGap(last.slot + 1, signal);
  return gap === undefined ? undefined : "the log continues after the claimed slot";
}

/**
 * On a slow store the claim and its checks use up the lease (docs/decisions/0053). No master runs
 * yet, so a gap does no harm: another member could only have taken the next slot with a claim, and
 * claims are never deleted.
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
