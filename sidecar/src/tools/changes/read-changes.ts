import { MetaMasterError, hasCode } from "../../base/errors.ts";
import type { ReadEntry } from "../../log/format/entry.ts";
import { EntryStream } from "../../log/entry-stream.ts";
import { readUnlessDamaged } from "../../log/log-positions.ts";
import { ImageBuilder } from "../../replica/disk/image-builder.ts";
import { isBeyond, isReached, type RestoreTarget } from "../../replica/restore/restore-target.ts";
import type { Change, Resolved } from "./change.ts";
import { checkCursor, cursorOf, ofAnotherLog } from "./change-cursor.ts";
import type { ChangeFilter } from "./change-filter.ts";
import {
  openStart,
  slotOfStart,
  type ChangesDeps,
  type ChangeStart,
  type OpenedStart,
} from "./change-start.ts";

/** Each poll is a request to the store. */
const POLL_MS = 500;
/** While the log grows, a consumer gets a new cursor at least this often. */
const RESOLVED_MS = 5000;

export interface ChangesRequest {
  readonly start: ChangeStart;
  /** The stream ends where a restore to this point does, or earlier at the end of the log. */
  readonly until?: Extract<RestoreTarget, { readonly kind: "slot" | "time" }> | undefined;
  /** Waits for new entries at the end of the log. */
  readonly follow?: boolean | undefined;
  readonly filter?: ChangeFilter | undefined;
  readonly observer?: ChangesObserver | undefined;
}

/** What a timeline needs in addition to the changes. `at` is the last slot outside a group. */
interface ChangesObserver {
  started?(at: Resolved): void;
  /** Called once the caller has taken the entry's changes. Also for entries before the start. */
  read?(entry: ReadEntry, at: Resolved): void;
  /** Called for each poll that finds no new entry. */
  caughtUp(): void;
}

/**
 * The durable, committed changes in the order of the log, in batches of limited size. It reads only
 * as fast as the caller takes them. The first batch is empty, and tells that the start is valid.
 * The last change is a `resolved`, unless the log is empty.
 *
 * Throws `CursorInvalid`, `TargetNotReached` if the start's slot is after the end of the log,
 * `TargetTooOld`, also if a trim overtakes the reader, `HistoryReplaced` and
 * `WritePolicyUnsupported`.
 */
export async function* readChanges(
  deps: ChangesDeps,
  request: ChangesRequest,
  signal: AbortSignal,
): AsyncGenerator<readonly Change[], void, void> {
  const open = (): Promise<OpenedStart> =>
    openStart(deps, request.start, request.filter ?? {}, signal);
  for (let opened = await open(); ;) {
    const reader = new ChangeReader(deps, request, opened);
    try {
      return yield* reader.run(signal);
    } catch (error) {
      if (reader.hasStarted || !hasCode(error, "TargetTooOld")) throw error;
      // The trim may have left a newer snapshot that is still before the start.
      const { slot } = opened.image.position;
      opened = await open();
      if (opened.image.position.slot <= slot) throw error;
    }
  }
}

class ChangeReader {
  readonly #deps: ChangesDeps;
  readonly #request: ChangesRequest;
  readonly #opened: OpenedStart;
  readonly #startSlot: number | undefined;
  readonly #entries: EntryStream;
  readonly #builder: ImageBuilder;
  #hasStarted = false;
  #hasReachedEnd = false;
  /** Of the image's position. */
  #wallTimeMs = 0;
  #resolvedSlot = -1;
  #resolvedMs: number;

  constructor(deps: ChangesDeps, request: ChangesRequest, opened: OpenedStart) {
    const { replica } = deps;
    this.#deps = deps;
    this.#request = request;
    this.#opened = opened;
    this.#startSlot = slotOfStart(request.start);
    this.#entries = new EntryStream(replica.reader, replica.clock, opened.image.position);
    this.#builder = new ImageBuilder(replica, opened.image);
    this.#resolvedMs = replica.clock.monotonicMs();
  }

  get hasStarted(): boolean {
    return this.#hasStarted;
  }

  async *run(signal: AbortSignal): AsyncGenerator<readonly Change[], void, void> {
    const { until = { kind: "end" }, follow = false } = this.#request;
    try {
      this.#wallTimeMs = await this.#timeOfImage(signal);
      for (;;) {
        if (!this.#hasStarted && this.#isAtStart()) yield* this.#start();
        if (this.#hasStarted && isReached(until, this.#entries.position)) break;
        const entry = await this.#entries.next(signal);
        if (!this.#hasStarted && this.#startsBefore(entry)) yield* this.#start();
        if (entry === undefined ? !follow : this.#hasStarted && isBeyond(until, entry)) break;
        if (entry === undefined) yield* this.#wait(signal);
        else {
          yield* this.#read(entry, signal);
          this.#request.observer?.read?.(entry, this.#position());
        }
      }
    } catch (error) {
      throw await this.#explain(error, signal);
    }
    this.#warnOfUnknownNames();
    if (this.#builder.image.position.slot > this.#resolvedSlot) yield [this.#resolved()];
  }

  /** The entry at a snapshot's slot may be trimmed. */
  async #timeOfImage(signal: AbortSignal): Promise<number> {
    const { image, isLate } = this.#opened;
    const { slot } = image.position;
    if (slot < 0) return 0;
    const snapshotMs = "wallTimeMs" in image ? Number(image.wallTimeMs) : 0;
    if (!isLate && slot !== this.#startSlot) return snapshotMs;
    const entry = await readUnlessDamaged(this.#deps.replica.reader, slot, signal);
    return typeof entry === "object" ? entry.header.wallTimeMs : snapshotMs;
  }

  #isAtStart(): boolean {
    const { start } = this.#request;
    const { position } = this.#entries;
    if (this.#startSlot === undefined) return start.kind === "oldest" || this.#opened.isLate;
    if (position.slot < this.#startSlot) return false;
    if (start.kind === "cursor") checkCursor(start.cursor, position);
    return true;
  }

  #startsBefore(entry: ReadEntry | undefined): boolean {
    const { start } = this.#request;
    if (start.kind === "time") return entry === undefined || isBeyond(start, entry);
    if (entry !== undefined) return false;
    const { slot } = this.#entries.position;
    // Its entry was durable, so no wait helps.
    if (start.kind === "cursor") throw ofAnotherLog(start.cursor, `ends at slot ${slot}`);
    throw new MetaMasterError(
      "TargetNotReached",
      `The log ends at slot ${slot}, before slot ${this.#startSlot}.`,
      { details: { slot } },
    );
  }

  *#start(): Generator<readonly Change[], void, void> {
    this.#hasStarted = true;
    this.#request.observer?.started?.(this.#position());
    yield [];
    const { isLate, changes, image } = this.#opened;
    if (!isLate) return;
    const origin = { slot: image.position.slot, wallTimeMs: this.#wallTimeMs };
    const gaps = changes.databases.map((database): Change => ({
      op: "gap",
      ...origin,
      database,
      reason: "trimmed",
    }));
    yield [...gaps, this.#resolved()];
  }

  async *#read(entry: ReadEntry, signal: AbortSignal): AsyncGenerator<Change[], void, void> {
    const { header } = entry;
    const entries = this.#builder.push(entry);
    const { image } = this.#builder;
    this.#reportProgress(header.slot);
    if (image.position.slot !== header.slot) return;
    this.#wallTimeMs = header.wallTimeMs;
    // Held back, so that a small slot and its `resolved` are one batch.
    let last: Change[] | undefined;
    const group = { entries, header, image, isShown: this.#hasStarted };
    for await (const batch of this.#opened.changes.read(group, signal)) {
      if (last !== undefined) yield last;
      last = batch;
    }
    if (last !== undefined || this.#isResolvedDue()) yield [...(last ?? []), this.#resolved()];
  }

  async *#wait(signal: AbortSignal): AsyncGenerator<Change[], void, void> {
    this.#warnOfUnknownNames();
    this.#request.observer?.caughtUp();
    if (this.#isResolvedDue()) yield [this.#resolved()];
    await this.#deps.replica.clock.sleep(POLL_MS, signal);
  }

  /** Only up to the newest snapshot is the length of the log known without more requests. */
  #reportProgress(slot: number): void {
    if (this.#hasReachedEnd) return;
    const { image, newestSlot } = this.#opened;
    const { until } = this.#request;
    const last = until?.kind === "slot" ? until.slot : Math.max(newestSlot, slot + 1);
    const first = image.position.slot;
    this.#deps.replica.progress.report("log", slot - first, last - first);
  }

  #isResolvedDue(): boolean {
    return (
      this.#hasStarted &&
      this.#builder.image.position.slot > this.#resolvedSlot &&
      this.#deps.replica.clock.monotonicMs() - this.#resolvedMs >= RESOLVED_MS
    );
  }

  #resolved(): Change {
    this.#resolvedSlot = this.#builder.image.position.slot;
    this.#resolvedMs = this.#deps.replica.clock.monotonicMs();
    return this.#position();
  }

  #position(): Resolved {
    const { position, epoch } = this.#builder.image;
    const { slot } = position;
    return {
      op: "resolved",
      slot,
      wallTimeMs: this.#wallTimeMs,
      epoch,
      cursor: cursorOf(position),
    };
  }

  #warnOfUnknownNames(): void {
    if (this.#hasReachedEnd) return;
    this.#hasReachedEnd = true;
    for (const name of this.#opened.changes.unknownNames)
      this.#deps.replica.logger.warn({}, `This part of the log has no ${name}. Check the filter.`);
  }

  /** Tells a trim from other errors. */
  async #explain(error: unknown, signal: AbortSignal): Promise<unknown> {
    if (!hasCode(error, "TrimmedAway", "HistoryChanged")) return error;
    // An entry of a large group is read twice.
    const isTrimmed =
      error.code === "TrimmedAway" ||
      (await this.#deps.replica.reader.findGap(Number(error.details["slot"]), signal)) ===
        "trimmed";
    if (!isTrimmed) return error;
    const { errorIfTrimmed } = this.#opened;
    if (!this.#hasStarted && errorIfTrimmed !== undefined) return errorIfTrimmed;
    const { slot } = this.#builder.image.position;
    return new MetaMasterError(
      "TargetTooOld",
      `The bucket no longer holds the log after slot ${slot}.`,
      {
        cause: error,
        details: { slot },
        hint: "Restore a new copy and continue at its cursor. `retention` sets how much is kept.",
      },
    );
  }
}
