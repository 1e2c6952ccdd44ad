/**
 * The content of a piece: a small `wal` entry that goes to the tails before it reaches the log.
 * This file measures, encodes and merges pieces, and piece-queue.ts sends them.
 */
import { MetaMasterError } from "../../base/errors.ts";
import {
  MIB,
  joinSequenceRanges,
  type Operation,
  type SequenceRange,
} from "../../log/format/entry.ts";
import { parseSequences } from "../../log/format/entry-header.ts";
import { parseJson } from "../../log/format/file-set-json.ts";
import { objectsIn } from "../../log/format/mutable-file-set.ts";
import { decodeOperations, encodeOperations } from "../../log/format/operation-codec.ts";
import type { Draft } from "../../log/log-types.ts";
import { PIECE_OVERHEAD_BYTES } from "./tail.ts";

/** The largest piece. Pings wait behind a piece, and for more data a PUT request is no slower. */
const PIECE_COST_MAX = MIB;
/**
 * How many databases the pieces outside the log may touch. Even with the longest names, that many
 * sequence ranges fit into the header of one entry.
 */
export const PIECE_DATABASES_MAX = 128;
const CLOSING_BRACKET = 0x5d;
const TAB = 0x09;

/**
 * The file operations of a piece, the RocksDB sequence numbers that they cover, and the time at
 * which the primary made the piece. A piece of version 0.4.0 or earlier has no time.
 */
export type PieceContent = Pick<Draft, "operations" | "sequences" | "wallTimeMs">;

/**
 * Returns an upper bound for the bytes that the draft takes in a tail or an entry. Returns
 * undefined if it can't be a piece: it is empty or too large, depends on other entries or objects,
 * or does more than change the content of files.
 */
export function pieceCost({ kind, more, operations, sequences }: Draft): number | undefined {
  if (kind !== "wal" || more || operations.length === 0) return undefined;
  let cost = PIECE_OVERHEAD_BYTES;
  for (const { database } of sequences) cost += PIECE_OVERHEAD_BYTES + 6 * database.length;
  for (const operation of operations) cost += operationCost(operation);
  return cost <= PIECE_COST_MAX ? cost : undefined;
}

/**
 * Returns an upper bound for the encoded bytes of an operation, or Infinity if a piece can't
 * contain it. The overhead in that bound also keeps an entry below its limit of operations, chunks
 * and patches.
 */
function operationCost(operation: Operation): number {
  if (operation.type !== "append" && operation.type !== "write" && operation.type !== "patch") {
    return Infinity;
  }
  const own = PIECE_OVERHEAD_BYTES + 3 * operation.file.length;
  if (operation.type !== "patch") return own + operation.bytes.length;
  if (objectsIn(operation).length > 0) return Infinity;
  return operation.changes
    .flatMap(({ patches }) => [0, ...patches.map(({ bytes }) => bytes.length)])
    .reduce((sum, bytes) => sum + PIECE_OVERHEAD_BYTES + bytes, own);
}

/**
 * Encodes a piece as the length of a text (u32), that text, and the operations as in an entry. The
 * text has the JSON of the sequence ranges, and then the time.
 */
export function encodePiece({ operations, sequences, wallTimeMs }: PieceContent): Uint8Array {
  // The four zeros reserve the space for the length.
  const ranges = Buffer.from(`0000${JSON.stringify(sequences)}${encodeTime(wallTimeMs)}`);
  ranges.writeUInt32LE(ranges.length - 4);
  return Buffer.concat([ranges, ...encodeOperations(operations)]);
}

/**
 * Decodes and validates a piece. The operations share their memory with `bytes`. Throws
 * `TailDamaged` (corrupt).
 */
export function decodePiece(bytes: Uint8Array): PieceContent {
  if (bytes.length < 4) throw invalid("it is too short");
  const end = 4 + Buffer.from(bytes.buffer, bytes.byteOffset, 4).readUInt32LE();
  const text = bytes.subarray(4, end);
  return {
    sequences: parseSequences(parseJson(text, "its start", invalid), invalid),
    operations: decodeOperations("wal", bytes.subarray(end), invalid),
    wallTimeMs: decodeTime(text),
  };
}

/**
 * Encodes a piece's time in binary digits, with a space for 0 and a tab for 1.
 *
 * Whitespace after the JSON is the only addition that version 0.4.0 accepts in a piece. With a
 * field instead, a successor of that version would confirm pieces that it can't read when it must
 * take over, and a member that is downgraded couldn't read its own tail.
 */
function encodeTime(wallTimeMs: number | undefined): string {
  return wallTimeMs?.toString(2).replaceAll("0", " ").replaceAll("1", "\t") ?? "";
}

/** Decodes the time that follows the JSON in `text`. Returns undefined if there is none. */
function decodeTime(text: Uint8Array): number | undefined {
  const digits = text.subarray(text.lastIndexOf(CLOSING_BRACKET) + 1);
  if (digits.length === 0) return undefined;
  const wallTimeMs = digits.reduce((sum, digit) => 2 * sum + Number(digit === TAB), 0);
  if (!Number.isSafeInteger(wallTimeMs)) throw invalid("its time is out of range");
  return wallTimeMs;
}

/** Builds the `TailDamaged` error for a piece that can't be decoded. */
function invalid(reason: string): MetaMasterError {
  return new MetaMasterError("TailDamaged", `A piece is not valid: ${reason}.`);
}

type Append = Extract<Operation, { type: "append" }>;

/**
 * Returns one `wal` entry with the effect of consecutive pieces, and the time of the last one.
 * Consecutive appends to a file become one append.
 */
export function mergePieces(pieces: readonly PieceContent[]): Draft {
  const runs: [Operation, ...Append[]][] = [];
  for (const operation of pieces.flatMap(({ operations }) => operations)) {
    const run = runs.at(-1);
    if (run !== undefined && operation.type === "append" && continues(run[0], operation)) {
      run.push(operation);
    } else {
      runs.push([operation]);
    }
  }

  const operations = runs.map(([first, ...rest]): Operation => {
    if (first.type !== "append" || rest.length === 0) return first;
    return { ...first, bytes: Buffer.concat([first, ...rest].map(({ bytes }) => bytes)) };
  });
  const sequences = mergeRanges(pieces.flatMap((piece) => piece.sequences));
  const wallTimeMs = pieces.at(-1)?.wallTimeMs;
  return { kind: "wal", operations, sequences, more: false, wallTimeMs };
}

/**
 * Returns whether an append can be merged into `first`: both append to the same file, and the later
 * one changes neither permissions nor owner.
 */
function continues(first: Operation, { file, permissions, owner }: Append): boolean {
  if (first.type !== "append" || first.file !== file) return false;
  const isSameOwner = owner?.uid === first.owner?.uid && owner?.gid === first.owner?.gid;
  return (
    (permissions === undefined || permissions === first.permissions) &&
    (owner === undefined || isSameOwner)
  );
}

/** Returns one range of sequence numbers per database, which covers all of its given ranges. */
function mergeRanges(ranges: readonly SequenceRange[]): SequenceRange[] {
  const merged = new Map<string, SequenceRange>();
  for (const range of ranges) {
    merged.set(range.database, joinSequenceRanges(merged.get(range.database), range));
  }
  return [...merged.values()];
}
