import { assert } from "../../base/assert.ts";
import { MetaMasterError } from "../../base/errors.ts";
import type { EntryHeader } from "../../log/format/entry.ts";
import type { Draft } from "../../log/log-types.ts";
import { decodePiece, mergePieces } from "./piece.ts";
import type { Tail } from "./tail.ts";

/**
 * Returns the primary and the successor if the entry lists their tails, and otherwise an empty
 * list. No member may claim while the log's last entry lists tails.
 */
export function tailOwners({ writer, successor }: EntryHeader): readonly string[] {
  return successor?.tails === undefined ? [] : [writer.member, successor.member];
}

/** Returns the member whose tail has this ID according to the entry, or undefined. */
export function ownerOf(id: string | undefined, header: EntryHeader): string | undefined {
  const { primary, successor } = header.successor?.tails ?? {};
  return tailOwners(header).find((_, index) => [primary, successor][index] === id);
}

/**
 * Checks that this volume has the tail that the entry lists for `member`, one of the `tailOwners`.
 * Throws `TailDamaged` (corrupt) otherwise.
 */
export async function checkTailId(tail: Tail, member: string, header: EntryHeader): Promise<void> {
  const { primary, successor } = header.successor?.tails ?? {};
  if ((await tail.id()) !== (header.writer.member === member ? primary : successor)) {
    throw new MetaMasterError(
      "TailDamaged",
      "This volume doesn't have the tail that the log lists for this member.",
    );
  }
}

/**
 * Reads from this member's tail the writes that have not reached the log, and returns them as one
 * entry to append. Returns undefined if the log lacks nothing. `header` must belong to the log's
 * last entry, and `member` must own one of its tails.
 *
 * Throws `TailDamaged` (corrupt) unless the tail is known to have every acknowledged piece. Call it
 * only when this member confirms no more pieces.
 */
export async function unloggedPieces(
  tail: Tail,
  member: string,
  header: EntryHeader,
): Promise<Draft | undefined> {
  const { successor } = header;
  if (successor?.tails === undefined) return undefined;

  const { connection, tails } = successor;
  await checkTailId(tail, member, header);
  const { last, pieces } = await tail.read(connection, tails.logged, Infinity);
  if (last < tails.synced) {
    throw new MetaMasterError(
      "TailDamaged",
      `The tail ends at piece ${last}, but it had synced piece ${tails.synced}. The volume may come from a snapshot.`,
    );
  }

  const missing = Math.max(0, last - tails.logged);
  assert(
    pieces.length === missing,
    `a tail returns ${pieces.length} of ${missing} unlogged pieces`,
  );
  if (pieces.length === 0) return undefined;
  return {
    ...mergePieces(pieces.map(({ bytes }) => decodePiece(bytes))),
    successor: { ...successor, tails: { ...tails, logged: last } },
  };
}
