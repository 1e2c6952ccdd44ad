/**
 * The closing claim is the last entry of an ended cluster's log. It is an ordinary claim, so that
 * every release can read it and is fenced by it. Only its nonce tells it apart.
 */
import { sha256Hex } from "../../../base/sha256.ts";
import { clusterEndedError } from "../../../log/cluster-identity.ts";
import type { EntryHeader, ReadEntry } from "../../../log/format/entry.ts";
import type { ClusterEnd, ClusterIdentity, LogReader } from "../../../log/log-types.ts";

/**
 * Returns the nonce with which `member` leaves the cluster after `slot`. It is derived instead of
 * random, so that a later run recognizes the closing claim and the local state of an earlier one.
 */
export function leaveNonce(
  { uid }: ClusterIdentity,
  { member, slot }: Pick<ClusterEnd, "member" | "slot">,
): string {
  return sha256Hex(Buffer.from(`leave ${uid} ${member} ${slot}`)).slice(0, 32);
}

/** Returns whether `metamaster leave` has written this entry to close the log. */
export function isClosingClaim(cluster: ClusterIdentity, header: EntryHeader): boolean {
  const { kind, writer, slot } = header;
  if (kind !== "claim") return false;
  return writer.nonce === leaveNonce(cluster, { member: writer.member, slot: slot - 1 });
}

/**
 * Returns a reader for a member, which throws `ClusterEnded` (invalid) instead of returning the
 * closing claim. So a running member halts as soon as it gets there, without an extra request.
 */
export function haltingAtClosingClaim(reader: LogReader, url: string): LogReader {
  const { cluster } = reader;
  const check = (entry: ReadEntry | undefined): ReadEntry | undefined => {
    if (entry === undefined || !isClosingClaim(cluster, entry.header)) return entry;
    const { wallTimeMs, writer, slot } = entry.header;
    const ended = { at: new Date(wallTimeMs).toISOString(), member: writer.member, slot: slot - 1 };
    throw clusterEndedError(cluster.name, ended, url);
  };
  return {
    cluster,
    next: (position, signal) => reader.next(position, signal).then(check),
    read: (slot, signal) => reader.read(slot, signal).then(check),
    findGap: (slot, signal, isWriter) => reader.findGap(slot, signal, isWriter),
  };
}
