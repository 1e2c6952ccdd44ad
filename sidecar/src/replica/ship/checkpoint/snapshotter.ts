import { Notify } from "../../../base/concurrency/notify.ts";
import { exponentialBackoff } from "../../../base/concurrency/backoff.ts";
import { retry } from "../../../base/concurrency/retry.ts";
import { hasCode, isKind, messageOf, MetaMasterError } from "../../../base/errors.ts";
import type { ByteSource } from "../../../bucket/bucket.ts";
import type { ReplicatedPath, StoredPart } from "../../../log/format/entry.ts";
import { oldestSlotNeeded, partsOf } from "../../../log/format/mutable-file-set.ts";
import type { Base, FileSet, AppendFile } from "../../../log/format/file-set.ts";
import { crcOf, hashOf, type Range } from "../../disk/file-digests.ts";
import type { Appended, NewestSnapshot } from "../../../log/log-types.ts";
import { LogBytes } from "./log-bytes.ts";
import { TableKeys } from "./table-keys.ts";
import type { SnapshotStore, TransferDeps } from "./checkpoint-types.ts";

const TRIES_MAX = 5;
const BACKOFF = { minMs: 1_000, maxMs: 8_000 };

/** See `ShipConfig`. */
export interface SnapshotterConfig {
  readonly baseAfterSlots: number;
  readonly baseAfterBytes: number;
}

export interface SnapshotterDeps extends TransferDeps {
  /** The durable file set. */
  readonly fileSet: { state(): FileSet };
  readonly snapshots: SnapshotStore;
  /** Returns where a file of the file set is on this disk, or undefined if it is not configured. */
  readonly toLocal: (file: ReplicatedPath) => string | undefined;
  /** Called when a WAL or MANIFEST on the disk differs from the file set. */
  readonly onDiffers: (file: ReplicatedPath) => void;
}

/** The base that this epoch has stored for one file. */
interface StoredBase {
  readonly base: Base;
  /** The first slot that the file needs in addition to the base. */
  readonly firstSlot: number;
  /** The file's `firstSlot` in the file set, which tells it from a later file of the same name. */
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
 * Writes snapshots of the durable file set.
 *
 * The bytes of a WAL or MANIFEST are spread over all slots since the file began. Those slots can't
 * be trimmed, and a restore must read them all. So an old file gets a base: a copy of its content
 * in objects of its own. It then needs only the slots after this snapshot. A later base reuses
 * those objects, and adds one for the new bytes.
 */
export class Snapshotter {
  /** Notified when `newest` has changed. */
  readonly stored = new Notify();
  readonly #config: SnapshotterConfig;
  readonly #deps: SnapshotterDeps;
  readonly #bases = new Map<ReplicatedPath, StoredBase>();

  /** The pinned keys that are not in `#bases`, such as those of uploads in progress. */
  readonly #putting = new Set<string>();
  readonly #logBytes: LogBytes;
  readonly #keys: TableKeys;
  /** The last slot that the bucket has lost, or -1. */
  #lostThrough = -1;
  #newest: NewestSnapshot | undefined;

  constructor(config: SnapshotterConfig, deps: SnapshotterDeps) {
    this.#config = config;
    this.#deps = deps;
    this.#logBytes = new LogBytes(config.baseAfterSlots + 2);
    this.#keys = new TableKeys(deps.writer.epoch, deps.random);
  }

  /** Records the size of an entry that this epoch has stored. */
  recordEntry({ position, size }: Appended): void {
    this.#logBytes.record(position.slot, size);
  }

  /**
   * Returns the keys of the base objects that this epoch has stored or is storing. Garbage
   * collection must keep them, although no entry refers to them.
   */
  pinnedKeys(): readonly string[] {
    return [
      ...this.#putting,
      ...[...this.#bases.values()].flatMap(({ base }) => base.parts.map(({ key }) => key)),
    ];
  }

  /** Returns the size in bytes of this epoch's entry in `slot`, or undefined if it is not known. */
  entrySize(slot: number): number | undefined {
    return this.#logBytes.sizeOf(slot);
  }

  /** The newest snapshot that this epoch has stored, or undefined before the first one. */
  get newest(): NewestSnapshot | undefined {
    return this.#newest;
  }

  /**
   * Records that the bucket has lost data. Later snapshots will need no slot up to `lostThrough`,
   * and none of the bases stored so far.
   */
  startOver(lostThrough: number): void {
    this.#lostThrough = Math.max(this.#lostThrough, lostThrough);
    // The last snapshot may still refer to the old bases, so they stay pinned.
    for (const { base } of this.#bases.values()) {
      for (const { key } of base.parts) this.#putting.add(key);
    }
    this.#bases.clear();
  }

  /**
   * Stores a snapshot of the file set as it is at the call, after uploading bases for old WALs and
   * MANIFESTs, and updates `newest`. Retries transient errors a few times. Throws
   * `SnapshotIncomplete` if the snapshot would need a slot that the bucket has lost.
   */
  async store(signal: AbortSignal): Promise<void> {
    const state = this.#deps.fileSet.state();
    const files = new Map(state.files);
    for (const [path, { begunAt }] of this.#bases) {
      const file = files.get(path);
      // A database that was created again reuses the names, but its files begin in other slots.
      if (file?.kind !== "append" || file.firstSlot !== begunAt) this.#bases.delete(path);
    }
    for (const [path, file] of state.files) {
      if (file.kind === "append") {
        files.set(path, await this.#storeBaseIfNeeded(path, file, state, signal));
      }
    }

    const { slot } = state.position;
    const oldest = oldestSlotNeeded({ ...state, files });
    if (oldest <= this.#lostThrough) throw snapshotIncomplete(slot, oldest);
    await this.#retry(signal, () => this.#deps.snapshots.put({ ...state, files }, signal));

    // An existing snapshot of the same slot is kept.
    if (this.#newest?.slot === slot) return;
    this.#newest = { slot, oldestSlotNeeded: oldest, parts: [...files.values()].flatMap(partsOf) };
    this.stored.notify();
  }

  /**
   * Returns a WAL or MANIFEST as the snapshot should list it. If the file needs too many slots or
   * its base is stale, it first uploads a new base (a copy of its content) from the disk. If that
   * fails, or the disk differs from the file set, the file keeps the base that it had, if any. A
   * difference is reported to `onDiffers`.
   */
  async #storeBaseIfNeeded(
    path: ReplicatedPath,
    file: AppendFile,
    state: FileSet,
    signal: AbortSignal,
  ): Promise<AppendFile> {
    const known = this.#bases.get(path);
    const based: AppendFile =
      known === undefined ? file : { ...file, base: known.base, firstSlot: known.firstSlot };
    const nextSlot = state.position.slot + 1;

    // A base from an earlier epoch must be stored again. It is deleted with its snapshot, and the
    // slots that it replaces are trimmed.
    const gone = Math.max(state.trimmedThrough, this.#lostThrough);
    const stale = (known === undefined && file.base !== undefined) || based.firstSlot <= gone;
    if (!stale && (based.base?.size === file.size || !this.#needsTooMuchLog(based, nextSlot))) {
      return based;
    }
    const local = this.#deps.toLocal(path);
    if (local === undefined) return based;

    try {
      const kept = stale ? [] : keptParts(based.base?.parts ?? [], file.size);
      const offset = sizeOf(kept);
      const range = { offset, size: file.size - offset };
      const part = await this.#retry(signal, () => this.#upload(path, local, range, signal));

      const keptChecksums = known?.checksums.slice(0, kept.length) ?? [];
      // Verify the file after the upload, to also find damage that came in the meantime.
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
      // A missing file is normal. The master has deleted it after a rollover or a flush, and the
      // next checkpoint removes it from the file set.
      if (!hasCode(error, "FileNotFound")) {
        this.#deps.logger.warn(
          { file: path, err: error },
          `Can't store a copy of a WAL or MANIFEST for the snapshot: ${messageOf(error)}`,
        );
      }
      return based;
    }
  }

  /**
   * Reads a range of a local file, and returns its CRC32C, continuing from the checksum `before` of
   * the earlier bytes.
   */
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

  /**
   * Returns whether a restore would read so many slots or bytes of the log for this file that it
   * should get a new base.
   */
  #needsTooMuchLog({ firstSlot, size }: AppendFile, nextSlot: number): boolean {
    const { baseAfterSlots, baseAfterBytes } = this.#config;
    if (nextSlot - firstSlot > baseAfterSlots) return true;
    return (
      firstSlot < nextSlot &&
      this.#logBytes.bytesSince(firstSlot) > Math.max(baseAfterBytes, WORTH_TIMES * size)
    );
  }

  /**
   * Uploads a range of a WAL or MANIFEST as one object of a base, pins its key, and returns the
   * reference to it. Fails if the master removes or recycles the file meanwhile.
   */
  async #upload(
    path: ReplicatedPath,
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
      const key = this.#keys.keyFor({
        folder,
        file: path.slice(path.lastIndexOf("/") + 1),
        sha256,
      });
      this.#putting.add(key);
      await bucket.put(key, { size, read }, { signal });
      return { key, size, sha256 };
    } finally {
      await file.close();
    }
  }

  /**
   * Runs `work`, and repeats it with a backoff after transient errors, for up to `TRIES_MAX`
   * attempts.
   */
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

/** Builds the error for a snapshot at `slot` that would need the lost slot `oldest`. */
function snapshotIncomplete(slot: number, oldest: number): MetaMasterError {
  return new MetaMasterError(
    "SnapshotIncomplete",
    `The snapshot at slot ${slot} was not written, because it needs slot ${oldest}, which the bucket has lost.`,
    { details: { slot, oldest } },
  );
}

/**
 * Returns the leading parts of the old base that a new base of `size` bytes reuses. Each part must
 * be at least twice as large as the next one. So there are few parts, and most bytes are never
 * stored again.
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
