import type { Operation } from "../../log/format/entry.ts";
import { parseFileName } from "../../rocksdb/file-names.ts";
import { summarizeWal, type WalSummary } from "../../rocksdb/wal-summary.ts";
import { counted } from "../../runtime/config/units.ts";

const FAMILIES_SHOWN = 16;
const INDENT = " ".repeat(12);

/**
 * Summarizes the write batches in a log operation that appends to a WAL. Returns undefined for any
 * other operation.
 */
export function walSummaryOf(operation: Operation): WalSummary | undefined {
  if (operation.type !== "append") return undefined;
  const { file, offset, bytes } = operation;
  const parsed = parseFileName(file.slice(file.lastIndexOf("/") + 1));
  return parsed?.type === "wal"
    ? summarizeWal({ file, number: parsed.number, offset, bytes })
    : undefined;
}

/**
 * Converts a WAL summary for JSON output. Missing values become null, so that every field appears.
 */
export function walSummaryJson({ sequences, incomplete, ...rest }: WalSummary): object {
  return { ...rest, sequences: sequences ?? null, incomplete: incomplete ?? null };
}

/**
 * Formats a WAL summary as indented lines for `log show`: batches, sequence numbers, and the
 * operations by kind and by column family.
 */
export function walText(summary: WalSummary): string[] {
  const {
    batches,
    operations,
    sequences,
    compressed,
    kinds,
    columnFamilies,
    otherColumnFamilies,
    incomplete,
  } = summary;
  const range = sequences === undefined ? "" : `, sequences ${sequences.first}-${sequences.last}`;
  const compression = compressed ? ", compressed" : "";
  const lines = [
    `${counted(batches, "batch", "batches")}${compression}, ${counted(operations, "operation")}${range}`,
  ];
  if (Object.keys(kinds).length > 0) lines.push(kindsText(kinds));
  // The default column family alone would only repeat the line above.
  if (columnFamilies.some(({ id }) => id !== 0)) {
    for (const family of columnFamilies.slice(0, FAMILIES_SHOWN)) {
      lines.push(`column family ${family.id}: ${kindsText(family.kinds)}`);
    }
    const hidden = columnFamilies.slice(FAMILIES_SHOWN);
    const rest = hidden.reduce((sum, family) => sum + family.operations, otherColumnFamilies);
    if (rest > 0) lines.push(`other column families: ${counted(rest, "operation")}`);
  }
  if (incomplete !== undefined) lines.push(`incomplete: ${incomplete}`);
  return lines.map((line) => `${INDENT}${line}`);
}

/** Lists each kind of WAL operation with its count, separated by commas. */
function kindsText(kinds: WalSummary["kinds"]): string {
  return Object.entries(kinds)
    .map(([kind, count]) => `${kind} ${count}`)
    .join(", ");
}
