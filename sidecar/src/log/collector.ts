import type { Clock } from "../base/clock.ts";
import { eachParallel } from "../base/concurrency/each-parallel.ts";
import { MetaMasterError, isKind, messageOf } from "../base/errors.ts";
import type { Logger } from "../base/logger.ts";
import { runTask, type Task } from "../base/concurrency/run-task.ts";
import type { Problems } from "../base/problems.ts";
import type { Bucket, ListedObject } from "../bucket/bucket.ts";
import { pagesOf } from "../bucket/list-pages.ts";
import { SNAPSHOT_PREFIX, TABLE_PREFIX, logKey, segmentKey, snapshotKey } from "./format/entry.ts";
import { objectKeysOf, oldestSlotNeeded, partsOf } from "./format/image.ts";
import type { ImageState, PendingTrim } from "./format/image-state.ts";
import type { LogReader, LogWriter } from "./log-types.ts";
import { readUnlessDamaged } from "./log-positions.ts";
import { SEGMENT_SLOTS } from "./segments.ts";
import type { Snapshots } from "./snapshots.ts";
import { expiredStaged, isStaged } from "./staged.ts";
import { StoreClock } from "./store-clock.ts";
import { isUnusableObject } from "./strays.ts";
import {
  keptSnapshots,
  planTrim,
  slotsNeededFrom,
  snapshotsOfWindow,
  type Now,
  type Retention,
  type SnapshotSummary,
} from "./trim.ts";

export interface CollectorConfig {
  readonly retention: Retention;
  /** Pause after a round that has left nothing to delete, or has failed. */
  readonly intervalMs: number;
  /** Time between two listings of uploads that no entry refers to. */
  readonly sweepIntervalMs: number;
  /** The most objects that one round deletes. The next round continues at once. */
  readonly deletesPerRound: number;
  /** The log has one put in flight, so deleting is about this many times faster than writing. */
  readonly parallelDeletes: number;
  readonly segmentSlots?: number;
}

export const collectorDefaults: Omit<CollectorConfig, "retention"> = {
  intervalMs: 60_000,
  sweepIntervalMs: 86_400_000,
  deletesPerRound: 10_000,
  parallelDeletes: 8,
};

/** A larger difference between this machine's clock and the store's is reported. */
const CLOCK_TOLERANCE_MS = 600_000;

export interface CollectorDeps {
  readonly bucket: Bucket;
  readonly clock: Clock;
  readonly logger: Logger;
  readonly problems: Problems;
  readonly snapshots: Pick<Snapshots, "listTimes" | "read">;
  readonly reader: Pick<LogReader, "read">;
  readonly writer: Pick<LogWriter, "append">;
  /** The image at the last durable entry. */
  readonly image: () => ImageState;
  /** Uploaded objects that an entry will refer to soon. */
  readonly pinnedKeys: () => readonly string[];
  /** Uploaded objects of this epoch that no entry will ever refer to. */
  readonly abandonedKeys?: () => readonly string[];
}

export interface Round {
  /** A `trim` entry was written. */
  readonly trimmed: boolean;
  readonly deleted: number;
}

/**
 * Deletes what no restore needs any more. Only the primary does this.
 *
 * A `trim` entry in the log marks slots and objects first. They are deleted after the grace period,
 * which counts by this process's monotonic clock from the moment it saw the entry. So a clock that
 * jumps shortens nothing, and a failover starts the period again. A trim whose snapshots are in the
 * retention window then, because a clock was wrong when it was written, waits until they are not.
 */
export class Collector {
  readonly #config: CollectorConfig;
  readonly #deps: CollectorDeps;
  /** By slot; undefined for snapshots that can't be read. */
  readonly #summaries = new Map<number, SnapshotSummary | undefined>();
  /** Why the store has refused to return a snapshot in this round, by slot. */
  readonly #refused = new Map<number, MetaMasterError>();
  /** Monotonic ms at which a `trim` entry was first seen, by its slot. */
  readonly #seenMs = new Map<number, number>();
  readonly #storeClock: StoreClock;
  #clocksDiffer = false;
  /** The slot of the trim that is postponed. */
  #postponed: number | undefined;
  #executedThrough = -1;
  /** Entries and segments before `#nextSlot` that are not deleted yet, with their slots. */
  readonly #counted = new Map<string, number>();
  #nextSlot: number | undefined;
  /** The keys that unfinished trims name, and that are deleted already. */
  readonly #deleted = new Set<string>();
  #listedMs: number | undefined;

  constructor(config: CollectorConfig, deps: CollectorDeps) {
    this.#config = config;
    this.#deps = deps;
    this.#storeClock = new StoreClock(deps.clock);
  }

  /** Runs until `signal` aborts. Rejects if the writer is fenced. */
  run(signal: AbortSignal): Promise<void> {
    let isBehind = false;
    const task: Task = {
      source: "Retention",
      name: "delete old history",
      work: async () => {
        isBehind = false;
        isBehind = (await this.round(signal)).deleted >= this.#config.deletesPerRound;
      },
      pause: () => this.#deps.clock.sleep(isBehind ? 0 : this.#config.intervalMs, signal),
      beginsWithPause: true,
      stalledMs: Infinity,
      isFatal: (error) => isKind(error, "fenced"),
    };
    return runTask(task, this.#deps, signal);
  }

  /** The time of the oldest snapshot that is kept. Undefined before the first round. */
  get oldestKeptWallMs(): number | undefined {
    return this.#oldestKept()?.wallTimeMs;
  }

  #oldestKept(): SnapshotSummary | undefined {
    const { snapshots } = this.#snapshotLists();
    const facts = { image: this.#deps.image(), snapshots, now: this.#now() };
    return keptSnapshots(facts, this.#config.retention)[0];
  }

  async round(signal: AbortSignal): Promise<Round> {
    await this.#readNewSnapshots(signal);
    this.#compareClocks();
    this.#checkRefused();
    const deleted = await this.#executeTrims(signal);
    const trimmed = await this.#appendTrim(signal);
    this.#pendingTrims();
    return { trimmed, deleted };
  }

  /**
   * A snapshot that the store refuses may be ours, and what it needs is unknown. So nothing is
   * deleted until it can be read, or has left the retention. Throws `TrimRefused` (conflict).
   */
  #checkRefused(): void {
    const oldest = this.#oldestKept();
    for (const [slot, cause] of this.#refused) {
      if (oldest !== undefined && slot < oldest.slot) continue;
      const key = snapshotKey(slot);
      throw new MetaMasterError(
        "TrimRefused",
        `The store refuses to return ${key} (${cause.code}), so nothing is deleted until it has left the retention. Make it readable, or remove it if this cluster did not write it.`,
        { cause, details: { key } },
      );
    }
  }

  /** The trims that are not executed yet. Records when each was first seen. */
  #pendingTrims(): readonly PendingTrim[] {
    const { trims } = this.#deps.image();
    const slots = new Set(trims.map(({ slot }) => slot));
    for (const slot of this.#seenMs.keys()) if (!slots.has(slot)) this.#seenMs.delete(slot);
    for (const slot of slots) {
      if (!this.#seenMs.has(slot)) this.#seenMs.set(slot, this.#deps.clock.monotonicMs());
    }
    return trims;
  }

  #now(): Now {
    return { wallMs: this.#deps.clock.wallMs(), storeMs: this.#storeClock.nowMs() };
  }

  #compareClocks(): void {
    const { differenceMs } = this.#storeClock;
    const differ = Math.abs(differenceMs) > CLOCK_TOLERANCE_MS;
    if (differ && !this.#clocksDiffer)
      this.#deps.logger.warn(
        { differenceMs },
        `This machine's clock is ${Math.round(Math.abs(differenceMs) / 60_000)} minutes ${differenceMs > 0 ? "ahead of" : "behind"} the bucket's. Garbage collection keeps what is in the retention window by either clock. Set the clock.`,
      );
    this.#clocksDiffer = differ;
  }

  /**
   * Whether the retention window needs a snapshot that the trim deletes: a clock was wrong when it
   * was written, or `retention.window` was raised since.
   */
  #isPostponed({ slot, keys }: PendingTrim): boolean {
    const needed = snapshotsOfWindow(
      this.#snapshotLists().snapshots,
      this.#now(),
      this.#config.retention,
    );
    const trimmed = new Set(keys);
    if (!needed.some((snapshot) => trimmed.has(snapshotKey(snapshot.slot)))) return false;
    if (this.#postponed !== slot)
      this.#deps.logger.warn(
        { slot },
        `Deletion of the objects named in slot ${slot} is postponed: the retention window needs them. Check the clocks of the members if you have not raised \`retention.window\`.`,
      );
    this.#postponed = slot;
    return true;
  }

  /** Reads the snapshots that are new since the last round. */
  async #readNewSnapshots(signal: AbortSignal): Promise<void> {
    const { snapshots, image } = this.#deps;
    const times = await snapshots.listTimes(signal, image().position.slot);
    this.#refused.clear();
    this.#storeClock.observe([...times.values()].at(-1) ?? -Infinity);
    for (const slot of this.#summaries.keys()) if (!times.has(slot)) this.#summaries.delete(slot);
    // One ahead of the log is not this primary's, and only the log's entries can show that.
    const end = image().position.slot;
    for (const [slot, storedMs] of times)
      if (slot <= end && !this.#summaries.has(slot))
        await this.#readSnapshot(slot, storedMs, signal);
  }

  async #readSnapshot(slot: number, storedMs: number, signal: AbortSignal): Promise<void> {
    const { logger, snapshots } = this.#deps;
    try {
      const snapshot = await snapshots.read(slot, signal);
      if (snapshot === undefined) return;
      const bases = [...snapshot.files.values()].flatMap(partsOf).map(({ key }) => key);
      const { wallTimeMs } = snapshot;
      this.#summaries.set(slot, {
        slot,
        wallTimeMs,
        storedMs,
        oldestSlotNeeded: oldestSlotNeeded(snapshot),
        bases,
      });
    } catch (error) {
      if (!isUnusableObject(error)) throw error;
      if (["BucketAccessDenied", "BucketRequestInvalid"].includes(error.code)) {
        this.#refused.set(slot, error);
        return;
      }
      logger.error(
        { err: error, slot },
        `The snapshot at slot ${slot} can't be restored and does not count as kept: ${messageOf(error)}`,
      );
      this.#summaries.set(slot, undefined);
    }
  }

  #snapshotLists(): { snapshots: SnapshotSummary[]; damaged: number[] } {
    const snapshots: SnapshotSummary[] = [];
    const damaged = [...this.#refused.keys()];
    for (const [slot, facts] of this.#summaries) {
      if (facts === undefined) damaged.push(slot);
      else snapshots.push(facts);
    }
    return { snapshots: snapshots.toSorted((a, b) => a.slot - b.slot), damaged };
  }

  async #appendTrim(signal: AbortSignal): Promise<boolean> {
    const { writer, image, pinnedKeys, logger } = this.#deps;
    // More marks would only pile up behind a postponed one.
    const waiting = this.#pendingTrims().filter(({ slot }) => slot > this.#executedThrough);
    if (waiting.some((trim) => this.#isPostponed(trim))) return false;
    const listed = await this.#listOldUploads(signal);
    // No await between reading the image and appending, so no entry in between can refer to a
    // trimmed object.
    const facts = {
      ...this.#snapshotLists(),
      image: image(),
      pinned: new Set(pinnedKeys()),
      abandoned: this.#deps.abandonedKeys?.() ?? [],
      listed,
      now: this.#now(),
      executedThrough: this.#executedThrough,
    };
    const trim = planTrim(facts, this.#config.retention);
    if (trim === undefined) return false;
    const appended = await writer.append(
      { kind: "trim", operations: [trim], sequences: [], more: false },
      signal,
    );
    const { throughSlot, keys } = trim;
    const { slot } = appended.position;
    logger.info(
      { slot, throughSlot, keys: keys.length },
      `trimming slots up to ${throughSlot} and ${keys.length} objects`,
    );
    return true;
  }

  /**
   * Uploads of earlier epochs. Some were never referred to, because their epoch ended first. Also
   * the expired copies of backups. Returns [] if the last listing is recent.
   */
  async #listOldUploads(signal: AbortSignal): Promise<readonly string[]> {
    const nowMs = this.#deps.clock.monotonicMs();
    if (this.#listedMs !== undefined && nowMs - this.#listedMs < this.#config.sweepIntervalMs)
      return [];
    const { epoch } = this.#deps.image();
    const keys: string[] = [];
    const staged: ListedObject[] = [];
    for await (const page of pagesOf(this.#deps.bucket, TABLE_PREFIX, signal))
      for (const object of page)
        if (isStaged(object.key)) staged.push(object);
        else if (!object.key.startsWith(`${TABLE_PREFIX}${epoch}/`)) keys.push(object.key);
    this.#listedMs = nowMs;
    const { wallMs, storeMs } = this.#now();
    return [...keys, ...expiredStaged(staged, Math.min(wallMs, storeMs))];
  }

  /**
   * Executes the trims whose grace period is over. Returns the number of deleted objects. Throws
   * `TrimRefused` (conflict) after those before a refused one.
   */
  async #executeTrims(signal: AbortSignal): Promise<number> {
    const { trims, refusal } = this.#allowedTrims(this.#dueTrims());
    const keys = await this.#keysLeft(trims, signal);
    await this.#delete(keys, signal);
    // One by one, because the next primary repeats the deletes of each unfinished trim.
    const leftFrom = Math.min(this.#nextSlot ?? 0, ...this.#counted.values());
    for (const trim of trims) {
      if (trim.throughSlot >= leftFrom || this.#namedKeysLeft(trim).length > 0) return keys.length;
      this.#executedThrough = trim.slot;
      for (const key of trim.keys) this.#deleted.delete(key);
    }
    if (refusal !== undefined) throw refusal;
    return keys.length;
  }

  /** In order, up to the first one that has to wait. */
  #dueTrims(): readonly PendingTrim[] {
    const { clock } = this.#deps;
    const due: PendingTrim[] = [];
    for (const trim of this.#pendingTrims()) {
      const seenMs = this.#seenMs.get(trim.slot) ?? clock.monotonicMs();
      if (trim.slot <= this.#executedThrough) continue;
      if (clock.monotonicMs() - seenMs < this.#config.retention.gracePeriodMs) break;
      if (this.#isPostponed(trim)) break;
      due.push(trim);
    }
    return due;
  }

  /**
   * Deletes what it can, then throws the first error: an object that can't be deleted, like one
   * under a legal hold, must not keep all others. Gives up early if the store refuses everything.
   */
  async #delete(keys: readonly string[], signal: AbortSignal): Promise<void> {
    const { parallelDeletes } = this.#config;
    const errors: unknown[] = [];
    await eachParallel(keys, parallelDeletes, signal, async (key, inner) => {
      try {
        await this.#deps.bucket.delete(key, { signal: inner });
        if (!this.#counted.delete(key)) this.#deleted.add(key);
      } catch (error) {
        inner.throwIfAborted();
        if (errors.push(error) >= parallelDeletes) throw errors[0];
      }
    });
    if (errors.length > 0) throw errors[0];
  }

  /** The trims before the first one that names a slot or an object which is in use now. */
  #allowedTrims(due: readonly PendingTrim[]): {
    trims: readonly PendingTrim[];
    refusal?: MetaMasterError;
  } {
    if (due.length === 0) return { trims: due };
    const now = this.#deps.image();
    const known = this.#snapshotLists();
    const kept = keptSnapshots(
      { image: now, snapshots: known.snapshots, now: this.#now() },
      this.#config.retention,
    );
    const inUse = objectKeysOf(now);
    for (const { bases } of kept) for (const key of bases) inUse.add(key);
    for (const { slot } of kept) inUse.add(snapshotKey(slot));
    for (const [index, trim] of due.entries()) {
      const used = trim.keys.find((key) => inUse.has(key));
      const isNeeded = kept.length === 0 || slotsNeededFrom(kept) <= trim.throughSlot;
      if (!isNeeded && used === undefined) continue;
      const why = isNeeded
        ? `a snapshot needs slots up to ${trim.throughSlot}`
        : `${used} is in use`;
      return { trims: due.slice(0, index), refusal: refused(trim, why) };
    }
    return { trims: due };
  }

  /**
   * What the trims still have to delete, up to the limit of a round. Entries come last, because
   * they are many and small: a million of them must not keep the tables. Nothing is listed, because
   * a listing crosses all delete markers of a versioned bucket (docs/decisions/0082).
   */
  async #keysLeft(trims: readonly PendingTrim[], signal: AbortSignal): Promise<readonly string[]> {
    if (trims[0] === undefined) return [];
    const { deletesPerRound: room, segmentSlots = SEGMENT_SLOTS } = this.#config;
    const throughSlot = Math.max(...trims.map((trim) => trim.throughSlot));
    const claims = new Set(this.#deps.image().claims);
    this.#nextSlot ??= await this.#firstSlotOf(trims[0], signal);
    for (; this.#nextSlot <= throughSlot && this.#counted.size < room; this.#nextSlot++) {
      const [slot, first] = [this.#nextSlot, this.#nextSlot - (this.#nextSlot % segmentSlots)];
      this.#counted.set(segmentKey(first), first);
      if (!claims.has(slot)) this.#counted.set(logKey(slot), slot);
    }
    const named = trims.flatMap((trim) => this.#namedKeysLeft(trim));
    // A trim may have been postponed since its slots were counted.
    const counted = [...this.#counted].flatMap(([key, slot]) => (slot <= throughSlot ? key : []));
    return [...named, ...counted].slice(0, room);
  }

  #namedKeysLeft({ keys }: PendingTrim): readonly string[] {
    return keys.filter((key) => isDeletable(key) && !this.#deleted.has(key));
  }

  /**
   * The image doesn't say where a trim begins, but its entry does. If that is gone, an earlier
   * primary has usually deleted the slots before it, too.
   */
  async #firstSlotOf({ slot, throughSlot }: PendingTrim, signal: AbortSignal): Promise<number> {
    const entry = await readUnlessDamaged(this.#deps.reader, slot, signal);
    const operations = typeof entry === "object" ? entry.operations : [];
    return operations.find((each) => each.type === "trim")?.fromSlot ?? throughSlot + 1;
  }
}

/** No other key in a trim is obeyed, whichever version has written it. */
function isDeletable(key: string): boolean {
  return key.startsWith(SNAPSHOT_PREFIX) || key.startsWith(TABLE_PREFIX);
}

function refused(trim: PendingTrim, why: string): MetaMasterError {
  return new MetaMasterError(
    "TrimRefused",
    `The trim in slot ${trim.slot} was not executed: ${why}. Nothing was deleted.`,
    { details: { slot: trim.slot } },
  );
}
