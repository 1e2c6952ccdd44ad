import { MetaMasterError, isKind } from "../base/errors.ts";
import type { Position, ReadEntry } from "./format/entry.ts";
import type { LogReader, SnapshotReader } from "./log-types.ts";

/** `in`: the log contains the position. `trimmed`: a snapshot covers it. */
export type PositionFound = "in" | "trimmed";

/** True if the log has, or had, any entry. */
export async function hasEntries(reader: LogReader, signal: AbortSignal): Promise<boolean> {
  if ((await readUnlessDamaged(reader, 0, signal)) !== undefined) return true;
  return (await reader.findGap(0, signal)) !== undefined;
}

/**
 * Finds a position that this disk was at. Throws `HistoryMismatch` (corrupt) if the bucket holds
 * another log: it was emptied, rolled back or replaced. Then the disk must stay as it is, because
 * it may have the only copy of what is missing.
 */
export async function findPosition(
  reader: LogReader,
  position: Position,
  signal: AbortSignal,
): Promise<PositionFound> {
  const found = await comparePosition(reader, position, signal);
  if (found !== "lost") return found;
  throw historyMismatch(position.slot, "the log ends before it, or the slot holds another entry");
}

/**
 * Checks whether the log still has a position, like `findPosition` but without its error. `lost`:
 * the slot is empty or holds another entry.
 */
export async function comparePosition(
  reader: LogReader,
  { slot, chain }: Position,
  signal: AbortSignal,
): Promise<PositionFound | "lost"> {
  if (slot < 0) return "in";
  const entry = await readUnlessDamaged(reader, slot, signal);
  // This disk needs only the entries after it, and the next one names its digest.
  if (entry === "damaged") return "in";
  if (entry !== undefined) return entry.position.chain === chain ? "in" : "lost";
  return (await reader.findGap(slot, signal)) ?? "lost";
}

/**
 * Reads a slot, and returns `damaged` instead of throwing if the entry is corrupt. Use it for an
 * entry whose operations are not needed.
 */
export async function readUnlessDamaged(
  reader: Pick<LogReader, "read">,
  slot: number,
  signal: AbortSignal,
): Promise<ReadEntry | "damaged" | undefined> {
  try {
    return await reader.read(slot, signal);
  } catch (error) {
    if (isKind(error, "corrupt")) return "damaged";
    throw error;
  }
}

/** When the slot was written, in ms since 1970. The entry at a snapshot's slot may be trimmed. */
export async function wallTimeOf(
  reader: LogReader,
  snapshots: SnapshotReader,
  slot: number,
  signal: AbortSignal,
): Promise<number | undefined> {
  const entry = await readUnlessDamaged(reader, slot, signal);
  const found = typeof entry === "object" ? entry.header : await snapshots.read(slot, signal);
  return found?.wallTimeMs;
}

/** Builds the error for a disk whose data comes from a log that the bucket no longer holds. */
export function historyMismatch(slot: number, why: string): MetaMasterError {
  return new MetaMasterError(
    "HistoryMismatch",
    `This disk is at slot ${slot} of a log that the bucket no longer holds: ${why}.`,
    { details: { slot } },
  );
}

/** Where another member took over from this one. */
export interface Fork {
  /** The member that took over. */
  readonly by: string;
  /** The last common position. */
  readonly at: Position;
}

/**
 * Finds where the log has left this disk's history: the first claim of another member after this
 * member's own, if any. An image lists all claims, and they are never deleted. If the bucket has
 * lost one, the next entry names its writer. Without that entry it counts as another member's, so
 * that this disk's own data goes to quarantine.
 */
export async function findFork(
  reader: LogReader,
  claims: readonly number[],
  own: { readonly claim: Position; readonly runs: readonly string[] },
  signal: AbortSignal,
): Promise<Fork | undefined> {
  const read = async (slot: number): Promise<ReadEntry | undefined> => {
    const entry = await readUnlessDamaged(reader, slot, signal);
    return entry === "damaged" ? undefined : entry;
  };
  for (const slot of claims) {
    if (slot <= own.claim.slot) continue;
    const claim = await read(slot);
    const entry = claim ?? (await read(slot + 1));
    if (entry !== undefined && own.runs.includes(entry.header.writer.nonce)) continue;
    const chain = claim?.header.previous ?? "";
    return { by: entry?.header.writer.member ?? "unknown", at: { slot: slot - 1, chain } };
  }
  return undefined;
}

/** The members that wrote these claims, without duplicates. */
export async function membersThatClaimed(
  reader: LogReader,
  claims: readonly number[],
  signal: AbortSignal,
): Promise<string[]> {
  const members = new Set<string>();
  for (const slot of claims) {
    const entry = await reader.read(slot, signal);
    if (entry === undefined) throw historyMismatch(slot, "the claim in that slot is missing");
    members.add(entry.header.writer.member);
  }
  return [...members];
}
