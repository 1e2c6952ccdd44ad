/**
 * Ends a cluster in its bucket, in two steps.
 *
 * 1. The field `ended` is added to `cluster.json`. Members read that object before and after each
 *    claim, so from now on no new primary starts its master.
 * 2. A _closing claim_ is put into the slot after the last entry. If it wins, no member has written
 *    since the data was prepared, and any old primary is fenced. The end is then final. If it
 *    loses, a member may be serving, so step 1 is taken back.
 */
import { MetaMasterError } from "../../../base/errors.ts";
import type { Logger } from "../../../base/logger.ts";
import { makeClaim } from "../../../log/claim.ts";
import { clusterEndedError, storeEnd } from "../../../log/cluster-identity.ts";
import type { EntryHeader } from "../../../log/format/entry.ts";
import { historyMismatch } from "../../../log/log-positions.ts";
import type { ClusterEnd } from "../../../log/log-types.ts";
import type { PutFailure } from "../../../log/slot-put.ts";
import type { History } from "../open-history.ts";
import type { System } from "../system.ts";
import { isClosingClaim, leaveNonce } from "./closing-claim.ts";

interface EndDeps {
  readonly history: History;
  readonly system: System;
  readonly logger: Logger;
}

/**
 * Ends the cluster after `slot`, with the newest data on `member`, and returns the record of that.
 * Throws like `closeLog`.
 */
export async function endCluster(
  deps: EndDeps,
  { member, slot }: Pick<ClusterEnd, "member" | "slot">,
  signal: AbortSignal,
): Promise<ClusterEnd> {
  const { cluster, reader, store } = deps.history;
  // `closeLog` would notice this too, but by then the mark may have halted a running member.
  const next = await reader.read(slot + 1, signal);
  if (next !== undefined) throw logContinuedError(next.header);

  const ended = { at: new Date(deps.system.clock.wallMs()).toISOString(), member, slot };
  await storeEnd(store.retrying, cluster, ended, signal);
  await closeLog(deps, ended, signal);
  return ended;
}

/**
 * Makes the end in `cluster.json` final, by writing the closing claim unless it exists.
 *
 * If a member has taken that slot, this removes the end from `cluster.json` and throws
 * `LeaveRefused`. If a `leave` on another member has taken it, this records that member in
 * `cluster.json` and throws `ClusterEnded`.
 */
export async function closeLog(
  deps: EndDeps,
  ended: ClusterEnd,
  signal: AbortSignal,
): Promise<void> {
  const { cluster, reader, store } = deps.history;
  const bucket = store.retrying;
  await putClosingClaim(deps, ended, signal);

  const next = await reader.read(ended.slot + 1, signal);
  if (next === undefined) throw historyMismatch(ended.slot + 1, "that slot has just vanished");

  if (isClosingClaim(cluster, next.header)) {
    const { member } = next.header.writer;
    if (member === ended.member) return;
    const endedByOther = { ...ended, member };
    await storeEnd(bucket, cluster, endedByOther, signal);
    throw clusterEndedError(cluster.name, endedByOther, bucket.url);
  }

  await storeEnd(bucket, cluster, undefined, signal);
  throw logContinuedError(next.header);
}

/** Puts the closing claim into the slot after `ended.slot`, unless that slot is taken. */
async function putClosingClaim(
  { history, system, logger }: EndDeps,
  ended: ClusterEnd,
  signal: AbortSignal,
): Promise<void> {
  const { cluster, reader, store } = history;
  const last = await reader.read(ended.slot, signal);
  if (last === undefined) throw historyMismatch(ended.slot, "the log ends before it");

  const onError = (failure: PutFailure | undefined): void => {
    if (failure === undefined) return;
    logger.warn({ err: failure.error }, `Can't close the log, retrying: ${failure.error.message}`);
  };
  const writer = { member: ended.member, nonce: leaveNonce(cluster, ended) };
  const claim = makeClaim(
    { cluster: cluster.uid, writer },
    { ...system, bucket: store.hedged, onError },
  );
  const { epoch, acceptedLoss } = last.header;
  await claim(last.position, epoch + 1, signal, { acceptedLoss });
}

/** Builds the error for an entry that a member has written while `leave` was at work. */
function logContinuedError({ writer, by, slot }: EntryHeader): MetaMasterError {
  const { member } = by ?? writer;
  return new MetaMasterError(
    "LeaveRefused",
    `This command has not ended the cluster, because ${member} has written slot ${slot} of the log in the meantime.`,
    {
      hint: `Don't start the master on this data directory. Stop all members, and run \`metamaster leave\` on ${member}. To keep the cluster instead, restart any member that has halted with ClusterEnded.`,
      details: { reason: "LogContinued", member, slot },
    },
  );
}
