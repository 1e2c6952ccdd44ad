import type { Compression } from "../base/compression.ts";
import { MetaMasterError, isKind } from "../base/errors.ts";
import type { Bucket, ListedObject } from "../bucket/bucket.ts";
import { pagesOf } from "../bucket/list-pages.ts";
import { ENTRY_OBJECT_BYTES_MAX, decodeEntryLinks } from "./format/entry-codec.ts";
import { SNAPSHOT_PREFIX, logKey, snapshotKey, type Position } from "./format/entry.ts";
import { SNAPSHOT_BYTES_MAX, decodeSnapshot, type Snapshot } from "./format/snapshot.ts";
import type { SnapshotReader } from "./log-types.ts";
import { slotIn } from "./own-objects.ts";
import { putDefaults, readSlot } from "./slot-put.ts";
import { isMisplaced, isUnusableObject, Strays } from "./strays.ts";

export interface SnapshotReaderDeps {
  /** uid. */
  readonly cluster: string;
  readonly bucket: Bucket;
  readonly compression: Compression;
  readonly strays?: Strays | undefined;
}

/** The caller retries transient errors. */
export class BucketSnapshotReader implements SnapshotReader {
  readonly #deps: SnapshotReaderDeps;
  readonly #strays: Strays;
  /** The slot of the last snapshot that was read. The log has reached it. */
  #readSlot = -1;

  constructor(deps: SnapshotReaderDeps) {
    this.#deps = deps;
    this.#strays = deps.strays ?? new Strays();
  }

  async list(signal: AbortSignal, knownSlot?: number): Promise<readonly number[]> {
    return [...(await this.listTimes(signal, knownSlot)).keys()];
  }

  /** Like `list`, with the time at which the store received each snapshot. */
  async listTimes(signal: AbortSignal, knownSlot = -1): Promise<ReadonlyMap<number, number>> {
    const listed: (readonly [number, ListedObject])[] = [];
    for await (const page of pagesOf(this.#deps.bucket, SNAPSHOT_PREFIX, signal)) {
      for (const object of page) {
        const slot = slotIn(object.key);
        if (slot !== undefined) listed.push([slot, object]);
      }
    }
    for (let last = listed.at(-1); last !== undefined; last = listed.at(-1)) {
      if (
        last[0] <= knownSlot ||
        last[0] === this.#readSlot ||
        (await this.#isInHistory(...last, signal))
      )
        break;
      listed.pop();
    }
    return new Map(listed.map(([slot, { modifiedMs }]) => [slot, modifiedMs]));
  }

  async read(slot: number, signal: AbortSignal): Promise<Snapshot | undefined> {
    for (let attempt = 1; ; attempt++) {
      try {
        return await this.#read(slot, signal);
      } catch (error) {
        if (attempt === 2 || !isKind(error, "corrupt") || isMisplaced(error)) throw error;
      }
    }
  }

  async #isInHistory(slot: number, object: ListedObject, signal: AbortSignal): Promise<boolean> {
    const found = await this.#strays.inspect(object, () => this.read(slot, signal));
    // One that was trimmed since the listing has a successor.
    if (found === "ours" || found === "gone") return true;
    if (!isMisplaced(found) && (await this.#mayBeInLog(slot, signal))) return true;
    this.#strays.add(object, found);
    return false;
  }

  /**
   * A trimmed log always has the entry after its newest snapshot. A member that lacks the newest
   * key can read neither of them, and must not take the trimmed slots for the end of the log.
   */
  async #mayBeInLog(slot: number, signal: AbortSignal): Promise<boolean> {
    const { bucket, cluster } = this.#deps;
    const next = await readSlot(bucket, slot + 1, putDefaults.tryMs, signal);
    if (next !== undefined && next.header === undefined) return true;
    const header = (next ?? (await readSlot(bucket, slot, putDefaults.tryMs, signal)))?.header;
    return header?.cluster === cluster && header.slot === (next === undefined ? slot : slot + 1);
  }

  async #read(slot: number, signal: AbortSignal): Promise<Snapshot | undefined> {
    const { bucket, compression, cluster } = this.#deps;
    const key = snapshotKey(slot);
    const bytes = await bucket.get(key, { maxBytes: SNAPSHOT_BYTES_MAX, signal });
    if (bytes === undefined) return undefined;
    const snapshot = await decodeSnapshot(bytes, key, compression);
    if (snapshot.cluster !== cluster)
      throw misplaced(key, `a snapshot of the cluster ${snapshot.cluster}, not ${cluster}`);
    if (snapshot.position.slot !== slot)
      throw misplaced(key, `the snapshot of slot ${snapshot.position.slot}`);
    if (await this.#isOfAnotherLog(snapshot.position, signal))
      throw misplaced(key, "a snapshot of another log, for example of a copy of this cluster");
    this.#readSlot = slot;
    return snapshot;
  }

  /**
   * The entry in the slot and the next one both name the position's digest. One that agrees is
   * enough: the other may be a void claim in a slot that was trimmed or lost.
   */
  async #isOfAnotherLog({ slot, chain }: Position, signal: AbortSignal): Promise<boolean> {
    const own = await this.#linksOf(slot, signal);
    const ownChain = own === "unreadable" ? undefined : own?.chain;
    if (ownChain === chain) return false;
    const next = await this.#linksOf(slot + 1, signal);
    if (next === "unreadable") return false;
    const named = next?.previous ?? ownChain;
    return named !== undefined && named !== chain;
  }

  /** Undefined if the slot holds no entry of this cluster. An unreadable one might agree. */
  async #linksOf(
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

function misplaced(key: string, what: string): MetaMasterError {
  return new MetaMasterError("SnapshotCorrupt", `${key} holds ${what}.`, {
    details: { key, isMisplaced: true },
    hint: "Objects were copied into snapshots/. If one of this cluster was replaced, restore it from the bucket's versions.",
  });
}
