import { patchBytes } from "../../../log/format/chunks.ts";
import { MetaMasterError } from "../../../base/errors.ts";
import { listPages } from "../../../bucket/list-pages.ts";
import { LOG_PREFIX, logKey, type Operation, type ReadEntry } from "../../../log/format/entry.ts";
import { slotOfLogKey } from "../../../log/log-reader.ts";
import { isUnusableObject } from "../../../log/strays.ts";
import { openHistory, type History } from "../../../runtime/app/open-history.ts";
import { approximateSize } from "../../../runtime/config/units.ts";
import { table } from "../text-table.ts";
import { targetText } from "../../../log/format/undos.ts";
import type { CommandContext } from "../command-context.ts";
import { exitCodes } from "../exit-codes.ts";
import { walSummaryJson, walSummaryOf, walText } from "../wal-text.ts";

const OPERATIONS_SHOWN = 200;

/** The parsed options of `metamaster log list`. */
export interface LogListOptions {
  readonly from?: number;
  readonly limit: number;
}

/**
 * Runs `metamaster log list`: prints a table of the newest entries, or of those from `--from` on.
 */
export async function logListCommand(
  context: CommandContext,
  options: LogListOptions,
): Promise<number> {
  const history = await openConfiguredHistory(context);
  try {
    const entries = await entriesToShow(history, options, context);
    context.console.result(entries.map(entrySummaryJson), () =>
      table([
        ["slot", "epoch", "kind", "member", "written", "size", "operations", "sequences"],
        ...entries.map((entry) => entryRow(entry)),
      ]),
    );
    return exitCodes.ok.code;
  } finally {
    await history.store.once.close();
  }
}

/**
 * Runs `metamaster log show`: prints the header and the operations of the entry in `slot`. Throws
 * `HistoryMissing` if there is no such entry.
 */
export async function logShowCommand(context: CommandContext, slot: number): Promise<number> {
  const history = await openConfiguredHistory(context);
  try {
    const entry = await history.reader.read(slot, context.signal);
    if (entry === undefined) {
      throw new MetaMasterError("HistoryMissing", `There is no entry in slot ${slot}.`, {
        details: { slot },
      });
    }
    const { header, operations, position, size } = entry;
    const shown = { position, size, header, operations: operations.map(operationJson) };
    context.console.result(shown, () => entryText(entry));
    return exitCodes.ok.code;
  } finally {
    await history.store.once.close();
  }
}

/** Loads the configuration, and opens the log in the bucket. The caller must close its store. */
async function openConfiguredHistory(context: CommandContext): Promise<History> {
  const { config } = await context.config();
  return await openHistory(config, context.system, context.logger, context.signal);
}

/**
 * Reads up to `limit` entries, starting at `from` or else the newest ones, and returns them oldest
 * first. An unusable entry is skipped with a warning, and doesn't count toward the limit.
 */
async function entriesToShow(
  history: History,
  { from, limit }: LogListOptions,
  { signal, logger }: CommandContext,
): Promise<ReadEntry[]> {
  const entries: ReadEntry[] = [];
  for await (const slot of listedSlots(history, from, signal)) {
    try {
      const entry = await history.reader.read(slot, signal);
      if (entry === undefined) continue;
      entries.push(entry);
      if (entries.length === limit) break;
    } catch (error) {
      if (!isUnusableObject(error)) throw error;
      logger.warn({ err: error }, `Skipping slot ${slot}: ${error.message}`);
    }
  }
  return from === undefined ? entries.toReversed() : entries;
}

/**
 * Lists the log in the bucket, and yields its slots in ascending order starting at `from`. Without
 * `from` it yields the newest slot first, and lists backward one snapshot at a time.
 */
async function* listedSlots(
  { store: { retrying }, snapshots }: History,
  from: number | undefined,
  signal: AbortSignal,
): AsyncGenerator<number> {
  let end = Infinity;
  const starts = from === undefined ? [0, ...(await snapshots.list(signal))].toReversed() : [from];
  for (const start of starts) {
    const part: number[] = [];
    const after = start === 0 ? undefined : logKey(start - 1);
    for await (const page of listPages(retrying, LOG_PREFIX, signal, after)) {
      const slots = page.map(({ key }) => slotOfLogKey(key, retrying.url)).filter((n) => n < end);
      if (from === undefined) part.push(...slots);
      else yield* slots;
      if (slots.length < page.length) break;
    }
    yield* part.toReversed();
    end = start;
  }
}

/** Converts an entry for the JSON output of `log list`, with only a count of its operations. */
function entrySummaryJson({ header, operations, position, size }: ReadEntry): object {
  const { epoch, kind, writer, by, successor, wallTimeMs, more, sequences } = header;
  return {
    slot: position.slot,
    chain: position.chain,
    epoch,
    kind,
    writer,
    by,
    successor: successor?.member,
    written: iso(wallTimeMs),
    size,
    operations: operations.length,
    more,
    sequences,
  };
}

/** Returns the cells of an entry's row in the table of `log list`. */
function entryRow({ header, operations, position, size }: ReadEntry): string[] {
  const { epoch, kind, more, writer, by, successor, wallTimeMs } = header;
  const shownKind = kind === "successor" ? `${kind} ${successor?.member ?? "none"}` : kind;
  return [
    String(position.slot),
    String(epoch),
    more ? `${kind}+` : shownKind,
    by === undefined ? writer.member : `${by.member} for ${writer.member}`,
    iso(wallTimeMs),
    approximateSize(size),
    String(operations.length),
    sequencesText(header.sequences),
  ];
}

/** Formats an entry for `log show`: its header, and its first `OPERATIONS_SHOWN` operations. */
function entryText({ header, operations, position, size }: ReadEntry): string {
  const previous = header.previous === "" ? "-" : header.previous;
  const continues = header.more ? ", continues in the next entry" : "";
  const settings = header.settings === undefined ? "-" : JSON.stringify(header.settings);
  return [
    `slot      ${position.slot}`,
    `chain     ${position.chain}`,
    `previous  ${previous}`,
    `epoch     ${header.epoch}`,
    `kind      ${header.kind}${continues}`,
    `writer    ${header.writer.member} (${header.writer.nonce})`,
    ...(header.by === undefined ? [] : [`by        ${header.by.member} (${header.by.nonce})`]),
    `successor ${successorText(header.successor)}`,
    `settings  ${settings}`,
    `written   ${iso(header.wallTimeMs)}`,
    `size      ${approximateSize(size)}`,
    `sequences ${sequencesText(header.sequences)}`,
    operations.length === 0 ? "operations -" : "operations",
    ...operations.slice(0, OPERATIONS_SHOWN).flatMap((operation) => {
      const wal = walSummaryOf(operation);
      return [`  ${operationText(operation)}`, ...(wal === undefined ? [] : walText(wal))];
    }),
    ...(operations.length > OPERATIONS_SHOWN
      ? [`  ... and ${operations.length - OPERATIONS_SHOWN} more; use --output json to see all`]
      : []),
  ].join("\n");
}

/** Describes the successor that an entry's header names, or returns `-` if it names none. */
function successorText(successor: ReadEntry["header"]["successor"]): string {
  if (successor === undefined) return "-";
  const { member, detectionMs, tails } = successor;
  const pieces = tails === undefined ? "no tails" : `tails, pieces in the log: ${tails.logged}`;
  return `${member}, takes over after ${detectionMs} ms, ${pieces}`;
}

/**
 * Formats an entry's range of RocksDB sequence numbers for each database, or `-` if it has none.
 */
function sequencesText(sequences: ReadEntry["header"]["sequences"]): string {
  // Skip empty ranges. A prepared transaction has one, because it uses no sequence numbers yet.
  const used = sequences.filter(({ first, last }) => BigInt(first) <= BigInt(last));
  return used.length === 0
    ? "-"
    : used.map(({ database, first, last }) => `${database} ${first}-${last}`).join(", ");
}

/** Formats one operation of an entry as a line for `log show`. */
function operationText(operation: Operation): string {
  switch (operation.type) {
    case "append":
      return `append    ${operation.file} at ${operation.offset}: ${operation.bytes.length} bytes`;
    case "write":
      return `write     ${operation.file}: ${operation.bytes.length} bytes`;
    case "table":
      return `table     ${operation.file}: ${operation.size} bytes, ${operation.key}`;
    case "patch":
      return `patch     ${operation.file}: ${operation.size} bytes, ${operation.changes.length} chunks changed`;
    case "directory":
    case "remove":
      return `${operation.type.padEnd(9)} ${operation.file}`;
    case "upload":
      return `upload    ${operation.size} bytes, ${operation.key}`;
    case "discard":
      return `discard   ${operation.key}`;
    case "handover": {
      const named = operation.to === "*hot" ? "any hot standby" : operation.to;
      const target = ["", "*"].includes(operation.to) ? "any member" : named;
      return `handover  to ${target}, for ${operation.untilMs} ms`;
    }
    case "undo":
      return `undo      to ${targetText(operation)}; slot ${operation.replaced} takes it back`;
    case "failure":
      return `failure   of the master on ${operation.member}, ${operation.terms} times: ${operation.reason}`;
    case "trim":
      break;
  }
  const { fromSlot, throughSlot, keys, executedThrough } = operation;
  return `trim      slots ${fromSlot}-${throughSlot}, ${keys.length} objects, deleted through ${executedThrough}`;
}

/**
 * Converts an operation for JSON output. It replaces file contents with their size in bytes, and
 * adds a summary of any WAL data.
 */
function operationJson(operation: Operation): object {
  if (operation.type === "patch") {
    const changes = operation.changes.map((each) => ({ ...each, patches: patchBytes(each) }));
    return { ...operation, changes };
  }
  const wal = walSummaryOf(operation);
  return "bytes" in operation
    ? {
        ...operation,
        bytes: operation.bytes.length,
        ...(wal === undefined ? {} : { wal: walSummaryJson(wal) }),
      }
    : operation;
}

/** Formats milliseconds since 1970 as an ISO 8601 time. */
function iso(wallMs: number): string {
  return new Date(wallMs).toISOString();
}
