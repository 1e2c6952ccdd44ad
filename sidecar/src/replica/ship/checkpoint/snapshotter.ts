import { Notify } from "../../../base/concurrency/notify.ts";
import { exponentialBackoff } from "../../../base/concurrency/backoff.ts";
import { retry } from "../../../base/concurrency/retry.ts";
import { hasCode, isKind, messageOf, MetaMasterError } from "../../../base/errors.ts";
import type { ByteSource } from "../../../bucket/bucket.ts";
import type { ImagePath, StoredPart } from "../../../log/format/entry.ts";
import { oldestSlotNeeded, partsOf } from "../../../log/format/image.ts";
import type { Base, ImageState, AppendFile } from "../../../log/format/image-state.ts";
import { crcOf, hashOf, type Range } from "../../disk/file-digests.ts";
import type { Appended, NewestSnapshot } from "../../../log/log-types.ts";
import { LogBytes } from "./log-bytes.ts";
import { TableKeys } from "./table-keys.ts";
import type { SnapshotStore, TransferDeps } from "./checkpoint-types.ts";

const TRIES_MAX = 5;
const BACKOFF = { minMs: 1_000, maxMs: 8_000 };

export interface SnapshotterConfig {
  readonly baseAfterSlots: number;
  readonly baseAfterBytes: number;
}

export interface SnapshotterDeps extends TransferDeps {
  /** The durable image. */
  readonly image: { state(): ImageState };
  readonly snapshots: SnapshotStore;
  /** Where a file of the image is on this disk; undefined if it is not configured. */
  readonly toLocal: (file: ImagePath) => string | undefined;
  /** A WAL or MANIFEST on the disk differs from the image. */
  readonly onDiffers: (file: ImagePath) => void;
}

interface StoredBase {
  readonly base: Base;
  readonly firstSlot: number;
  readonly begunAt: number;
  /** For each part: the CRC32C of the file up to its end. */
  readonly checksums: readonly number[];
}

/**
 * A file gets a base only if a restore would read this many times its size from the log. Otherwise
 * large files would be stored again and again.
 */
const WORTH_TIMES = 4;

/**
 * Writes snapshots of the durable image. An old WAL or MANIFEST needs every slot since it began:
 * they can't be trimmed, and a restore reads them all. So its content is stored in base objects,
 * and it needs only the slots after this snapshot. A later base has the same objects and one for
 * the new bytes.
 */
export class Snapshotter {
  /** Notified when `newest` has changed. */
  readonly stored = new Notify();
  readonly #config: SnapshotterConfig;
  readonly #deps: SnapshotterDeps;
  readonly #bases = new Map<ImagePath, StoredBase>();

  readonly #putting = new Set<string>();
  readonly #logBytes: LogBytes;
  readonly #keys: TableKeys;
  /** The bucket has lost slots up to this one; -1: none. */
  #lostThrough = -1;
  #newest: NewestSnapshot | undefined;

  constructor(config: SnapshotterConfig, deps: SnapshotterDeps) {
    this.#config = config;
    this.#deps = deps;
    this.#logBytes = new LogBytes(config.baseAfterSlots + 2);
    this.#keys = new TableKeys(deps.writer.epoch, deps.random);
  }

  /** An entry of this epoch became durable. */
  appended({ position, size }: Appended): void {
    this.#logBytes.wrote(position.slot, size);
  }

  /**
   * Bases of this epoch's snapshots, stored or being stored. No entry refers to them.
   */
  pinnedKeys(): readonly string[] {
    return [
      ...this.#putting,
      ...[...this.#bases.values()].flatMap(({ base }) => base.parts.map(({ key }) => key)),
    ];
  }

  /** The size of an entry of this epoch; undefined if it is not known. */
  entrySize(slot: number): number | undefined {
    return this.#logBytes.of(slot);
  }

  /** The newest snapshot of this epoch. */
  get newest(): NewestSnapshot | undefined {
    return this.#newest;
  }

  /** The next snapshots need no slot up to this one, and none of the bases so far. */
  startOver(lostThrough: number): void {
    this.#lostThrough = Math.max(this.#lostThrough, lostThrough);
    // The last snapshot may still refer to them, so they stay pinned.
    for (const { base } of this.#bases.values())
      for (const { key } of base.parts) this.#putting.add(key);
    this.#bases.clear();
  }

  /** Stores the image as it is at the call. Rejects after a few tries. */
  async store(signal: AbortSignal): Promise<void> {
    const state = this.#deps.image.state();
    const files = new Map(state.files);
    for (const [path, { begunAt }] of this.#bases) {
      const file = files.get(path);
      // A database that was created again reuses the names, but its files begin in other slots.
      if (file?.kind !== "append" || file.firstSlot !== begunAt) this.#bases.delete(path);
    }
    for (const [path, file] of state.files)
      if (file.kind === "append") files.set(path, await this.#withBase(path, file, state, signal));
    const { slot } = state.position;
    const oldest = oldestSlotNeeded({ ...state, files });
    if (oldest <= this.#lostThrough) throw needsLostSlots(slot, oldest);
    await this.#retry(signal, () => this.#deps.snapshots.put({ ...state, files }, signal));
    // An existing snapshot of the same slot is kept.
    if (this.#newest?.slot === slot) return;
    this.#newest = { slot, oldestSlotNeeded: oldest, parts: [...files.values()].flatMap(partsOf) };
    this.stored.notify();
  }

  async #withBase(
    path: ImagePath,
    file: AppendFile,
    state: ImageState,
    signal: AbortSignal,
  ): Promise<AppendFile> {
    const known = this.#bases.get(path);
    const based: AppendFile =
      known === undefined ? file : { ...file, base: known.base, firstSlot: known.firstSlot };
    const nextSlot = state.position.slot + 1;
    // An earlier epoch's base is deleted with its snapshot, and the slots that it replaces are
    // trimmed: store a new one.
    const gone = Math.max(state.trimmedThrough, this.#lostThrough);
    const stale = (known === undefined && file.base !== undefined) || based.firstSlot <= gone;
    if (!stale && (based.base?.size === file.size || !this.#isFar(based, nextSlot))) return based;
    const local = this.#deps.toLocal(path);
    if (local === undefined) return based;
    try {
      const kept = stale ? [] : keptParts(based.base?.parts ?? [], file.size);
      const offset = sizeOf(kept);
      const range = { offset, size: file.size - offset };
      const part = await this.#retry(signal, () => this.#upload(path, local, range, signal));
      const keptChecksums = known?.checksums.slice(0, kept.length) ?? [];
      // After the upload, so that it also finds damage that came in the meantime.
      if ((await this.#crcOf(local, range, keptChecksums.at(-1), signal)) !== file.crc32c) {
        this.#deps.onDiffers(path);
        return based;
      }
      const base = { size: file.size, parts: [...kept, part] };
      const checksums = [...keptChecksums, file.crc32c];
      this.#bases.set(path, { base, firstSlot: nextSlot, begunAt: file.firstSlot, checksums });
      this.#putting.delete(part.key);
      this.#keys.retire(part.key);
      return { ...file, base, firstSlot: nextSlot };
    } catch (error) {
      signal.throwIfAborted();
      // The master deleted it after a rollover or a flush; the next checkpoint removes it from the
      // image.
      if (!hasCode(error, "FileNotFound")) {
        this.#deps.logger.warn(
          { file: path, err: error },
          `Can't store a base for the snapshot: ${messageOf(error)}`,
        );
      }
      return based;
    }
  }

  async #crcOf(
    local: string,
    range: Range,
    before: number | undefined,
    signal: AbortSignal,
  ): Promise<number> {
    const file = await this.#deps.fs.open(local, "read");
    try {
      return await crcOf(file, range, signal, before);
    } finally {
      await file.close();
    }
  }

  #isFar({ firstSlot, size }: AppendFile, nextSlot: number): boolean {
    const { baseAfterSlots, baseAfterBytes } = this.#config;
    if (nextSlot - firstSlot > baseAfterSlots) return true;
    return (
      firstSlot < nextSlot &&
      this.#logBytes.since(firstSlot) > Math.max(baseAfterBytes, WORTH_TIMES * size)
    );
  }

  async #upload(
    path: ImagePath,
    local: string,
    { offset: start, size }: Range,
    signal: AbortSignal,
  ): Promise<StoredPart> {
    const { fs, bucket } = this.#deps;
    const file = await fs.open(local, "read");
    try {
      // RocksDB renames a WAL before it recycles it, so bytes read under the old name are the
      // WAL's.
      const { inode } = await file.stat();
      const read: ByteSource["read"] = async (offset, length, buffer) => {
        const bytes = buffer?.subarray(0, length) ?? new Uint8Array(length);
        const got = await file.read(bytes, start + offset);
        if ((await fs.stat(local))?.inode === inode) return bytes.subarray(0, got);
        throw new MetaMasterError("FileNotFound", `${local} was removed or recycled.`, {
          details: { path: local },
        });
      };
      const source = {
        read: async (target: Uint8Array, position: number): Promise<number> =>
          (await read(position, target.length, target)).length,
      };
      const sha256 = (await hashOf(source, { offset: 0, size }, signal)).digest("hex");
      const folder = path.slice(0, path.indexOf("/")).replace("@", "_");
      const key = this.#keys.of({ folder, file: path.slice(path.lastIndexOf("/") + 1), sha256 });
      this.#putting.add(key);
      await bucket.put(key, { size, read }, { signal });
      return { key, size, sha256 };
    } finally {
      await file.close();
    }
  }

  async #retry<T>(signal: AbortSignal, work: () => Promise<T>): Promise<T> {
    const { clock } = this.#deps;
    return await retry(
      {
        clock,
        signal,
        pauseMs: exponentialBackoff(BACKOFF),
        onError: (error, { attempt }) => {
          if (!isKind(error, "transient") || attempt >= TRIES_MAX) throw error;
        },
      },
      work,
    );
  }
}

function needsLostSlots(slot: number, oldest: number): MetaMasterError {
  return new MetaMasterError(
    "SnapshotIncomplete",
    `The snapshot at slot ${slot} was not written, because it needs slot ${oldest}, which the bucket has lost.`,
    { details: { slot, oldest } },
  );
}

/**
 * The parts that a base of `size` bytes takes over. Each part is at least twice as large as the
 * next one: so there are few, and most bytes are never stored again.
 */
function keptParts(parts: readonly StoredPart[], size: number): readonly StoredPart[] {
  const kept = [...parts];
  for (let last = kept.at(-1); last !== undefined; last = kept.at(-1)) {
    if (last.size >= 2 * (size - sizeOf(kept))) break;
    kept.pop();
  }
  return kept;
}

function sizeOf(parts: readonly StoredPart[]): number {
  return parts.reduce((sum, { size }) => sum + size, 0);
}
