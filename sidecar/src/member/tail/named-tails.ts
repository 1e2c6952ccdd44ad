import { assert } from "../../base/assert.ts";
import { MetaMasterError } from "../../base/errors.ts";
import { ENTRY_BODY_BYTES_MAX, type EntryHeader } from "../../log/format/entry.ts";
import type { Draft } from "../../log/log-types.ts";
import { decodePiece, mergePieces, piecesOfNextEntry } from "./piece.ts";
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
 * Reads from this member's tail the writes that have not reached the log, and yields them as
 * entries to append, each with a body of about `bodyBytes()` at most. Yields nothing if the log
 * lacks nothing. `header` must belong to the log's last entry, and `member` must own one of its
 * tails.
 *
 * Throws `TailDamaged` (corrupt) unless the tail is known to have every acknowledged piece. Damage
 * may show only after the first entries. Call it only when this member confirms no more pieces.
 */
export async function* unloggedEntries(
  tail: Tail,
  member: string,
  header: EntryHeader,
  bodyBytes: () => number = () => ENTRY_BODY_BYTES_MAX,
): AsyncGenerator<Draft, undefined> {
  const { successor } = header;
  if (successor?.tails === undefined) return;

  const { connection, tails } = successor;
  await checkTailId(tail, member, header);
  let { logged } = tails;
  for (;;) {
    const { last, pieces } = await tail.read(connection, logged, bodyBytes());
    checkComplete(last, tails.synced);
    assert(
      pieces.every(({ number }, index) => number === logged + 1 + index && number <= last) &&
        (pieces.length > 0 || last <= logged),
      `a tail that ends at piece ${last} returns wrong unlogged pieces after ${logged}`,
    );
    if (pieces.length === 0) return;

    for (let rest = pieces.map(({ bytes }) => decodePiece(bytes)); rest.length > 0;) {
      const taken = piecesOfNextEntry(rest, bodyBytes());
      rest = rest.slice(taken.length);
      logged += taken.length;
      const draft = mergePieces(taken);
      if (draft.kind === "heartbeat") continue;
      yield { ...draft, successor: { ...successor, tails: { ...tails, logged } } };
    }
  }
}

/** The last piece of a tail. */
export interface LastPiece {
  readonly number: number;
  /** How long after the log's last entry the primary made it. It is 0 if the log has the piece. */
  readonly aheadMs: number;
}

/**
 * Returns the last piece in this member's tail, which the entry must list. Throws `TailDamaged`
 * (corrupt) if the tail is known to lack an acknowledged piece.
 */
export async function readLastPiece(
  tail: Tail,
  member: string,
  header: EntryHeader,
): Promise<LastPiece> {
  const { connection = "", tails } = header.successor ?? {};
  const { logged = 0, synced = 0 } = tails ?? {};
  await checkTailId(tail, member, header);
  const { last } = await tail.read(connection, logged, ENTRY_BODY_BYTES_MAX);
  checkComplete(last, synced);

  const [piece] = last > logged ? (await tail.read(connection, last - 1, 0)).pieces : [];
  const madeMs = piece && decodePiece(piece.bytes).wallTimeMs;
  return { number: last, aheadMs: (madeMs ?? header.wallTimeMs) - header.wallTimeMs };
}

/** Throws `TailDamaged` if a tail that ends at piece `last` is known to have synced a later one. */
function checkComplete(last: number, synced: number): void {
  if (last >= synced) return;
  throw new MetaMasterError(
    "TailDamaged",
    `The tail ends at piece ${last}, but it had synced piece ${synced}. The volume may come from a snapshot.`,
  );
}
