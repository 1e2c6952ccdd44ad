/**
 * Recognizes a snapshot that comes from a copy of the bucket, on which another cluster has run.
 *
 * Such a snapshot has this cluster's uid. If it lies beyond the end of this log, no entry in its
 * slot contradicts it, and the copy's entries that came with it even confirm it. But the other
 * cluster began with a claim of its own, and claims are never deleted. So one of the snapshot's
 * epochs begins with another entry in this log than the snapshot says, or ends with another
 * writer.
 */
import { eachParallel } from "../../base/concurrency/each-parallel.ts";
import { MetaMasterError } from "../../base/errors.ts";
import { snapshotKey, type ReadEntry } from "../../log/format/entry.ts";
import type { FileSet } from "../../log/format/file-set.ts";
import type { LogReader } from "../../log/log-types.ts";
import { isUnusableObject } from "../../log/strays.ts";

const PARALLEL_READS = 8;

/** An epoch according to a snapshot: its number, the slot of its claim, and its last slot. */
interface Epoch {
  readonly epoch: number;
  readonly first: number;
  readonly last: number;
}

/**
 * Returns a `ChainBroken` error if the log contradicts one of the snapshot's epochs, and otherwise
 * undefined. It reads about three entries for each epoch that is not trimmed.
 */
export async function findForeignEpoch(
  reader: LogReader,
  { claims, epoch, position, trimmedThrough }: FileSet,
  signal: AbortSignal,
): Promise<MetaMasterError | undefined> {
  const epochs = claims.map((first, index) => ({
    epoch: epoch - (claims.length - 1 - index),
    first,
    last: (claims[index + 1] ?? position.slot + 1) - 1,
  }));
  const untrimmed = epochs.filter(({ last }) => last > trimmedThrough);

  let slot = Infinity;
  await eachParallel(untrimmed, PARALLEL_READS, signal, async (each, inner) => {
    const isNewest = each.last === position.slot;
    if (await isContradicted(reader, each, isNewest, inner)) slot = Math.min(slot, each.first);
  });
  if (slot === Infinity) return undefined;

  const key = snapshotKey(position.slot);
  return new MetaMasterError(
    "ChainBroken",
    `${key} belongs to another log, for example of a test cluster on a copy of this bucket: the two logs differ in the epoch that begins in slot ${slot}.`,
    {
      hint: "Remove the objects that came from the copy. `metamaster verify` shows where this log ends.",
      details: { key, slot },
    },
  );
}

/**
 * Reads the first and the last entry of an epoch, and the next epoch's claim unless `isNewest`.
 * Returns whether they come from different logs. Missing and unreadable entries prove nothing. Nor
 * does a claim in the wrong place, because a standby may have put it into a slot that was lost.
 */
async function isContradicted(
  reader: LogReader,
  { epoch, first, last }: Epoch,
  isNewest: boolean,
  signal: AbortSignal,
): Promise<boolean> {
  const read = (slot: number): Promise<ReadEntry | undefined> => readIfUsable(reader, slot, signal);
  const found = await read(last);
  const end = found?.header.kind === "claim" ? undefined : found;
  if (end !== undefined && !isNewest) {
    const next = (await read(last + 1))?.header;
    if (next?.epoch === epoch + 1 && next.previous !== end.position.chain) return true;
  }

  const isOfEpoch = ({ header }: ReadEntry): boolean =>
    header.epoch === epoch && header.writer.nonce === (end?.header ?? header).writer.nonce;
  const claim = await read(first);
  if (claim === undefined || (claim.header.kind === "claim" && isOfEpoch(claim))) return false;
  if (claim.header.kind !== "claim") return true;

  const second = first < last ? await read(first + 1) : undefined;
  return second !== undefined && !isOfEpoch(second);
}

/** Reads the entry in a slot. Undefined if it is missing, damaged or can't be decrypted. */
async function readIfUsable(
  reader: LogReader,
  slot: number,
  signal: AbortSignal,
): Promise<ReadEntry | undefined> {
  try {
    return await reader.read(slot, signal);
  } catch (error) {
    if (isUnusableObject(error)) return undefined;
    throw error;
  }
}
