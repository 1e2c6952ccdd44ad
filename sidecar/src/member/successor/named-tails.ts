import { MetaMasterError } from "../../base/errors.ts";
import type { EntryHeader } from "../../log/format/entry.ts";
import type { Draft } from "../../log/log-types.ts";
import { decodePiece, mergePieces } from "./piece.ts";
import type { Tail } from "./tail.ts";

/** The members whose tails this entry names. Until a release, no member may claim. */
export function tailOwners({ writer, successor }: EntryHeader): readonly string[] {
  return successor?.tails === undefined ? [] : [writer.member, successor.member];
}

/** Finds the member whose tail has this ID, among those that the entry names. */
export function ownerOf(id: string | undefined, header: EntryHeader): string | undefined {
  const { primary, successor } = header.successor?.tails ?? {};
  return tailOwners(header).find((_, index) => [primary, successor][index] === id);
}

/**
 * Checks that this volume has the tail that the log names for `member`, one of the `tailOwners`.
 * Throws `TailDamaged` (corrupt).
 */
export async function checkTailId(tail: Tail, member: string, header: EntryHeader): Promise<void> {
  const { primary, successor } = header.successor?.tails ?? {};
  if ((await tail.id()) !== (header.writer.member === member ? primary : successor))
    throw new MetaMasterError("TailDamaged", "The log names the tail of another volume.");
}

/**
 * Recovers from this member's tail the writes that have not reached the log. The entry with the
 * pieces that the log lacks, if `header` is of its last entry and names a tail of `member`.
 * Undefined: it lacks none. Throws `TailDamaged` (corrupt) unless the tail is known to have every
 * acknowledged piece. Call it only when this member confirms no more pieces.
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
  const { last, pieces } = await tail.read(connection, tails.logged);
  if (last < tails.synced) {
    throw new MetaMasterError(
      "TailDamaged",
      `The tail ends at piece ${last}, but it had synced piece ${tails.synced}. The volume may come from a snapshot.`,
    );
  }
  if (pieces.length === 0) return undefined;
  return {
    ...mergePieces(pieces.map(({ bytes }) => decodePiece(bytes))),
    successor: { ...successor, tails: { ...tails, logged: last } },
  };
}
