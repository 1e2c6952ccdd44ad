import type { Clock } from "../base/clock.ts";
import { eachParallel } from "../base/concurrency/each-parallel.ts";
import { MetaMasterError, isKind, messageOf } from "../base/errors.ts";
import type { Logger } from "../base/logger.ts";
import { runTask, type Task } from "../base/concurrency/run-task.ts";
import type { Problems } from "../base/problems.ts";
import type { Bucket, ListedObject } from "../bucket/bucket.ts";
import { listPages } from "../bucket/list-pages.ts";
import { SNAPSHOT_PREFIX, TABLE_PREFIX, logKey, segmentKey, snapshotKey } from "./format/entry.ts";
import { objectKeysOf, oldestSlotNeeded, partsOf } from "./format/mutable-file-set.ts";
import type { FileSet, PendingTrim } from "./format/file-set.ts";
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
  firstSlotNeededBy,
  snapshotsOfWindow,
  type ClockReadings,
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
  /**
   * How many DELETE requests run at once. The log has only one PUT request in flight, so deleting
   * is about this many times faster than writing.
   */
  readonly parallelDeletes: number;
  /** The number of entries per segment. The default is `SEGMENT_SLOTS`. */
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

/** The most unreadable entries that are kept before a claim, in case the store refuses all reads. */
const UNREADABLE_MAX = 8;

/** The slots from `first` through `claim`, which fence a replaced primary. */
interface Fence {
  readonly first: number;
  readonly claim: number;
  /** The slots among them that fence nobody, because they only continue the upload of a tail. */
  readonly backlog: ReadonlySet<number>;
}

export interface CollectorDeps {
  readonly bucket: Bucket;
  readonly clock: Clock;
  readonly logger: Logger;
  readonly problems: Problems;
  readonly snapshots: Pick<Snapshots, "listTimes" | "read">;
  readonly reader: Pick<LogReader, "read">;
  readonly writer: Pick<LogWriter, "append">;
  /** Returns the file set at the last durable entry. */
  readonly fileSet: () => FileSet;
  /** Uploaded objects that an entry will refer to soon. */
  readonly pinnedKeys: () => readonly string[];
  /** Uploaded objects of this epoch that no entry will ever refer to. */
  readonly abandonedKeys?: () => readonly string[];
}

/** What one round of garbage collection has done. */
export interface CollectionResult {
  /** A `trim` entry was written. */
  readonly trimmed: boolean;
  /** The number of deleted objects. */
  readonly deleted: number;
}

/**
 * The bucket's garbage collector: deletes the entries, snapshots and tables that no restore needs
 * any more. Only the primary runs it.
 *
 * Deleting takes two steps. First a `trim` entry in the log marks slots and objects. After the
 * grace period the trim is executed, which deletes them. That period counts by this process's
 * monotonic clock from the moment it saw the entry. So a clock that jumps shortens nothing, and a
 * failover starts the period again.
 *
 * A wrong clock may have marked snapshots that are still in the retention window. Such a trim is
 * postponed until they have left the window.
 */
export class Collector {
  readonly #config: CollectorConfig;
  readonly #deps: CollectorDeps;
  /** The snapshots in the bucket, by slot. The value is undefined if a snapshot can't be read. */
  readonly #summaries = new Map<number, SnapshotSummary | undefined>();
  /** Why the store has refused to return a snapshot in this round, by slot. */
  readonly #refused = new Map<number, MetaMasterError>();
  /** Monotonic ms at which a `trim` entry was first seen, by its slot. */
  readonly #seenMs = new Map<number, number>();
  readonly #storeClock: StoreClock;
  #clocksDiffer = false;
  /** The slot of the trim that is postponed. */
  #postponed: number | undefined;
  /** The slot of the last trim that this collector has executed completely, or -1. */
  #executedThrough = -1;
  /** The keys of the entries and segments that are queued for deletion, with their slots. */
  readonly #deletionQueue = new Map<string, number>();
  /** The first slot that has not been queued for deletion yet. */
  #nextSlot: number | undefined;
  /** The last result of `#findFence` that had a claim. */
  #fence: Fence | undefined;
  /** The trimmed slots of `Fence.backlog` that are not queued yet, each with the slot of its trim. */
  readonly #backlog = new Map<number, number>();
  /** The keys from unfinished trims that are deleted already. */
  readonly #deleted = new Set<string>();
  /** The monotonic time of the last listing of `tables/`. */
  #listedMs: number | undefined;

  constructor(config: CollectorConfig, deps: CollectorDeps) {
    this.#config = config;
    this.#deps = deps;
    this.#storeClock = new StoreClock(deps.clock);
  }

  /** Collects garbage periodically until `signal` aborts. Rejects if the writer is fenced. */
  run(signal: AbortSignal): Promise<void> {
    let isBehind = false;
    const task: Task = {
      source: "Retention",
      name: "delete old history",
      work: async () => {
        isBehind = false;
        isBehind = (await this.runRound(signal)).deleted >= this.#config.deletesPerRound;
      },
      pause: () => this.#deps.clock.sleep(isBehind ? 0 : this.#config.intervalMs, signal),
      beginsWithPause: true,
      stalledMs: Infinity,
      isFatal: (error) => isKind(error, "fenced"),
    };
    return runTask(task, this.#deps, signal);
  }

  /**
   * Returns when the oldest retained snapshot was written, in ms since 1970. Undefined before the
   * first round, or if there is no snapshot.
   */
  get oldestKeptWallMs(): number | undefined {
    return this.#oldestKept()?.wallTimeMs;
  }

  /** Returns the oldest known snapshot that the retention settings keep. */
  #oldestKept(): SnapshotSummary | undefined {
    const { snapshots } = this.#snapshotLists();
    const facts = { fileSet: this.#deps.fileSet(), snapshots, now: this.#now() };
    return keptSnapshots(facts, this.#config.retention)[0];
  }

  /**
   * Runs one round of garbage collection. It deletes the objects of the trims whose grace period is
   * over, at most `deletesPerRound`, and then appends a new `trim` entry if more has expired. A
   * postponed trim holds up all later ones, and no new one is appended. Throws `TrimRefused`
   * (conflict) if deleting would not be safe.
   */
  async runRound(signal: AbortSignal): Promise<CollectionResult> {
    await this.#readNewSnapshots(signal);
    this.#warnIfClocksDiffer();
    this.#checkRefused();

    let deleted = await this.#executeTrims(signal);
    const trimmed = await this.#appendTrim(signal);
    // This starts the grace period of the new trim.
    this.#trackPendingTrims();
    deleted += await this.#deleteBacklog(this.#config.deletesPerRound - deleted, signal);
    return { trimmed, deleted };
  }

  /**
   * Throws `TrimRefused` (conflict) if the store has refused to return a snapshot that may still be
   * retained. The snapshot may be ours, and what it needs is unknown. So nothing is deleted until
   * it can be read or has expired.
   */
  #checkRefused(): void {
    const oldest = this.#oldestKept();
    for (const [slot, cause] of this.#refused) {
      if (oldest !== undefined && slot < oldest.slot) continue;
      const key = snapshotKey(slot);
      throw new MetaMasterError(
        "TrimRefused",
        `The store refuses to return ${key} (${cause.code}), so nothing is deleted until that snapshot has expired. Make it readable, or remove it if this cluster did not write it.`,
        { cause, details: { key } },
      );
    }
  }

  /**
   * Returns the trims that the log doesn't record as executed yet. It also notes when each was
   * first seen, which starts its grace period.
   */
  #trackPendingTrims(): readonly PendingTrim[] {
    const { trims } = this.#deps.fileSet();
    const slots = new Set(trims.map(({ slot }) => slot));
    for (const slot of this.#seenMs.keys()) if (!slots.has(slot)) this.#seenMs.delete(slot);
    for (const slot of slots) {
      if (!this.#seenMs.has(slot)) this.#seenMs.set(slot, this.#deps.clock.monotonicMs());
    }
    return trims;
  }

  /** Returns the current time by this machine's clock and by the store's. */
  #now(): ClockReadings {
    return { wallMs: this.#deps.clock.wallMs(), storeMs: this.#storeClock.nowMs() };
  }

  /**
   * Logs a warning when this machine's clock and the store's begin to differ by more than 10
   * minutes.
   */
  #warnIfClocksDiffer(): void {
    const { differenceMs } = this.#storeClock;
    const differ = Math.abs(differenceMs) > CLOCK_TOLERANCE_MS;
    if (differ && !this.#clocksDiffer) {
      const minutes = Math.round(Math.abs(differenceMs) / 60_000);
      const direction = differenceMs > 0 ? "ahead of" : "behind";
      this.#deps.logger.warn(
        { differenceMs },
        `This machine's clock is ${minutes} minutes ${direction} the bucket's. Garbage collection keeps what is in the retention window by either clock. Set the clock.`,
      );
    }
    this.#clocksDiffer = differ;
  }

  /**
   * Returns true, and logs a warning once, if the trim must wait because it deletes a snapshot that
   * the retention window needs. That happens if a clock was wrong when the trim was written, or if
   * `retention.window` was raised since.
   */
  #postponeIfRetained({ slot, keys }: PendingTrim): boolean {
    const needed = snapshotsOfWindow(
      this.#snapshotLists().snapshots,
      this.#now(),
      this.#config.retention,
    );
    const trimmed = new Set(keys);
    if (!needed.some((snapshot) => trimmed.has(snapshotKey(snapshot.slot)))) return false;
    if (this.#postponed !== slot) {
      this.#deps.logger.warn(
        { slot },
        `Deletion of the objects listed in slot ${slot} is postponed: the retention window needs them. Check the clocks of the members if you have not raised \`retention.window\`.`,
      );
    }
    this.#postponed = slot;
    return true;
  }

  /**
   * Updates the summaries of the bucket's snapshots: reads the new ones, and forgets the deleted
   * ones. It also passes the newest snapshot's timestamp to the estimate of the store's time.
   */
  async #readNewSnapshots(signal: AbortSignal): Promise<void> {
    const { snapshots, fileSet } = this.#deps;
    const times = await snapshots.listTimes(signal, fileSet().position.slot);
    this.#refused.clear();
    this.#storeClock.observe([...times.values()].at(-1) ?? -Infinity);
    for (const slot of this.#summaries.keys()) if (!times.has(slot)) this.#summaries.delete(slot);

    // Skip snapshots beyond the end of the log. This primary did not write them, but reading them
    // shows that only once the log has entries in their slots.
    const end = fileSet().position.slot;
    for (const [slot, storedMs] of times) {
      if (slot <= end && !this.#summaries.has(slot)) {
        await this.#readSnapshot(slot, storedMs, signal);
      }
    }
  }

  /**
   * Reads a snapshot and remembers its summary. An unusable snapshot is recorded as refused by the
   * store, or is logged and recorded as damaged. Other errors are thrown.
   */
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

  /** Returns the known readable snapshots in slot order, and the slots of the unreadable ones. */
  #snapshotLists(): { snapshots: SnapshotSummary[]; damaged: number[] } {
    const snapshots: SnapshotSummary[] = [];
    const damaged = [...this.#refused.keys()];
    for (const [slot, facts] of this.#summaries) {
      if (facts === undefined) damaged.push(slot);
      else snapshots.push(facts);
    }
    return { snapshots: snapshots.toSorted((a, b) => a.slot - b.slot), damaged };
  }

  /**
   * Appends a `trim` entry that marks what has expired. Returns false if there is nothing to mark,
   * or if an earlier trim is postponed.
   */
  async #appendTrim(signal: AbortSignal): Promise<boolean> {
    const { writer, fileSet, pinnedKeys, logger } = this.#deps;
    // More trims would only pile up behind a postponed one.
    const waiting = this.#trackPendingTrims().filter(({ slot }) => slot > this.#executedThrough);
    if (waiting.some((trim) => this.#postponeIfRetained(trim))) return false;
    const listed = await this.#listOldUploads(signal);

    // No await between reading the file set and appending, so no entry in between can refer to a
    // trimmed object.
    const facts = {
      ...this.#snapshotLists(),
      fileSet: fileSet(),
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
   * Lists the keys under `tables/` that may be orphans: the uploads of other epochs, and expired
   * copies of backups. An upload is orphaned if its epoch ended before an entry referred to it.
   * Returns [] without a request if the last listing is more recent than `sweepIntervalMs`.
   */
  async #listOldUploads(signal: AbortSignal): Promise<readonly string[]> {
    const nowMs = this.#deps.clock.monotonicMs();
    if (this.#listedMs !== undefined && nowMs - this.#listedMs < this.#config.sweepIntervalMs) {
      return [];
    }

    const { epoch } = this.#deps.fileSet();
    const keys: string[] = [];
    const staged: ListedObject[] = [];
    for await (const page of listPages(this.#deps.bucket, TABLE_PREFIX, signal)) {
      for (const object of page) {
        if (isStaged(object.key)) staged.push(object);
        else if (!object.key.startsWith(`${TABLE_PREFIX}${epoch}/`)) keys.push(object.key);
      }
    }
    this.#listedMs = nowMs;

    const { wallMs, storeMs } = this.#now();
    return [...keys, ...expiredStaged(staged, Math.min(wallMs, storeMs))];
  }

  /**
   * Deletes the objects of the trims whose grace period is over, at most `deletesPerRound`, and
   * returns their number. It records each trim that is now complete as executed. If a trim lists
   * something that is still needed, this finishes the trims before it and then throws `TrimRefused`
   * (conflict).
   */
  async #executeTrims(signal: AbortSignal): Promise<number> {
    const { trims, refusal } = this.#allowedTrims(this.#collectDueTrims());
    const keys = await this.#prepareDeletions(trims, signal);
    await this.#delete(keys, signal);

    // Record progress trim by trim, because the next primary repeats the deletes of each unfinished
    // trim.
    const leftFrom = Math.min(this.#nextSlot ?? 0, ...this.#deletionQueue.values());
    for (const trim of trims) {
      if (trim.throughSlot >= leftFrom || this.#namedKeysLeft(trim).length > 0) return keys.length;
      this.#executedThrough = trim.slot;
      for (const key of trim.keys) this.#deleted.delete(key);
    }
    if (refusal !== undefined) throw refusal;
    return keys.length;
  }

  /**
   * Returns the unexecuted trims in order, stopping at the first one that is in its grace period or
   * is postponed. It also starts the grace period of new trims, and warns of a postponed one.
   */
  #collectDueTrims(): readonly PendingTrim[] {
    const { clock } = this.#deps;
    const due: PendingTrim[] = [];
    for (const trim of this.#trackPendingTrims()) {
      const seenMs = this.#seenMs.get(trim.slot) ?? clock.monotonicMs();
      if (trim.slot <= this.#executedThrough) continue;
      if (clock.monotonicMs() - seenMs < this.#config.retention.gracePeriodMs) break;
      if (this.#postponeIfRetained(trim)) break;
      due.push(trim);
    }
    return due;
  }

  /**
   * Deletes the objects in parallel, and records which are gone. It continues after an error and
   * throws the first one at the end, so that one object under a legal hold doesn't block all
   * others. It gives up after `parallelDeletes` errors, because the store may refuse everything.
   */
  async #delete(keys: readonly string[], signal: AbortSignal): Promise<void> {
    const { parallelDeletes } = this.#config;
    const errors: unknown[] = [];
    await eachParallel(keys, parallelDeletes, signal, async (key, inner) => {
      try {
        await this.#deps.bucket.delete(key, { signal: inner });
        const wasQueued = this.#deletionQueue.delete(key);
        if (!wasQueued) this.#deleted.add(key);
      } catch (error) {
        inner.throwIfAborted();
        errors.push(error);
        if (errors.length >= parallelDeletes) throw errors[0];
      }
    });
    if (errors.length > 0) throw errors[0];
  }

  /**
   * Returns the due trims that are safe to execute. It stops at the first trim that lists a slot or
   * an object which is still needed, and returns the error for that trim as `refusal`. If no
   * snapshot is kept, no trim is safe.
   *
   * The bases of a snapshot that was stored or listed late may have been marked as orphans. They
   * are left out of the trims, and a later trim marks them once that snapshot has expired. The same
   * holds for the bases of the snapshot from which this member was once restored.
   */
  #allowedTrims(due: readonly PendingTrim[]): {
    trims: readonly PendingTrim[];
    refusal?: MetaMasterError;
  } {
    if (due.length === 0) return { trims: due };

    const now = this.#deps.fileSet();
    const known = this.#snapshotLists();
    const kept = keptSnapshots(
      { fileSet: now, snapshots: known.snapshots, now: this.#now() },
      this.#config.retention,
    );
    const inUse = objectKeysOf(now);
    for (const { slot } of kept) inUse.add(snapshotKey(slot));
    const restoredBases = [...now.files.values()].flatMap(partsOf).map(({ key }) => key);
    const bases = new Set([...restoredBases, ...kept.flatMap((each) => each.bases)]);
    const trims = due.map((trim) => ({
      ...trim,
      keys: trim.keys.filter((key) => !bases.has(key)),
    }));

    for (const [index, trim] of trims.entries()) {
      const used = trim.keys.find((key) => inUse.has(key));
      const isNeeded = kept.length === 0 || firstSlotNeededBy(kept) <= trim.throughSlot;
      if (!isNeeded && used === undefined) continue;
      const why = isNeeded
        ? `a snapshot needs slots up to ${trim.throughSlot}`
        : `${used} is in use`;
      return { trims: trims.slice(0, index), refusal: trimRefusedError(trim, why) };
    }
    return { trims };
  }

  /**
   * Returns the next keys that the trims must delete, at most `deletesPerRound`. On the way it adds
   * more of their entries and segments to the deletion queue.
   *
   * Entries come last, because a million small entries must not delay the deletion of tables. Their
   * keys are computed and not listed, because a listing crosses all delete markers of a versioned
   * bucket.
   */
  async #prepareDeletions(
    trims: readonly PendingTrim[],
    signal: AbortSignal,
  ): Promise<readonly string[]> {
    if (trims[0] === undefined) return [];
    const { deletesPerRound: room, segmentSlots = SEGMENT_SLOTS } = this.#config;
    const throughSlot = Math.max(...trims.map((trim) => trim.throughSlot));
    const lastTrim = Math.max(...trims.map((trim) => trim.slot));

    this.#nextSlot ??= await this.#firstSlotOf(trims[0], signal);
    let fence: Fence = { first: -1, claim: -1, backlog: new Set() };
    for (; this.#nextSlot <= throughSlot && this.#deletionQueue.size < room; this.#nextSlot++) {
      const slot: number = this.#nextSlot;
      if (slot > fence.claim) fence = await this.#findFence(slot, signal);
      const first = slot - (slot % segmentSlots);
      this.#deletionQueue.set(segmentKey(first), first);
      if (slot < fence.first) this.#deletionQueue.set(logKey(slot), slot);
      else if (fence.backlog.has(slot)) this.#backlog.set(slot, lastTrim);
    }

    const named = trims.flatMap((trim) => this.#namedKeysLeft(trim));
    // A trim may have been postponed since its slots were queued.
    const counted = [...this.#deletionQueue].flatMap(([key, slot]) =>
      slot <= throughSlot ? key : [],
    );
    return [...named, ...counted].slice(0, room);
  }

  /**
   * Deletes at most `room` trimmed entries of tails that were uploaded after a failover, and
   * returns their number.
   *
   * They wait until the log records their trim as executed. Until then a new primary would execute
   * it again, and its `#findFence` could not reach the entry that fences the old primary across the
   * gap. If the primary changes just before this step, the entries stay in the bucket.
   */
  async #deleteBacklog(room: number, signal: AbortSignal): Promise<number> {
    const oldestPending = this.#deps.fileSet().trims[0]?.slot ?? Infinity;
    const keys: string[] = [];
    for (const [slot, trim] of this.#backlog) {
      if (trim >= oldestPending || keys.length >= room) break;
      this.#backlog.delete(slot);
      this.#deletionQueue.set(logKey(slot), slot);
      keys.push(logKey(slot));
    }
    await this.#delete(keys, signal);
    return keys.length;
  }

  /**
   * Finds the next range of slots, at or after `slot`, that must stay: a claim, and the entries
   * just before it with which another process ended the previous epoch. The range begins at the
   * slot that the replaced primary would write next. If that slot were free again, a primary that
   * was paused together with its clock could acknowledge a write that no one reads. Only the
   * `backlog` between the first of these entries and the release may go.
   *
   * Nothing shows who wrote a lost or unreadable entry, so the range includes a few of those too.
   * Both slots are Infinity if no claim follows. It reads the bucket only once for each claim.
   */
  async #findFence(slot: number, signal: AbortSignal): Promise<Fence> {
    const claim = this.#deps.fileSet().claims.find((each) => each >= slot);
    if (claim === undefined) return { first: Infinity, claim: Infinity, backlog: new Set() };
    if (this.#fence?.claim === claim) return this.#fence;

    let first = claim;
    const uploads: number[] = [];
    for (let unreadable = 0; first > slot && unreadable < UNREADABLE_MAX; first--) {
      try {
        const entry = await this.#deps.reader.read(first - 1, signal);
        if (entry === undefined) unreadable++;
        else if (entry.header.by === undefined) break;
        else if (entry.header.kind !== "release") uploads.push(first - 1);
      } catch (error) {
        if (!isUnusableObject(error)) throw error;
        unreadable++;
      }
    }
    this.#fence = { first, claim, backlog: new Set(uploads.slice(0, -1)) };
    return this.#fence;
  }

  /** Returns the keys of the trim's tables and snapshots that are not deleted yet. */
  #namedKeysLeft({ keys }: PendingTrim): readonly string[] {
    return keys.filter((key) => isDeletable(key) && !this.#deleted.has(key));
  }

  /**
   * Reads the trim's entry to find the first slot that it deletes, which the file set doesn't
   * record. If the entry is gone or damaged, this returns the slot after the trim's range, because
   * an earlier primary has then usually deleted that range too.
   */
  async #firstSlotOf({ slot, throughSlot }: PendingTrim, signal: AbortSignal): Promise<number> {
    const entry = await readUnlessDamaged(this.#deps.reader, slot, signal);
    const operations = typeof entry === "object" ? entry.operations : [];
    return operations.find((each) => each.type === "trim")?.fromSlot ?? throughSlot + 1;
  }
}

/**
 * Whether the key is under `snapshots/` or `tables/`. Any other key in a trim is ignored, whichever
 * version has written it.
 */
function isDeletable(key: string): boolean {
  return key.startsWith(SNAPSHOT_PREFIX) || key.startsWith(TABLE_PREFIX);
}

function trimRefusedError(trim: PendingTrim, why: string): MetaMasterError {
  return new MetaMasterError(
    "TrimRefused",
    `The trim in slot ${trim.slot} was not executed: ${why}.`,
    { details: { slot: trim.slot } },
  );
}
