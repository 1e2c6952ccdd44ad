import type { Compression } from "../base/compression.ts";
import { MetaMasterError, isKind } from "../base/errors.ts";
import type { Bucket, ListedObject } from "../bucket/bucket.ts";
import { listPages } from "../bucket/list-pages.ts";
import { ENTRY_OBJECT_BYTES_MAX, decodeEntryLinks } from "./format/entry-codec.ts";
import { SNAPSHOT_PREFIX, logKey, snapshotKey, type Position } from "./format/entry.ts";
import { SNAPSHOT_BYTES_MAX, decodeSnapshot, type Snapshot } from "./format/snapshot.ts";
import type { SnapshotReader } from "./log-types.ts";
import { slotIn } from "./own-objects.ts";
import { putDefaults, readSlot } from "./slot-put.ts";
import { isMisplaced, isUnusableObject, Strays } from "./strays.ts";

export interface SnapshotReaderDeps {
  /** The cluster's uid. */
  readonly cluster: string;
  readonly bucket: Bucket;
  readonly compression: Compression;
  readonly strays?: Strays | undefined;
}

/** Lists, reads and verifies the snapshots in the bucket. The caller retries transient errors. */
export class BucketSnapshotReader implements SnapshotReader {
  readonly #deps: SnapshotReaderDeps;
  readonly #strays: Strays;
  /** The slot of the last snapshot that was read. The log has reached it. */
  #lastVerifiedSlot = -1;

  constructor(deps: SnapshotReaderDeps) {
    this.#deps = deps;
    this.#strays = deps.strays ?? new Strays();
  }

  /**
   * Lists the slots of the snapshots in ascending order. Objects at the end that don't belong to
   * this log ("strays") are reported and left out. Slots up to `knownSlot` are trusted without a
   * read.
   */
  async list(signal: AbortSignal, knownSlot?: number): Promise<readonly number[]> {
    return [...(await this.listTimes(signal, knownSlot)).keys()];
  }

  /**
   * Lists the snapshots like `list`, as a map from each slot to the time at which the store
   * received the snapshot, in ms since 1970.
   */
  async listTimes(signal: AbortSignal, knownSlot = -1): Promise<ReadonlyMap<number, number>> {
    const listed: (readonly [number, ListedObject])[] = [];
    for await (const page of listPages(this.#deps.bucket, SNAPSHOT_PREFIX, signal)) {
      for (const object of page) {
        const slot = slotIn(object.key);
        if (slot !== undefined) listed.push([slot, object]);
      }
    }

    // Drop strays from the end, until the newest snapshot belongs to this log.
    for (let last = listed.at(-1); last !== undefined; last = listed.at(-1)) {
      const [slot, object] = last;
      const isKnown = slot <= knownSlot || slot === this.#lastVerifiedSlot;
      if (isKnown || (await this.#acceptOrReportStray(slot, object, signal))) break;
      listed.pop();
    }
    return new Map(listed.map(([slot, { modifiedMs }]) => [slot, modifiedMs]));
  }

  /**
   * Reads and verifies the snapshot at `slot`, or returns undefined if there is none. A corrupt
   * object is fetched a second time before this throws `SnapshotCorrupt`.
   */
  async read(slot: number, signal: AbortSignal): Promise<Snapshot | undefined> {
    for (let attempt = 1; ; attempt++) {
      try {
        return await this.#read(slot, signal);
      } catch (error) {
        if (attempt === 2 || !isKind(error, "corrupt") || isMisplaced(error)) throw error;
      }
    }
  }

  /**
   * Reads a listed snapshot, and returns true if it belongs, or may belong, to this log. Otherwise
   * it reports the object as a stray and returns false.
   */
  async #acceptOrReportStray(
    slot: number,
    object: ListedObject,
    signal: AbortSignal,
  ): Promise<boolean> {
    const found = await this.#strays.inspect(object, () => this.read(slot, signal));
    // If the snapshot was trimmed since the listing, a newer one exists.
    if (found === "ours" || found === "gone") return true;
    if (!isMisplaced(found) && (await this.#mayBeInLog(slot, signal))) return true;
    this.#strays.add(object, found);
    return false;
  }

  /**
   * Whether the log may have reached the slot of an unreadable snapshot, judging by the objects in
   * that slot and the next.
   *
   * A trimmed log always has the entry after its newest snapshot. That entry counts even if it is
   * unreadable too, because a member that lacks the newest encryption key must not take the trimmed
   * slots for the end of the log.
   */
  async #mayBeInLog(slot: number, signal: AbortSignal): Promise<boolean> {
    const { bucket, cluster } = this.#deps;
    const next = await readSlot(bucket, slot + 1, putDefaults.tryMs, signal);
    if (next !== undefined && next.header === undefined) return true;
    const header = (next ?? (await readSlot(bucket, slot, putDefaults.tryMs, signal)))?.header;
    return header?.cluster === cluster && header.slot === (next === undefined ? slot : slot + 1);
  }

  /**
   * Downloads and decodes a snapshot once, and remembers its slot as verified. Throws
   * `SnapshotCorrupt` unless it belongs to this cluster, slot and log. Undefined if it is missing.
   */
  async #read(slot: number, signal: AbortSignal): Promise<Snapshot | undefined> {
    const { bucket, compression, cluster } = this.#deps;
    const key = snapshotKey(slot);
    const bytes = await bucket.get(key, { maxBytes: SNAPSHOT_BYTES_MAX, signal });
    if (bytes === undefined) return undefined;
    const snapshot = await decodeSnapshot(bytes, key, compression);

    if (snapshot.cluster !== cluster) {
      throw misplacedSnapshotError(
        key,
        `a snapshot of the cluster ${snapshot.cluster}, not ${cluster}`,
      );
    }
    if (snapshot.position.slot !== slot) {
      throw misplacedSnapshotError(key, `the snapshot of slot ${snapshot.position.slot}`);
    }
    if (await this.#isOfAnotherLog(snapshot.position, signal)) {
      throw misplacedSnapshotError(
        key,
        "a snapshot of another log, for example of a copy of this cluster",
      );
    }

    this.#lastVerifiedSlot = slot;
    return snapshot;
  }

  /**
   * Reads the log to tell whether it contradicts a snapshot's position. Both the entry in that slot
   * and the next entry can confirm the position's digest. One that agrees is enough, because the
   * other may be a void claim in a slot that was trimmed or lost. Returns false if neither exists,
   * or if the next entry is unreadable.
   */
  async #isOfAnotherLog({ slot, chain }: Position, signal: AbortSignal): Promise<boolean> {
    const own = await this.#readLinks(slot, signal);
    const ownChain = own === "unreadable" ? undefined : own?.chain;
    if (ownChain === chain) return false;
    const next = await this.#readLinks(slot + 1, signal);
    if (next === "unreadable") return false;
    const named = next?.previous ?? ownChain;
    return named !== undefined && named !== chain;
  }

  /**
   * Reads the entry in `slot`, and returns its own digest (`chain`) and that of the entry before
   * it. Returns undefined if the slot holds no entry of this cluster, and `unreadable` if that
   * can't be told.
   */
  async #readLinks(
    slot: number,
    signal: AbortSignal,
  ): Promise<{ readonly previous: string; readonly chain: string } | "unreadable" | undefined> {
    const { bucket, cluster } = this.#deps;
    const key = logKey(slot);
    try {
      const bytes = await bucket.get(key, { maxBytes: ENTRY_OBJECT_BYTES_MAX, signal });
      if (bytes === undefined) return undefined;
      const { header, chain } = decodeEntryLinks(bytes, key);
      const isOurs = header.cluster === cluster && header.slot === slot;
      return isOurs ? { previous: header.previous, chain } : undefined;
    } catch (error) {
      // The log reader reports it if the entry is needed.
      if (isUnusableObject(error)) return "unreadable";
      throw error;
    }
  }
}

/** Builds the error for an intact snapshot that belongs to another cluster, slot or log. */
function misplacedSnapshotError(key: string, what: string): MetaMasterError {
  return new MetaMasterError("SnapshotCorrupt", `${key} holds ${what}.`, {
    details: { key, isMisplaced: true },
    hint: "Objects were copied into snapshots/. If one of this cluster was replaced, restore it from the bucket's versions.",
  });
}
