/**
 * The content of a piece: a small entry that goes to the tails before it reaches the log. This file
 * measures, encodes and merges pieces, and successor/piece-queue.ts sends them.
 */
import { MetaMasterError } from "../../base/errors.ts";
import { isObject } from "../../base/text/json.ts";
import {
  MIB,
  joinSequenceRanges,
  type Operation,
  type SequenceRange,
} from "../../log/format/entry.ts";
import { parseSequences } from "../../log/format/entry-header.ts";
import { parseJson } from "../../log/format/file-set-json.ts";
import { decodeOperations, encodeAfterText } from "../../log/format/operation-codec.ts";
import type { Draft } from "../../log/log-types.ts";
import { PIECE_OVERHEAD_BYTES } from "./tail.ts";

/** The largest piece. Pings wait behind a piece, so a larger write travels as a group of pieces. */
export const PIECE_COST_MAX = MIB;
/** The most that a piece's text takes, apart from its sequence ranges. */
const TEXT_BYTES = 96;
/**
 * How many databases one entry may touch. Even with the longest names, that many sequence ranges
 * fit into its header.
 */
const DATABASES_MAX = 128;
/**
 * The longest time between the first and the last piece of an entry. An entry has only one time, so
 * this is how exactly a restore or the change stream can date a write.
 */
const SPAN_MS_MAX = 10_000;

/**
 * A piece as the draft of an entry. Its time is that at which the primary made it. A piece of
 * version 0.4.0 or earlier has no time.
 */
export type PieceContent = Pick<Draft, "kind" | "operations" | "sequences" | "more" | "wallTimeMs">;

/**
 * The first piece that a new successor gets. It changes nothing, and only gives both tails
 * something that the log can record (rule 26 in docs/protocol.md).
 */
export const FIRST_PIECE: PieceContent = {
  kind: "heartbeat",
  operations: [],
  sequences: [],
  more: false,
};

/** Returns an upper bound for the bytes that a piece takes in a tail or in an entry. */
export function pieceCost({ operations, sequences }: PieceContent): number {
  let cost = PIECE_OVERHEAD_BYTES + TEXT_BYTES;
  for (const { database } of sequences) cost += PIECE_OVERHEAD_BYTES + 6 * database.length;
  for (const operation of operations) cost += operationCost(operation);
  return cost;
}

/**
 * Returns an upper bound for the encoded bytes of an operation, or Infinity if it changes no file.
 * The overhead in that bound also keeps an entry below its limit of operations, chunks and
 * patches.
 */
function operationCost(operation: Operation): number {
  if (!("file" in operation)) return Infinity;
  const own = PIECE_OVERHEAD_BYTES + 3 * operation.file.length;
  if ("bytes" in operation) return own + operation.bytes.length;
  if (operation.type === "table") return own + 3 * operation.key.length;
  if (operation.type !== "patch") return own;
  return operation.changes
    .flatMap(({ object, patches }) => [
      3 * (object?.key.length ?? 0),
      ...patches.map(({ bytes }) => bytes.length),
    ])
    .reduce((sum, bytes) => sum + PIECE_OVERHEAD_BYTES + bytes, own);
}

/**
 * Encodes a piece as the length of a text (u32), that text, and the operations as in an entry. The
 * text is a JSON object with the other fields.
 */
export function encodePiece(content: PieceContent): Uint8Array {
  const { kind, more, wallTimeMs, sequences, operations } = content;
  const text = JSON.stringify({ kind, more, wallTimeMs, sequences });
  return encodeAfterText(text, operations, pieceCost(content));
}

/**
 * Throws `TailDamaged` if an encoded piece can't be decoded, so that no tail gets what its owner
 * would later refuse to read. It skips a piece that only continues files. Their names have passed
 * this check or that of the log, and the rest is numbers.
 */
export function checkReadable({ operations }: PieceContent, bytes: Uint8Array): void {
  if (!operations.every((each) => each.type === "append" && each.offset > 0)) decodePiece(bytes);
}

/**
 * Decodes and validates a piece. The operations share their memory with `bytes`. Throws
 * `TailDamaged` (corrupt).
 */
export function decodePiece(bytes: Uint8Array): PieceContent {
  if (bytes.length < 4) throw invalid("it is too short");
  const end = 4 + Buffer.from(bytes.buffer, bytes.byteOffset, 4).readUInt32LE();
  const text = parseJson(bytes.subarray(4, end), "its start", invalid);
  // In version 1 of the tail's format, the text is only the list of sequence ranges.
  const fields: Record<string, unknown> = isObject(text)
    ? text
    : { kind: "wal", more: false, sequences: text };

  const { kind, more, wallTimeMs, sequences } = fields;
  if (kind !== "wal" && kind !== "checkpoint" && kind !== "heartbeat") {
    throw invalid("its kind is unknown");
  }
  if (typeof more !== "boolean") throw invalid("it doesn't say whether its group continues");
  return {
    kind,
    more,
    wallTimeMs: parseTime(wallTimeMs),
    sequences: parseSequences(sequences, invalid),
    operations: decodeOperations(kind, bytes.subarray(end), invalid),
  };
}

/** Validates and returns a piece's time, which may be missing. */
function parseTime(value: unknown): number | undefined {
  if (value === undefined) return undefined;
  if (typeof value === "number" && Number.isSafeInteger(value) && value >= 0) return value;
  throw invalid("its time is out of range");
}

/** Builds the `TailDamaged` error for a piece that can't be decoded. */
function invalid(reason: string): MetaMasterError {
  return new MetaMasterError("TailDamaged", `A piece is not valid: ${reason}.`);
}

/**
 * Returns the longest start of these consecutive pieces that can be one entry with a body of about
 * `bodyBytes`. It always has the first piece.
 */
export function piecesOfNextEntry(
  pieces: Iterable<PieceContent>,
  bodyBytes: number,
): PieceContent[] {
  const taken: PieceContent[] = [];
  const databases = new Set<string>();
  let cost = 0;
  for (const piece of pieces) {
    cost += pieceCost(piece);
    for (const { database } of piece.sequences) databases.add(database);
    const first = taken[0] ?? piece;
    const spanMs = Math.abs((piece.wallTimeMs ?? 0) - (first.wallTimeMs ?? 0));
    const fits = cost <= bodyBytes && databases.size <= DATABASES_MAX && spanMs <= SPAN_MS_MAX;
    if (taken.length > 0 && (!fits || piece.kind !== first.kind)) break;
    taken.push(piece);
    // The next checkpoint may create a file or a database again. Readers tell it from the old one
    // only by its slot.
    if (piece.kind === "checkpoint" && !piece.more) break;
  }

  // An entry that ends inside a group takes effect only with that group, which may never end. So it
  // must not have earlier pieces, which may have been acknowledged.
  const complete = taken.findLastIndex(({ more }) => !more) + 1;
  return complete === 0 ? taken : taken.slice(0, complete);
}

type Append = Extract<Operation, { type: "append" }>;

/**
 * Returns one entry with the effect of the pieces from `piecesOfNextEntry`, and the time of the
 * last. Consecutive appends to a file become one append.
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
  const { kind, more, wallTimeMs } = pieces.at(-1) ?? FIRST_PIECE;
  return { kind, operations, sequences, more, wallTimeMs };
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
