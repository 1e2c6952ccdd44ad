import { MetaMasterError } from "../../base/errors.ts";
import { MIB, widened, type Operation, type SequenceRange } from "../../log/format/entry.ts";
import { parseSequences } from "../../log/format/entry-header.ts";
import { parseJson } from "../../log/format/image-json.ts";
import { objectsIn } from "../../log/format/image.ts";
import { decodeOperations, encodeOperations } from "../../log/format/operation-codec.ts";
import type { Draft } from "../../log/log-types.ts";
import { PIECE_OVERHEAD_BYTES } from "./tail.ts";

/** Pings wait behind a piece, and for more data a put is no slower. */
const PIECE_COST_MAX = MIB;
/** With the longest names, the ranges of so many databases fit into a header. */
export const PIECE_DATABASES_MAX = 128;

export type PieceContent = Pick<Draft, "operations" | "sequences">;

/**
 * An upper bound of the bytes that the draft takes in a tail or an entry. Undefined: it can't be a
 * piece, because it needs more than itself, or does more than change the content of files.
 */
export function pieceCost({ kind, more, operations, sequences }: Draft): number | undefined {
  if (kind !== "wal" || more || operations.length === 0) return undefined;
  let cost = PIECE_OVERHEAD_BYTES;
  for (const { database } of sequences) cost += PIECE_OVERHEAD_BYTES + 6 * database.length;
  for (const operation of operations) cost += operationCost(operation);
  return cost <= PIECE_COST_MAX ? cost : undefined;
}

/** The overhead also keeps an entry below its limit of operations, chunks and patches. */
function operationCost(operation: Operation): number {
  if (operation.type !== "append" && operation.type !== "write" && operation.type !== "patch")
    return Infinity;
  const own = PIECE_OVERHEAD_BYTES + 3 * operation.file.length;
  if (operation.type !== "patch") return own + operation.bytes.length;
  if (objectsIn(operation).length > 0) return Infinity;
  return operation.changes
    .flatMap(({ patches }) => [0, ...patches.map(({ bytes }) => bytes.length)])
    .reduce((sum, bytes) => sum + PIECE_OVERHEAD_BYTES + bytes, own);
}

/** The length of the sequence ranges (u32), their JSON, and the operations as in an entry. */
export function encodePiece({ operations, sequences }: PieceContent): Uint8Array {
  const ranges = Buffer.from(`0000${JSON.stringify(sequences)}`);
  ranges.writeUInt32LE(ranges.length - 4);
  return Buffer.concat([ranges, ...encodeOperations(operations)]);
}

/** The operations refer to `bytes`. Throws `TailDamaged` (corrupt). */
export function decodePiece(bytes: Uint8Array): PieceContent {
  if (bytes.length < 4) throw invalid("it is too short");
  const end = 4 + Buffer.from(bytes.buffer, bytes.byteOffset, 4).readUInt32LE();
  return {
    sequences: parseSequences(parseJson(bytes.subarray(4, end), "its start", invalid), invalid),
    operations: decodeOperations("wal", bytes.subarray(end), invalid),
  };
}

function invalid(reason: string): MetaMasterError {
  return new MetaMasterError("TailDamaged", `A piece is not valid: ${reason}.`);
}

type Append = Extract<Operation, { type: "append" }>;

/** One entry with the effect of consecutive pieces. Consecutive appends to a file become one. */
export function mergePieces(pieces: readonly PieceContent[]): Draft {
  const runs: [Operation, ...Append[]][] = [];
  for (const operation of pieces.flatMap(({ operations }) => operations)) {
    const run = runs.at(-1);
    if (run !== undefined && operation.type === "append" && continues(run[0], operation))
      run.push(operation);
    else runs.push([operation]);
  }
  const operations = runs.map(([first, ...rest]): Operation => {
    if (first.type !== "append" || rest.length === 0) return first;
    return { ...first, bytes: Buffer.concat([first, ...rest].map(({ bytes }) => bytes)) };
  });
  const sequences = mergeRanges(pieces.flatMap((piece) => piece.sequences));
  return { kind: "wal", operations, sequences, more: false };
}

function continues(first: Operation, { file, permissions, owner }: Append): boolean {
  if (first.type !== "append" || first.file !== file) return false;
  const isSameOwner = owner?.uid === first.owner?.uid && owner?.gid === first.owner?.gid;
  return (
    (permissions === undefined || permissions === first.permissions) &&
    (owner === undefined || isSameOwner)
  );
}

function mergeRanges(ranges: readonly SequenceRange[]): SequenceRange[] {
  const merged = new Map<string, SequenceRange>();
  for (const range of ranges)
    merged.set(range.database, widened(merged.get(range.database), range));
  return [...merged.values()];
}
