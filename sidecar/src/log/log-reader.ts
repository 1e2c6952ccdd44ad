import type { Clock } from "../base/clock.ts";
import type { Compression } from "../base/compression.ts";
import { eachParallel } from "../base/concurrency/each-parallel.ts";
import { CANCELLED, Scope } from "../base/concurrency/scope.ts";
import { MetaMasterError, hasCode, isKind } from "../base/errors.ts";
import { freeMemory } from "../base/system/free-memory.ts";
import type { Bucket, ListedObject } from "../bucket/bucket.ts";
import { ENTRY_OBJECT_BYTES_MAX, decodeEntry } from "./format/entry-codec.ts";
import { LOG_PREFIX, MIB, logKey, type Position, type ReadEntry } from "./format/entry.ts";
import { clusterDeletedError, readCluster } from "./cluster-identity.ts";
import { probeLaterSlots } from "./end-hint.ts";
import { trimmedAway } from "./entry-stream.ts";
import type { ClusterIdentity, LogReader } from "./log-types.ts";
import { slotIn } from "./own-objects.ts";
import { BucketSnapshotReader } from "./snapshot-reader.ts";
import { isMisplaced, Strays, type Inspected } from "./strays.ts";

/**
 * An unreadable object at most this many slots after an empty slot may be a damaged entry after a
 * gap. Further ahead it is ignored as a stray, an object that is not part of this log.
 */
export const DOUBT_SLOTS = 32;
/** How many objects after an empty slot are listed and read. A failover waits for these reads. */
const INSPECTED_MAX = 32;
/** A listing that takes longer may be crossing delete markers. */
const SLOW_LISTING_MS = 2000;
const PARALLEL_READS = 8;
/**
 * Entries of any size are prefetched this many slots ahead. Beyond that, the limit is
 * `FAR_BYTES_MAX`, because large entries may follow a small one.
 */
const NEAR_SLOTS = 8;
const FAR_BYTES_MAX = MIB / 2;
/**
 * How slowly prefetching starts for a reader that has just been at the end of the log: one slot
 * after `first` small entries, and one more after each `step`. Such a reader is soon at the end
 * again, and each prefetch past the end wastes a request.
 */
const SLOW_PREFETCH = { first: 16, step: 4 };

/** The result of a prefetch. Undefined means that the slot was empty. */
/** A usual takeover stores the last writes in one or two entries, and then a release. */
const OWN_ENTRIES_MAX = 4;

type Prefetched = Uint8Array | undefined | "failed";

export interface LogReaderConfig {
  /** The most entries that are prefetched while catching up. */
  readonly readAhead: number;
  /** The most bytes that are prefetched, estimated by the size of the last entry. */
  readonly readAheadBytes: number;
}

const logReaderDefaults: LogReaderConfig = { readAhead: 8, readAheadBytes: 32 * MIB };

export interface LogReaderDeps {
  readonly cluster: ClusterIdentity;
  readonly bucket: Bucket;
  readonly compression: Compression;
  /** Lets `findGap` try a second listing if the first is slow. Without a clock it just waits. */
  readonly clock?: Pick<Clock, "after">;
  /** Called for a corrupt object before it is fetched a second time. */
  readonly onCorrupt?: ((error: MetaMasterError) => void) | undefined;
  readonly strays?: Strays | undefined;
}

/**
 * Reads and verifies log entries from the bucket, and prefetches while it catches up. A corrupt
 * entry is fetched a second time. The caller retries transient errors.
 */
export class BucketLogReader implements LogReader {
  readonly cluster: ClusterIdentity;
  readonly #config: LogReaderConfig;
  readonly #deps: LogReaderDeps;
  readonly #strays: Strays;
  readonly #snapshots: BucketSnapshotReader;
  /** Prefetched bytes by slot. If a prefetch fails or finds nothing, the slot is fetched again. */
  readonly #prefetched = new Map<number, Promise<Prefetched>>();
  /** Slots that are too large to be prefetched until they are near. */
  readonly #large = new Set<number>();
  /** Copies of entries that this process has just stored, by slot, until `next` has read them. */
  readonly #own = new Map<number, Uint8Array>();
  #lastFound = -2;
  #foundInARow = 0;
  /** The last slot that was empty when it was read or prefetched. */
  #lastEmpty = -2;
  /** The last slot that `read` has found. */
  #lastRead = -2;

  constructor(deps: LogReaderDeps, config: LogReaderConfig = logReaderDefaults) {
    this.cluster = deps.cluster;
    this.#config = config;
    this.#deps = deps;
    const strays = deps.strays ?? new Strays();
    this.#strays = strays;
    this.#snapshots = new BucketSnapshotReader({ ...deps, cluster: deps.cluster.uid, strays });
  }

  /**
   * Keeps a copy of an entry that this process has stored for another member's epoch, so that
   * following the log needs no request for it. Keeps only the first few.
   */
  keepOwnEntry(slot: number, bytes: Uint8Array): void {
    if (this.#own.size < OWN_ENTRIES_MAX) this.#own.set(slot, Buffer.from(bytes));
  }

  /**
   * Reads the entry after `position`, verifies that it follows that position, and may prefetch
   * later slots. Returns undefined if the slot is empty. `LogReader.next` lists the errors.
   */
  async next(position: Position, signal: AbortSignal): Promise<ReadEntry | undefined> {
    const slot = position.slot + 1;
    const own = this.#own.get(slot);
    if (own === undefined) this.#own.clear();
    else this.#own.delete(slot);
    const entry = await (own ? this.#read(slot, own, signal) : this.#readAndPrefetch(slot, signal));
    if (entry === undefined || entry.header.previous === position.chain) return entry;

    // The digests don't match. That is no damage if the slots are trimmed, because a frozen member
    // may have filled one of the two after its deletion.
    const newest = (await this.#snapshots.list(signal, position.slot)).at(-1) ?? -1;
    const snapshot = newest > position.slot && (await this.#snapshots.read(newest, signal));
    const isTrimmed = snapshot && Math.max(0, position.slot) <= snapshot.trimmedThrough;
    throw isTrimmed ? trimmedAway(position) : chainBrokenError(entry, position);
  }

  /**
   * Reads and verifies the entry in `slot`, except for its link to the previous entry. Returns
   * undefined if the slot is empty. Calls for consecutive slots start prefetching.
   */
  async read(slot: number, signal: AbortSignal): Promise<ReadEntry | undefined> {
    const isNext = slot === this.#lastRead + 1;
    const entry = isNext
      ? await this.#readAndPrefetch(slot, signal)
      : await this.#read(slot, undefined, signal);
    this.#lastRead = entry === undefined ? -2 : slot;
    return entry;
  }

  /**
   * Reads a slot, from prefetched bytes if there are any. If the slots before it were read in
   * order, it also starts to prefetch the next ones. Returns undefined if the slot is empty.
   */
  async #readAndPrefetch(slot: number, signal: AbortSignal): Promise<ReadEntry | undefined> {
    const wasPrefetched = this.#prefetched.has(slot);
    const ahead = await this.#takePrefetched(slot);
    const entry = await this.#read(slot, ahead === "failed" ? undefined : ahead, signal);
    if (entry === undefined || (wasPrefetched && ahead === undefined)) {
      this.#foundInARow = 0;
      this.#lastEmpty = slot;
    }
    if (entry === undefined) return undefined;

    this.#foundInARow = slot === this.#lastFound + 1 ? this.#foundInARow + 1 : 1;
    this.#lastFound = slot;
    this.#prefetch(entry, signal);
    return entry;
  }

  /**
   * Finds out why a slot is empty, by looking for later entries and snapshots. Returns undefined at
   * the end of the log, or if the slot was filled in the meantime. Returns `trimmed` if log objects
   * follow and a snapshot covers the slot. Throws `LogGap` (corrupt) if entries were or may have
   * been lost, or `ClusterDeleted` if `cluster.json` is gone too. With `isWriter` it also looks for
   * entries that the store doesn't list yet.
   */
  async findGap(
    slot: number,
    signal: AbortSignal,
    isWriter = false,
  ): Promise<"trimmed" | undefined> {
    const { bucket } = this.#deps;
    const [listed, probed] = await Promise.all([
      this.#listAfter(slot, signal),
      isWriter ? probeLaterSlots(bucket, slot, signal) : [],
    ]);
    const byKey = new Map([...probed, ...listed].map((object) => [object.key, object]));
    const objects = [...byKey.values()].toSorted((a, b) => (a.key < b.key ? -1 : 1));
    // The slot may have been written since `next` read it.
    if (objects.length === 0 || (await bucket.head(logKey(slot), { signal })) !== undefined) {
      return undefined;
    }

    // The prefix may have been emptied, and another cluster may have started here since.
    const identity = await readCluster(bucket, signal, this.cluster.uid);
    const behind = await this.#findLaterEntry(slot, objects, signal);
    const isCovered = ((await this.#snapshots.list(signal, slot - 1)).at(-1) ?? -1) >= slot;
    if (!isCovered && behind === undefined) return undefined;

    // If only strays follow, the primary may have written the slot and a snapshot in the meantime.
    const isProven = behind !== undefined && behind.error === undefined;
    if (!isProven && (await bucket.head(logKey(slot), { signal })) !== undefined) return undefined;

    if (isCovered || behind === undefined) return "trimmed";
    if (identity === undefined) throw await clusterDeletedError(bucket, signal);
    // The later object may be intact, and only an encryption key or a permission may be missing.
    if (behind.error?.kind === "invalid") throw behind.error;
    throw logGapError(slot, behind, bucket.url);
  }

  /**
   * Lists up to `INSPECTED_MAX` log objects after `slot`, though not always the nearest ones. If
   * the listing is slow, a second one starts at the newest snapshot, and the first result wins. In
   * a versioned bucket, a listing from a trimmed slot crosses a delete marker for each deleted
   * entry, while one from the newest snapshot crosses none.
   */
  async #listAfter(slot: number, signal: AbortSignal): Promise<readonly ListedObject[]> {
    const { bucket, clock } = this.#deps;
    const scope = new Scope(signal);
    const list = async (after: number) => {
      const call = { startAfter: logKey(after), limit: INSPECTED_MAX, signal: scope.signal };
      return (await bucket.list(LOG_PREFIX, call)).objects;
    };

    const near = list(slot);
    const slow = Promise.withResolvers<void>();
    const timer = clock?.after(SLOW_LISTING_MS, slow.resolve);
    const far = slow.promise.then(async () => {
      const newest = (await this.#snapshots.list(scope.signal, slot)).at(-1) ?? -1;
      const objects = newest > slot ? await list(newest - 1) : [];
      return objects.length > 0 ? objects : await near;
    });

    return await Promise.race([near, far]).finally(() => {
      timer?.cancel();
      scope.abort(CANCELLED);
    });
  }

  /**
   * Reads the objects after an empty slot, and returns the first one that is an entry of this log.
   * Failing that, it returns a nearby unreadable object with its error, or undefined. The unusable
   * objects that it passes in this second search are reported as strays.
   */
  async #findLaterEntry(
    empty: number,
    objects: readonly ListedObject[],
    signal: AbortSignal,
  ): Promise<LaterEntry | undefined> {
    const found = new Map<ListedObject, Inspected>();
    const inspect = async (object: ListedObject, inner: AbortSignal): Promise<void> => {
      const slot = slotIn(object.key);
      if (slot === undefined) return;
      found.set(
        object,
        await this.#strays.inspect(object, () => this.#read(slot, undefined, inner)),
      );
    };

    // The first one is usually enough.
    for (const batch of [objects.slice(0, 1), objects.slice(1)]) {
      await eachParallel(batch, PARALLEL_READS, signal, inspect);
      const ours = batch.find((object) => found.get(object) === "ours");
      if (ours !== undefined) return { key: ours.key };
    }

    for (const object of objects) {
      const error = found.get(object);
      if (!(error instanceof MetaMasterError)) continue;
      const isNear = object.key <= logKey(empty + DOUBT_SLOTS);
      if (isNear && !isMisplaced(error)) return { key: object.key, error };
      this.#strays.add(object, error);
    }
    return undefined;
  }

  /**
   * Removes the slot's prefetch from the cache, and returns its result, if any. It also drops the
   * prefetched slots that will not be read next.
   */
  async #takePrefetched(slot: number): Promise<Prefetched> {
    const ahead = this.#prefetched.get(slot);
    this.#large.delete(slot);
    for (const known of this.#prefetched.keys()) {
      if (known <= slot || slot !== this.#lastFound + 1) this.#prefetched.delete(known);
    }
    return await ahead;
  }

  /**
   * Starts to fetch the slots after `last` in the background. The more entries were found in a row,
   * the further it reads ahead, within the configured limits.
   */
  #prefetch(last: ReadEntry, signal: AbortSignal): void {
    const { readAhead, readAheadBytes } = this.#config;
    const before = this.#foundInARow - 1;
    const isSparing = last.position.slot - before === this.#lastEmpty && last.size < FAR_BYTES_MAX;
    const count = Math.min(
      readAhead,
      isSparing ? 1 + Math.floor((before - SLOW_PREFETCH.first) / SLOW_PREFETCH.step) : before,
      Math.floor(readAheadBytes / last.size),
    );

    for (let slot = last.position.slot + 1; slot <= last.position.slot + count; slot++) {
      const isNear = slot <= last.position.slot + NEAR_SLOTS;
      if (this.#prefetched.has(slot) || (!isNear && this.#large.has(slot))) continue;
      const fetched = this.#fetch(slot, signal, isNear ? ENTRY_OBJECT_BYTES_MAX : FAR_BYTES_MAX);
      this.#prefetched.set(
        slot,
        fetched.catch((error: unknown) => {
          if (!isNear && hasCode(error, "ObjectTooLarge") && this.#prefetched.delete(slot)) {
            this.#large.add(slot);
          }
          return "failed" as const;
        }),
      );
    }
  }

  /** Downloads the bytes in a slot without verifying them. Undefined if the slot is empty. */
  async #fetch(
    slot: number,
    signal: AbortSignal,
    maxBytes = ENTRY_OBJECT_BYTES_MAX,
  ): Promise<Uint8Array | undefined> {
    return await this.#deps.bucket.get(logKey(slot), { maxBytes, signal });
  }

  /**
   * Decodes the entry in `slot` from the prefetched bytes `ahead`, or else downloads it. A corrupt
   * object is reported to `onCorrupt` and fetched once more. Undefined if the slot is empty.
   */
  async #read(
    slot: number,
    ahead: Uint8Array | undefined,
    signal: AbortSignal,
  ): Promise<ReadEntry | undefined> {
    signal.throwIfAborted();
    try {
      return await this.#decode(slot, ahead ?? (await this.#fetch(slot, signal)));
    } catch (error) {
      if (!isKind(error, "corrupt")) throw error;
      if (isMisplaced(error)) {
        // The whole prefix may belong to another cluster by now.
        await readCluster(this.#deps.bucket, signal, this.cluster.uid);
        throw error;
      }
      this.#deps.onCorrupt?.(error);
      return await this.#decode(slot, await this.#fetch(slot, signal));
    }
  }

  /**
   * Decodes an entry, and throws `EntryCorrupt` unless it belongs to this cluster and slot. It
   * frees the memory of `bytes`, so the caller must not use them afterwards.
   */
  async #decode(slot: number, bytes: Uint8Array | undefined): Promise<ReadEntry | undefined> {
    if (bytes === undefined) return undefined;
    const key = logKey(slot);
    const size = bytes.length;
    const { header, operations, chain } = await decodeEntry(bytes, key, this.#deps.compression);
    freeMemory(bytes);

    if (header.cluster !== this.cluster.uid) {
      throw misplacedEntryError(
        key,
        `an entry of the cluster ${header.cluster}, not ${this.cluster.uid}`,
      );
    }
    if (header.slot !== slot) throw misplacedEntryError(key, `the entry of slot ${header.slot}`);
    return { header, operations, position: { slot, chain }, size };
  }
}

/** Builds the error for an intact entry that belongs to another cluster or slot. */
function misplacedEntryError(key: string, what: string): MetaMasterError {
  return new MetaMasterError("EntryCorrupt", `${key} holds ${what}.`, {
    details: { key, isMisplaced: true },
    hint: "It was copied there, or another cluster writes below this prefix. If it has replaced an entry, the writes in that entry are lost unless you restore the object from the bucket's versions. Otherwise remove it.",
  });
}

/** An object after an empty slot that is, or may be, an entry of this log. */
interface LaterEntry {
  readonly key: string;
  /** Why it can't be read. */
  readonly error?: MetaMasterError;
}

/** Builds the error for an empty slot that is followed by an entry or by an unreadable object. */
function logGapError(slot: number, { key, error }: LaterEntry, url: string): MetaMasterError {
  const details = { slot, behind: key };
  if (error !== undefined) {
    return new MetaMasterError(
      "LogGap",
      `${logKey(slot)} is missing in ${url}, and ${key} after it can't be read. It may be a damaged entry after lost ones.`,
      {
        cause: error,
        details,
        hint: `If this cluster wrote ${key}, the writes from slot ${slot} on are lost unless you restore the objects from the bucket's versions. If another program wrote it, remove it.`,
      },
    );
  }
  return new MetaMasterError(
    "LogGap",
    `${logKey(slot)} is missing in ${url}. The log continues at ${key}, and no snapshot covers the gap.`,
    { details },
  );
}

/** Builds the error for an entry whose `previous` digest is not that of `position`. */
function chainBrokenError(entry: ReadEntry, position: Position): MetaMasterError {
  const { slot } = entry.position;
  return new MetaMasterError(
    "ChainBroken",
    `The entry in slot ${slot} does not follow the entry in slot ${position.slot} that this member has read.`,
    { details: { slot, previous: entry.header.previous, expected: position.chain } },
  );
}

/** Reads the slot from the key of a log entry. Throws `LogKeyInvalid` (corrupt). */
export function slotOfLogKey(key: string, url: string): number {
  const slot = slotIn(key);
  if (slot !== undefined) return slot;
  throw new MetaMasterError("LogKeyInvalid", `${key} in ${url} is not a valid log key.`, {
    details: { key },
  });
}
