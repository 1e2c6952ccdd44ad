import { once } from "node:events";
import { changesDeps } from "../../changes/changes-deps.ts";
import { openHistory, type History } from "../../../runtime/app/open-history.ts";
import { MetaMasterError } from "../../../base/errors.ts";
import type { Logger } from "../../../base/logger.ts";
import { formatAddress, type Address } from "../../../runtime/config/address.ts";
import { ChangeEvents } from "../../changes/change-events.ts";
import { AsciiWriter } from "../../changes/ascii-writer.ts";
import type { Change, ChangeOp, Resolved } from "../../changes/change.ts";
import { jsonBytes, textLines } from "../../changes/change-lines.ts";
import { slotOfStart, type ChangeStart } from "../../changes/change-start.ts";
import { summarizeChanges, type IntervalSummary } from "../../changes/change-summary.ts";
import { readChanges, type ChangesRequest } from "../../changes/read-changes.ts";
import type { CommandContext } from "../command-context.ts";
import type { Console } from "../console.ts";
import { exitCodes } from "../exit-codes.ts";
import { pastWallMs, wallMsOf, type Moment } from "../option-parsers.ts";

export interface ChangesOptions {
  readonly after?: Extract<ChangeStart, { readonly kind: "cursor" | "slot" }>;
  readonly since?: Moment;
  readonly until?: Moment | { readonly slot: number };
  readonly follow?: boolean;
  readonly database?: readonly string[];
  readonly columnFamily?: readonly string[];
  readonly op?: readonly ChangeOp[];
  readonly key?: Uint8Array;
  readonly prefix?: Uint8Array;
  /** Milliseconds. */
  readonly summary?: number;
  readonly listen?: Address;
}

type Batches = AsyncIterable<readonly Change[]>;

export async function changesCommand(
  context: CommandContext,
  options: ChangesOptions,
): Promise<number> {
  const { system, logger, signal, console } = context;
  const request = requestOf(options, system.clock.wallMs());
  for (const hint of hexHints(options)) logger.warn({}, hint);
  const { config } = await context.config();
  const history = await openHistory(config, system, logger, signal);
  const progress = context.progress();
  try {
    if (options.listen !== undefined) return await serve(context, history, request, options.listen);
    let last: Resolved | undefined;
    async function* batches(): Batches {
      const deps = changesDeps(history, { system, logger, progress });
      const matches = new MatchCheck(options, logger);
      const observer = { caughtUp: () => matches.warnIfNone() };
      for await (const batch of readChanges(deps, { ...request, observer }, signal)) {
        matches.observe(batch);
        const end = batch.at(-1);
        if (end?.op === "resolved") last = end;
        yield batch;
      }
      matches.warnIfNone();
    }
    const texts =
      options.summary === undefined
        ? changeTexts(batches(), console)
        : summaryTexts(summarizeChanges(batches(), options.summary), console);
    for await (const text of texts) {
      progress.clear();
      if (!(await console.write(text))) return exitCodes.ok.code;
    }
    progress.clear();
    if (console.format === "text") console.note(endText(last));
    return exitCodes.ok.code;
  } finally {
    progress.end();
    await history.store.once.close();
  }
}

/** Runs until a signal arrives, or until the bucket has another log. */
async function serve(
  { system, logger, signal, console }: CommandContext,
  history: History,
  request: ChangesRequest,
  address: Address,
): Promise<number> {
  const progress = { report: () => undefined };
  const read = (cursor: string | undefined, inner: AbortSignal): ReturnType<typeof readChanges> => {
    const start = cursor === undefined ? request.start : ({ kind: "cursor", cursor } as const);
    const deps = changesDeps(history, { system, logger, progress });
    return readChanges(deps, { ...request, start, follow: true }, inner);
  };
  if (slotOfStart(request.start) !== undefined) {
    // The first batch shows that the start is valid.
    const checked = new AbortController();
    const batches = read(undefined, AbortSignal.any([signal, checked.signal]));
    await batches.next().finally(() => checked.abort());
    await batches.return();
  }
  const replaced = new AbortController();
  const onReplaced = (error: MetaMasterError): void => replaced.abort(error);
  const server = new ChangeEvents({ clock: system.clock, logger, read, onReplaced });
  console.note(`Serving the changes at http://${formatAddress(await server.listen(address))}/`);
  const ended = AbortSignal.any([signal, replaced.signal]);
  if (!ended.aborted) await once(ended, "abort");
  await server.close();
  replaced.signal.throwIfAborted();
  return exitCodes.ok.code;
}

/** An empty result looks like proof that nothing has changed, but the filter may have a typo. */
class MatchCheck {
  readonly #logger: Logger;
  readonly #flags: readonly string[];
  readonly #wantsGaps: boolean;
  #isDone: boolean;

  constructor({ database, columnFamily, op, key, prefix }: ChangesOptions, logger: Logger) {
    const filters = { database, "column-family": columnFamily, op, key, prefix };
    this.#logger = logger;
    this.#flags = Object.entries(filters).flatMap(([name, given]) => (given ? `--${name}` : []));
    this.#wantsGaps = op?.includes("gap") === true;
    this.#isDone = this.#flags.length === 0;
  }

  observe(batch: readonly Change[]): void {
    this.#isDone ||= batch.some(({ op }) => (op === "gap" ? this.#wantsGaps : op !== "resolved"));
  }

  warnIfNone(): void {
    if (this.#isDone) return;
    this.#isDone = true;
    this.#logger.warn(
      {},
      `No change in this part of the log matches ${this.#flags.join(" and ")}.`,
    );
  }
}

/** `ldb` writes keys like 0x047E. That is also a valid key as text, so it is no error. */
function hexHints({ key, prefix }: ChangesOptions): string[] {
  return Object.entries({ key, prefix }).flatMap(([option, bytes = new Uint8Array()]) => {
    const [text, digits] = /^0x((?:[\da-f]{2})+)$/i.exec(Buffer.from(bytes).toString()) ?? [];
    if (digits === undefined) return [];
    const escaped = digits.toLowerCase().replaceAll(/../g, String.raw`\x$&`);
    return [`--${option} ${text} is taken as text. For these bytes use --${option} '${escaped}'`];
  });
}

function endText(last: Resolved | undefined): string {
  if (last === undefined) return "The log is empty.";
  const time = new Date(last.wallTimeMs).toISOString();
  return `Read up to slot ${last.slot} (${time}). To continue: --after ${last.cursor}`;
}

async function* changeTexts(batches: Batches, { format }: Console): AsyncIterable<string | Buffer> {
  const output = new AsciiWriter();
  for await (const batch of batches)
    for (const text of format === "json" ? jsonBytes(batch, output) : [textLines(batch)])
      if (text.length > 0) yield text;
}

const SUMMARY_COLUMNS = { TIME: 24, SLOTS: 19, EPOCH: 5, PUTS: 9, DELETES: 9, GAPS: 0 };

/** The columns have fixed widths, because a line is printed before the next one is known. */
async function* summaryTexts(
  intervals: AsyncIterable<IntervalSummary>,
  { format }: Console,
): AsyncIterable<string> {
  const widths = Object.values(SUMMARY_COLUMNS);
  const line = (cells: readonly (string | number)[]): string =>
    `${cells.map((cell, column) => String(cell).padEnd(widths[column] ?? 0)).join("  ")}\n`;
  let header = line(Object.keys(SUMMARY_COLUMNS));
  for await (const { wallTimeMs, ...counts } of intervals) {
    const time = new Date(wallTimeMs).toISOString();
    const { firstSlot, lastSlot, epoch, puts, deletes, gaps } = counts;
    if (format === "json") yield `${JSON.stringify({ time, ...counts })}\n`;
    else yield header + line([time, `${firstSlot}-${lastSlot}`, epoch, puts, deletes, gaps]);
    header = "";
  }
}

/** Throws `UsageInvalid`. */
function requestOf(options: ChangesOptions, nowMs: number): ChangesRequest {
  const { after, since, follow, key, prefix } = options;
  const start: ChangeStart =
    after ??
    (since === undefined
      ? { kind: "oldest" }
      : { kind: "time", wallMs: pastWallMs("--since", since, nowMs) });
  const until: ChangesRequest["until"] =
    options.until === undefined || !("slot" in options.until)
      ? options.until && { kind: "time", wallMs: wallMsOf(options.until, nowMs) }
      : { kind: "slot", slot: options.until.slot };
  const isEmpty =
    until?.kind === "time"
      ? start.kind === "time" && until.wallMs < start.wallMs
      : until !== undefined && until.slot < (slotOfStart(start) ?? 0);
  if (isEmpty) {
    throw new MetaMasterError("UsageInvalid", "--until is before the start.", {
      hint: "A duration counts back from now, so that of --until must be the shorter one.",
    });
  }
  const { database: databases, columnFamily: columnFamilies, op: ops } = options;
  return { start, until, follow, filter: { databases, columnFamilies, ops, key, prefix } };
}
