/**
 * A restore to a time takes whole entries, and leaves out the first one whose last write is later.
 * That entry may also have earlier writes, so the result can fall short of the time. This file
 * finds out whether it does, so that each command can say so.
 */
import type { EntryHeader } from "../../log/format/entry.ts";
import { readUnlessDamaged } from "../../log/log-positions.ts";
import type { LogReader } from "../../log/log-types.ts";
import type { RestoreTarget } from "./restore-target.ts";

/**
 * How many entries without writes are skipped in the search for unprotected writes. A few can come
 * first, such as a heartbeat or the claim of a restarted primary.
 */
const SKIPPED_MAX = 8;

/** Says that a restore to a time may lack writes that were acknowledged before that time. */
export interface Shortfall {
  /**
   * The result has all durable writes up to this time, in ISO 8601. Undefined if the last restored
   * entry can't be read.
   */
  readonly completeUntil: string | undefined;
  /** The slot that adds the missing writes. Undefined if `accept-loss` has given them up. */
  readonly nextSlot: number | undefined;
}

/**
 * Reads the entries after `slot`, at which a restore to `target` has ended, and returns how the
 * result may fall short of the target's time. Returns undefined if it has every write that was
 * acknowledged before that time, or if the target is not a time.
 */
export async function findShortfall(
  reader: LogReader,
  target: RestoreTarget,
  slot: number,
  signal: AbortSignal,
): Promise<Shortfall | undefined> {
  if (target.kind !== "time") return undefined;
  const headerAt: HeaderAt = async (each) => {
    const entry = await readUnlessDamaged(reader, each, signal);
    return entry === "damaged" ? undefined : entry?.header;
  };

  const last = await headerAt(slot);
  const next = await headerAt(slot + 1);
  if (next === undefined) return undefined;

  const completeUntil = last && new Date(last.wallTimeMs).toISOString();
  if (next.acceptedLoss !== undefined) return { completeUntil, nextSlot: undefined };
  // A group takes effect with its last entry, which may also have later pieces.
  const endSlot = next.more ? await findNextWrites(headerAt, next.slot) : next.slot;
  if (endSlot !== undefined) {
    const end = next.more ? await headerAt(endSlot) : next;
    const before = next.more ? await headerAt(endSlot - 1) : last;
    if (end !== undefined && hasPieces(end, before)) return { completeUntil, nextSlot: endSlot };
  }

  // Any other entry is stored before a barrier for its writes succeeds. But with `Async`, the
  // master acknowledges writes without a barrier.
  if ((last ?? next).settings?.durability !== "Async") return undefined;
  const nextSlot = await findNextWrites(headerAt, next.slot);
  return nextSlot === undefined ? undefined : { completeUntil, nextSlot };
}

/** Returns the sentences that tell a person of a shortfall. */
export function shortfallText({ completeUntil, nextSlot }: Shortfall): string {
  const complete =
    completeUntil === undefined
      ? "This state may end before the requested time."
      : `This state is complete up to ${completeUntil}.`;
  return nextSlot === undefined
    ? `${complete} \`accept-loss\` has given up the writes that followed.`
    : `${complete} Slot ${nextSlot} is left out, because it may have writes from both before and after the requested time.`;
}

/** Reads the header of the entry in a slot. Undefined if the slot is empty or the entry damaged. */
type HeaderAt = (slot: number) => Promise<EntryHeader | undefined>;

/**
 * Returns whether the entry is made of pieces, which were acknowledged one by one. If the entry
 * before it is unknown, any entry with data and tails counts.
 */
function hasPieces({ kind, successor }: EntryHeader, before: EntryHeader | undefined): boolean {
  const logged = successor?.tails?.logged ?? 0;
  const hasData = kind === "wal" || kind === "checkpoint";
  return hasData && logged > (before?.successor?.tails?.logged ?? 0);
}

/**
 * Returns the first slot from `from` on at which writes take effect, which for a group is its last
 * slot. Returns undefined if none follows closely.
 */
async function findNextWrites(headerAt: HeaderAt, from: number): Promise<number | undefined> {
  let skipped = 0;
  for (let slot = from; skipped <= SKIPPED_MAX; slot++) {
    const header = await headerAt(slot);
    if (header === undefined) return undefined;
    const hasWrites = header.kind === "wal" || header.kind === "checkpoint";
    if (hasWrites && !header.more) return slot;
    skipped = hasWrites ? 0 : skipped + 1;
  }
  return undefined;
}
