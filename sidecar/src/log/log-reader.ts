import type { Clock } from "../base/clock.ts";
import type { Compression } from "../base/compression.ts";
import { eachParallel } from "../base/concurrency/each-parallel.ts";
import { CANCELLED, Scope } from "../base/concurrency/scope.ts";
import { MetaMasterError, hasCode, isKind } from "../base/errors.ts";
import { freeMemory } from "../base/system/free-memory.ts";
import type { Bucket, ListedObject } from "../bucket/bucket.ts";
import { ENTRY_OBJECT_BYTES_MAX, decodeEntry } from "./format/entry-codec.ts";
import { LOG_PREFIX, MIB, logKey, type Position, type ReadEntry } from "./format/entry.ts";
import { clusterGone, readCluster } from "./cluster-identity.ts";
import { probeLaterSlots } from "./end-hint.ts";
import { trimmedAway } from "./entry-stream.ts";
import type { ClusterIdentity, LogReader } from "./log-types.ts";
import { slotIn } from "./own-objects.ts";
import { BucketSnapshotReader } from "./snapshot-reader.ts";
import { isMisplaced, Strays, type Inspected } from "./strays.ts";

/**
 * An unreadable object that is at most this many slots after an empty one may be a damaged entry
 * after lost ones. Further ahead it is a stray.
 */
export const DOUBT_SLOTS = 32;
/** How many objects after an empty slot are read. A failover waits for it. */
const INSPECTED_MAX = 32;
/** A listing that takes longer may be crossing delete markers. */
const SLOW_LISTING_MS = 2000;
const PARALLEL_READS = 8;
/** Further ahead only small entries are prefetched, because large ones may follow a small one. */
const NEAR_SLOTS = 8;
const FAR_BYTES_MAX = MIB / 2;
/**
 * A reader that was at the end of the log is soon there again, and each prefetch past the end costs
 * a request. So it prefetches one slot after `first` small entries, and one more after each
 * `step`.
 */
const SPARING = { first: 16, step: 4 };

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
  /** Without it, `findGap` waits for a slow listing. */
  readonly clock?: Pick<Clock, "after">;
  /** Called for a corrupt object before it is fetched a second time. */
  readonly onCorrupt?: ((error: MetaMasterError) => void) | undefined;
  readonly strays?: Strays | undefined;
}

/**
 * Reads and verifies log entries from the bucket. It fetches each slot once per call. The caller
 * retries transient errors.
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

  async next(position: Position, signal: AbortSignal): Promise<ReadEntry | undefined> {
    const entry = await this.#readOn(position.slot + 1, signal);
    if (entry === undefined || entry.header.previous === position.chain) return entry;
    // A frozen member may have filled one of the two slots after its deletion.
    const newest = (await this.#snapshots.list(signal, position.slot)).at(-1) ?? -1;
    const snapshot = newest > position.slot && (await this.#snapshots.read(newest, signal));
    const isTrimmed = snapshot && Math.max(0, position.slot) <= snapshot.trimmedThrough;
    throw isTrimmed ? trimmedAway(position) : chainBroken(entry, position);
  }

  async read(slot: number, signal: AbortSignal): Promise<ReadEntry | undefined> {
    const isNext = slot === this.#lastRead + 1;
    const entry = isNext
      ? await this.#readOn(slot, signal)
      : await this.#read(slot, undefined, signal);
    this.#lastRead = entry === undefined ? -2 : slot;
    return entry;
  }

  /** Reads a slot and, if the slots before it were read too, the next ones in advance. */
  async #readOn(slot: number, signal: AbortSignal): Promise<ReadEntry | undefined> {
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
    if (objects.length === 0 || (await bucket.head(logKey(slot), { signal })) !== undefined)
      return undefined;
    // The prefix may have been emptied, and another cluster may have started here since.
    const identity = await readCluster(bucket, signal, this.cluster.uid);
    const behind = await this.#findLaterEntry(slot, objects, signal);
    const isCovered = ((await this.#snapshots.list(signal, slot - 1)).at(-1) ?? -1) >= slot;
    if (!isCovered && behind === undefined) return undefined;
    // If only strays follow, the primary may have written the slot and a snapshot in the meantime.
    const isProven = behind !== undefined && behind.error === undefined;
    if (!isProven && (await bucket.head(logKey(slot), { signal })) !== undefined) return undefined;
    if (isCovered || behind === undefined) return "trimmed";
    if (identity === undefined) throw await clusterGone(bucket, signal);
    // A key or a permission may be all that is missing.
    if (behind.error?.kind === "invalid") throw behind.error;
    throw logGap(slot, behind, bucket.url);
  }

  /**
   * Some objects after a slot. In a bucket with versions, a listing from a trimmed slot crosses a
   * delete marker for each entry since then. One from the newest snapshot crosses none.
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

  /** The first of the objects after an empty slot that is, or may be, an entry of this log. */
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
   * The prefetched bytes of the slot, if any. Drops prefetched slots that will not be read next.
   */
  async #takePrefetched(slot: number): Promise<Prefetched> {
    const ahead = this.#prefetched.get(slot);
    this.#large.delete(slot);
    for (const known of this.#prefetched.keys())
      if (known <= slot || slot !== this.#lastFound + 1) this.#prefetched.delete(known);
    return await ahead;
  }

  #prefetch(last: ReadEntry, signal: AbortSignal): void {
    const { readAhead, readAheadBytes } = this.#config;
    const before = this.#foundInARow - 1;
    const isSparing = last.position.slot - before === this.#lastEmpty && last.size < FAR_BYTES_MAX;
    const count = Math.min(
      readAhead,
      isSparing ? 1 + Math.floor((before - SPARING.first) / SPARING.step) : before,
      Math.floor(readAheadBytes / last.size),
    );
    for (let slot = last.position.slot + 1; slot <= last.position.slot + count; slot++) {
      const isNear = slot <= last.position.slot + NEAR_SLOTS;
      if (this.#prefetched.has(slot) || (!isNear && this.#large.has(slot))) continue;
      const fetched = this.#fetch(slot, signal, isNear ? ENTRY_OBJECT_BYTES_MAX : FAR_BYTES_MAX);
      this.#prefetched.set(
        slot,
        fetched.catch((error: unknown) => {
          if (!isNear && hasCode(error, "ObjectTooLarge") && this.#prefetched.delete(slot))
            this.#large.add(slot);
          return "failed" as const;
        }),
      );
    }
  }

  async #fetch(
    slot: number,
    signal: AbortSignal,
    maxBytes = ENTRY_OBJECT_BYTES_MAX,
  ): Promise<Uint8Array | undefined> {
    return await this.#deps.bucket.get(logKey(slot), { maxBytes, signal });
  }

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

  async #decode(slot: number, bytes: Uint8Array | undefined): Promise<ReadEntry | undefined> {
    if (bytes === undefined) return undefined;
    const key = logKey(slot);
    const size = bytes.length;
    const { header, operations, chain } = await decodeEntry(bytes, key, this.#deps.compression);
    freeMemory(bytes);
    if (header.cluster !== this.cluster.uid)
      throw misplaced(key, `an entry of the cluster ${header.cluster}, not ${this.cluster.uid}`);
    if (header.slot !== slot) throw misplaced(key, `the entry of slot ${header.slot}`);
    return { header, operations, position: { slot, chain }, size };
  }
}

function misplaced(key: string, what: string): MetaMasterError {
  return new MetaMasterError("EntryCorrupt", `${key} holds ${what}.`, {
    details: { key, isMisplaced: true },
    hint: "It was copied there, or another cluster writes below this prefix. If it has replaced an entry, the writes in that entry are lost unless you restore the object from the bucket's versions. Otherwise remove it.",
  });
}

interface LaterEntry {
  readonly key: string;
  /** Why it can't be read. */
  readonly error?: MetaMasterError;
}

function logGap(slot: number, { key, error }: LaterEntry, url: string): MetaMasterError {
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

function chainBroken(entry: ReadEntry, position: Position): MetaMasterError {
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
