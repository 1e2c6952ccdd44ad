import { AsciiWriter } from "./ascii-writer.ts";
import type { Change, GapReason, RowChange } from "./change.ts";

/** Longer bytes are encoded in pieces. A multiple of 3, so that base64 pieces can be joined. */
const PIECE_BYTES = 3 * 64 * 1024;

/** ASCII text around each JSON object, for a protocol such as Server-Sent Events. */
export interface LineFrame {
  readonly before: (change: Change) => string;
  readonly after: string;
}

const NEWLINE: LineFrame = { before: () => "", after: "\n" };

/**
 * The buffer of `jsonLines`. All callers can share it, because it is empty whenever that function
 * yields.
 */
const sharedOutput = new AsciiWriter();

/**
 * Formats each change as one line of ASCII JSON, with bytes in base64, and yields the text in
 * pieces. A piece has whole lines, unless a key or value is very long.
 */
export function* jsonLines(
  changes: readonly Change[],
  frame: LineFrame = NEWLINE,
): Generator<string, void, void> {
  for (const piece of jsonBytes(changes, sharedOutput, frame)) yield piece.toString("latin1");
}

/**
 * Formats changes as lines of JSON like `jsonLines`, but yields views of `output`, which is faster.
 * Each view is valid only until the next one is requested.
 */
export function* jsonBytes(
  changes: readonly Change[],
  output: AsciiWriter,
  frame: LineFrame = NEWLINE,
): Generator<Buffer, void, void> {
  for (let next = 0; next < changes.length;) {
    next = writePlainRows(changes, next, output, frame);
    const change = changes[next++];
    if (change === undefined) break;

    output.writeText(frame.before(change));
    for (const part of partsOf(change)) {
      if (typeof part === "string") {
        output.writeText(asAscii(part));
        continue;
      }
      for (let at = 0; at < part.length; at += PIECE_BYTES) {
        output.writeBase64(part.subarray(at, at + PIECE_BYTES));
        if (part.length > PIECE_BYTES) yield output.take();
      }
    }
    output.writeText(frame.after);
  }
  if (output.length > 0) yield output.take();
}

/**
 * Writes the changes from index `first` on as JSON to `output`, for as long as they are plain rows
 * (see `isPlain`). This is the fast path. Returns the index of the first change that it did not
 * write.
 */
function writePlainRows(
  changes: readonly Change[],
  first: number,
  output: AsciiWriter,
  { before, after }: LineFrame,
): number {
  let last: RowChange | undefined;
  let head: Uint8Array | undefined;
  for (let index = first; index < changes.length; index++) {
    const change = changes[index]!;
    if (!("key" in change) || !isPlain(change)) return index;
    if (head === undefined || !hasSameHead(change, last!)) {
      head = Buffer.from(asAscii(headOf(change)), "latin1");
    }
    last = change;

    output.writeText(before(change));
    output.writeBytes(head);
    output.writeInteger(change.sequence);
    output.writeText('","key":"');
    output.writeBase64(change.key);
    if (change.value !== undefined) {
      output.writeText('","value":"');
      output.writeBase64(change.value);
    }
    output.writeText('"}');
    output.writeText(after);
  }
  return changes.length;
}

/** Replaces each character of the JSON text that is not printable ASCII with a Unicode escape. */
function asAscii(json: string): string {
  return json.replaceAll(
    /[^ -~]/g,
    (unit) => `\\u${unit.codePointAt(0)!.toString(16).padStart(4, "0")}`,
  );
}

/**
 * Whether a row has only a key and perhaps a value, and they are short enough to encode at once.
 */
function isPlain({ key, value, end, columns, timestamp }: RowChange): boolean {
  return (
    (end ?? columns ?? timestamp) === undefined && key.length + (value?.length ?? 0) <= PIECE_BYTES
  );
}

/**
 * Whether two rows have the same operation, slot, database and column family, so that their JSON
 * begins alike.
 */
function hasSameHead(left: RowChange, right: RowChange): boolean {
  return (
    left.op === right.op &&
    left.slot === right.slot &&
    left.database === right.database &&
    left.columnFamily === right.columnFamily
  );
}

/** Returns the start of a row's JSON, up to where the digits of its sequence number begin. */
function headOf({ op, slot, wallTimeMs, database, columnFamily }: RowChange): string {
  const names = `"database":${JSON.stringify(database)},"columnFamily":${JSON.stringify(columnFamily)}`;
  return `{"op":"${op}","slot":${slot},"time":"${formatTime(wallTimeMs)}",${names},"sequence":"`;
}

/**
 * Returns the JSON of any change in parts: strings of JSON text, and buffers to be written as
 * base64.
 */
function partsOf(change: Change): (string | Buffer)[] {
  if ("key" in change) {
    const parts = [`${headOf(change)}${change.sequence}","key":"`, change.key, '"'];
    for (const field of ["end", "timestamp", "value"] as const) {
      const bytes = change[field];
      if (bytes !== undefined) parts.push(`,"${field}":"`, bytes, '"');
    }
    if (change.columns === undefined) return [...parts, "}"];
    parts.push(',"columns":[');
    for (const [index, { name, value }] of change.columns.entries()) {
      parts.push(index === 0 ? '{"name":"' : ',{"name":"', name, '","value":"', value, '"}');
    }
    return [...parts, "]}"];
  }

  const { op, slot } = change;
  const time = formatTime(change.wallTimeMs);
  if (change.op === "resolved") {
    return [JSON.stringify({ op, slot, epoch: change.epoch, time, cursor: change.cursor })];
  }
  const head = { op, slot, time, database: change.database };
  if (change.op === "logData") {
    return [`${JSON.stringify(head).slice(0, -1)},"value":"`, change.value, '"}'];
  }
  const rest =
    change.op === "gap" ? { reason: change.reason } : { columnFamily: change.columnFamily };
  return [JSON.stringify({ ...head, ...rest })];
}

let lastTime = { wallTimeMs: Number.NaN, text: "" };

/**
 * Formats a time as ISO 8601. It caches the last result, because this takes longer than the rest of
 * a line.
 */
function formatTime(wallTimeMs: number): string {
  if (wallTimeMs !== lastTime.wallTimeMs) {
    lastTime = { wallTimeMs, text: new Date(wallTimeMs).toISOString() };
  }
  return lastTime.text;
}

/** The wording of each gap's reason for people. */
export const gapTexts: Readonly<Record<GapReason, string>> = {
  compacted: "RocksDB may have removed or changed keys by itself",
  ingested: "tables were ingested",
  notInWal: "tables may have writes that are in no WAL",
  replaced: "the database was replaced",
  removed: "the database was removed",
  trimmed: "the bucket no longer has earlier changes",
};

/** Text shows only this much of a value. */
const VALUE_BYTES_SHOWN = 64;
const KEY_BYTES_SHOWN = 4096;

/** Formats changes for people, with one line for each change except `resolved`. */
export function textLines(changes: readonly Change[]): string {
  let text = "";
  for (const change of changes) {
    if (change.op === "resolved") continue;
    const family = "columnFamily" in change ? escapeName(change.columnFamily) : "-";
    const origin = `${change.slot}  ${formatTime(change.wallTimeMs)}  ${escapeName(change.database)}`;
    text += `${[origin, family, change.op, ...detailsOf(change)].join("  ")}\n`;
  }
  return text;
}

/**
 * Returns the columns of a text line after the operation, such as the escaped key and value, or a
 * gap's reason.
 */
function detailsOf(change: Exclude<Change, { op: "resolved" }>): string[] {
  if (change.op === "gap") return [gapTexts[change.reason]];
  if (change.op === "logData") return [escapeAndTruncate(change.value, VALUE_BYTES_SHOWN)];
  if (change.op === "dropColumnFamily") return [];
  const { key, end, timestamp, value, columns = [] } = change;
  return [
    escapeAndTruncate(key, KEY_BYTES_SHOWN),
    ...(end === undefined ? [] : [escapeAndTruncate(end, KEY_BYTES_SHOWN)]),
    ...(timestamp === undefined ? [] : [`@${timestamp.toString("hex")}`]),
    ...(value === undefined ? [] : [escapeAndTruncate(value, VALUE_BYTES_SHOWN)]),
    ...columns.map(
      (each) =>
        `${escapeAndTruncate(each.name, VALUE_BYTES_SHOWN)}=${escapeAndTruncate(each.value, VALUE_BYTES_SHOWN)}`,
    ),
  ];
}

/**
 * Escapes bytes for display. More than `bytesMax` are truncated, and followed by their full length.
 * No bytes give `""`.
 */
function escapeAndTruncate(bytes: Buffer, bytesMax: number): string {
  if (bytes.length === 0) return '""';
  if (bytes.length <= bytesMax) return escapeBytes(bytes);
  return `${escapeBytes(bytes.subarray(0, bytesMax))}... (${bytes.length} bytes)`;
}

/** Returns a name for the text output. Escapes it unless it has only plain path characters. */
function escapeName(name: string): string {
  return /^[\w./-]+$/.test(name) ? name : escapeBytes(Buffer.from(name));
}

/**
 * Returns the bytes as text, with `\xNN` for spaces, quotes, `*`, backslashes and all that is not
 * printable ASCII.
 */
export function escapeBytes(bytes: Buffer): string {
  return bytes
    .toString("latin1")
    .replaceAll(
      /[^!-~]|["'*\\]/g,
      (each) => `\\x${each.codePointAt(0)!.toString(16).padStart(2, "0")}`,
    );
}

/** Reads `\xNN` as a byte, and other text as UTF-8. Undefined if a backslash begins no `\xNN`. */
export function unescapeBytes(text: string): Buffer | undefined {
  const parts = text.split(/\\x([0-9a-fA-F]{2})/);
  if (parts.some((part) => part.includes("\\"))) return undefined;
  return Buffer.concat(
    parts.map((part, index) => Buffer.from(part, index % 2 === 0 ? "utf8" : "hex")),
  );
}
