import type { Entry, UndoneTo } from "./entry.ts";

/** A restore in place that has taken effect. */
export interface Undo extends UndoneTo {
  /** The slot with the files that the undo has replaced. An undo to that slot reverts this one. */
  readonly replaced: number;
  /** The slot at which it took effect. */
  readonly at: number;
  readonly epoch: number;
  readonly wallTimeMs: number;
}

/** Returns the undo that this log entry completes, or undefined for any other entry. */
export function undoIn({ header, operations }: Entry): Undo | undefined {
  const last = operations.at(-1);
  if (last?.type !== "undo" || header.more) return undefined;
  const { slot, replaced, backup } = last;
  const { epoch, wallTimeMs } = header;
  return { slot, replaced, at: header.slot, epoch, wallTimeMs, ...(backup && { backup }) };
}

/**
 * Whether two undos go back to the same slot or backup. A slot of this log never equals a backup,
 * whatever its number.
 */
export function isSameTarget(one: UndoneTo, other: UndoneTo): boolean {
  return one.slot === other.slot && one.backup?.chain === other.backup?.chain;
}

/**
 * Describes the target of an undo for a message, like "slot 717" or "the backup before-upgrade".
 */
export function targetText({ slot, backup }: UndoneTo): string {
  if (backup === undefined) return `slot ${slot}`;
  const label = backup.name ?? `of ${new Date(backup.wallTimeMs).toISOString()}`;
  return `the backup ${label}`;
}
