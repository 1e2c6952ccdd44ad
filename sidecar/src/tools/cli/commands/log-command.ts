import { patchBytes } from "../../../log/format/chunks.ts";
import { MetaMasterError } from "../../../base/errors.ts";
import { pagesOf } from "../../../bucket/list-pages.ts";
import { LOG_PREFIX, logKey, type Operation, type ReadEntry } from "../../../log/format/entry.ts";
import { slotOfLogKey } from "../../../log/log-reader.ts";
import { isUnusableObject } from "../../../log/strays.ts";
import { openHistory, type History } from "../../../runtime/app/open-history.ts";
import { approximateSize } from "../../../runtime/config/units.ts";
import { table } from "../text-table.ts";
import { targetText } from "../../../log/format/undos.ts";
import type { CommandContext } from "../command-context.ts";
import { exitCodes } from "../exit-codes.ts";
import { plainWal, walOf, walText } from "../wal-text.ts";

const OPERATIONS_SHOWN = 200;

export interface LogListOptions {
  readonly from?: number;
  readonly limit: number;
}

export async function logListCommand(
  context: CommandContext,
  options: LogListOptions,
): Promise<number> {
  const history = await open(context);
  try {
    const entries = await entriesToShow(history, options, context);
    context.console.result(entries.map(summary), () =>
      table([
        ["slot", "epoch", "kind", "member", "written", "size", "operations", "sequences"],
        ...entries.map((entry) => row(entry)),
      ]),
    );
    return exitCodes.ok.code;
  } finally {
    await history.store.once.close();
  }
}

export async function logShowCommand(context: CommandContext, slot: number): Promise<number> {
  const history = await open(context);
  try {
    const entry = await history.reader.read(slot, context.signal);
    if (entry === undefined) {
      throw new MetaMasterError("HistoryMissing", `There is no entry in slot ${slot}.`, {
        details: { slot },
      });
    }
    const { header, operations, position, size } = entry;
    const shown = { position, size, header, operations: operations.map(plainOperation) };
    context.console.result(shown, () => entryText(entry));
    return exitCodes.ok.code;
  } finally {
    await history.store.once.close();
  }
}

async function open(context: CommandContext): Promise<History> {
  const { config } = await context.config();
  return await openHistory(config, context.system, context.logger, context.signal);
}

/** Objects that can't be read are named in a warning, and don't count towards the limit. */
async function entriesToShow(
  history: History,
  { from, limit }: LogListOptions,
  { signal, logger }: CommandContext,
): Promise<ReadEntry[]> {
  const entries: ReadEntry[] = [];
  for await (const slot of listedSlots(history, from, signal)) {
    try {
      const entry = await history.reader.read(slot, signal);
      if (entry !== undefined && entries.push(entry) === limit) break;
    } catch (error) {
      if (!isUnusableObject(error)) throw error;
      logger.warn({ err: error }, `Skipping slot ${slot}: ${error.message}`);
    }
  }
  return from === undefined ? entries.toReversed() : entries;
}

/** Without `from`, the newest comes first, and the listing goes back one snapshot at a time. */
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
    for await (const page of pagesOf(retrying, LOG_PREFIX, signal, after)) {
      const slots = page.map(({ key }) => slotOfLogKey(key, retrying.url)).filter((n) => n < end);
      if (from === undefined) part.push(...slots);
      else yield* slots;
      if (slots.length < page.length) break;
    }
    yield* part.toReversed();
    end = start;
  }
}

function summary({ header, operations, position, size }: ReadEntry): object {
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

function row({ header, operations, position, size }: ReadEntry): string[] {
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

function entryText({ header, operations, position, size }: ReadEntry): string {
  return [
    `slot      ${position.slot}`,
    `chain     ${position.chain}`,
    `previous  ${header.previous === "" ? "-" : header.previous}`,
    `epoch     ${header.epoch}`,
    `kind      ${header.kind}${header.more ? ", continues in the next entry" : ""}`,
    `writer    ${header.writer.member} (${header.writer.nonce})`,
    ...(header.by === undefined ? [] : [`by        ${header.by.member} (${header.by.nonce})`]),
    `successor ${successorText(header.successor)}`,
    `settings  ${header.settings === undefined ? "-" : JSON.stringify(header.settings)}`,
    `written   ${iso(header.wallTimeMs)}`,
    `size      ${approximateSize(size)}`,
    `sequences ${sequencesText(header.sequences)}`,
    `operations${operations.length === 0 ? " -" : ""}`,
    ...operations.slice(0, OPERATIONS_SHOWN).flatMap((operation) => {
      const wal = walOf(operation);
      return [`  ${operationText(operation)}`, ...(wal === undefined ? [] : walText(wal))];
    }),
    ...(operations.length > OPERATIONS_SHOWN
      ? [`  ... and ${operations.length - OPERATIONS_SHOWN} more; use --output json to see all`]
      : []),
  ].join("\n");
}

function successorText(successor: ReadEntry["header"]["successor"]): string {
  if (successor === undefined) return "-";
  const { member, detectionMs, tails } = successor;
  const pieces = tails === undefined ? "no tails" : `tails, pieces in the log: ${tails.logged}`;
  return `${member}, takes over after ${detectionMs} ms, ${pieces}`;
}

function sequencesText(sequences: ReadEntry["header"]["sequences"]): string {
  // A prepared transaction uses no numbers yet.
  const used = sequences.filter(({ first, last }) => BigInt(first) <= BigInt(last));
  return used.length === 0
    ? "-"
    : used.map(({ database, first, last }) => `${database} ${first}-${last}`).join(", ");
}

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
    case "handover":
      return `handover  to ${["", "*"].includes(operation.to) ? "any member" : operation.to}, for ${operation.untilMs} ms`;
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

/** With the number of bytes instead of the bytes. */
function plainOperation(operation: Operation): object {
  if (operation.type === "patch") {
    const changes = operation.changes.map((each) => ({ ...each, patches: patchBytes(each) }));
    return { ...operation, changes };
  }
  const wal = walOf(operation);
  return "bytes" in operation
    ? {
        ...operation,
        bytes: operation.bytes.length,
        ...(wal === undefined ? {} : { wal: plainWal(wal) }),
      }
    : operation;
}

function iso(wallMs: number): string {
  return new Date(wallMs).toISOString();
}
