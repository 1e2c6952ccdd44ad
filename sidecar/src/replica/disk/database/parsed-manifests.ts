import { Mutex } from "../../../base/concurrency/mutex.ts";
import { Notify } from "../../../base/concurrency/notify.ts";
import { runTask, type Task, type TaskDeps } from "../../../base/concurrency/run-task.ts";
import { hasCode, type MetaMasterError } from "../../../base/errors.ts";
import type { FileHandle, FileSystem } from "../../../base/file-system.ts";
import { extendCrc } from "../../../rocksdb/crc32c.ts";
import { ManifestCursor } from "../../../rocksdb/manifest-cursor.ts";
import { ManifestState } from "../../../rocksdb/manifest-state.ts";
import { crcOf } from "../file-digests.ts";

/**
 * How many bytes are parsed in one step. A step takes a few milliseconds, in which the primary can
 * send no ping.
 */
export const MANIFEST_STEP_BYTES = 128 * 1024;
/**
 * How long `run` waits after a MANIFEST has grown, so that it parses the edits that follow in the
 * same pass.
 */
const DELAY_MS = 1000;

/** The result of parsing a MANIFEST. */
export interface ParsedManifest {
  /** The database's state after all complete edits. It is a copy, so the caller may change it. */
  readonly state: ManifestState;
  /** Offset after the last complete edit or atomic group. */
  readonly end: number;
  /** Why the bytes after `end` can't be read. Undefined if they are only torn. */
  readonly problem: MetaMasterError | undefined;
}

/**
 * The cached result of parsing the first `end` bytes of a MANIFEST, with the checksum of these
 * bytes.
 */
interface Prefix {
  readonly state: ManifestState;
  end: number;
  crc32c: number;
  inode: bigint;
}

interface OpenManifest {
  readonly path: string;
  readonly file: FileHandle;
  /** How many bytes to parse. The file may be longer. */
  readonly size: number;
  readonly inode: bigint;
}

/**
 * Caches the parsed MANIFESTs of this disk, because a MANIFEST can grow to 1 GiB, and is needed at
 * times when no master runs. A cached result is used only if the file still begins with the bytes
 * that it came from. So code that changes a file need not invalidate the cache. The bytes are
 * compared by checksum, because a flipped bit changes neither the file's size nor its modification
 * time.
 */
export class ParsedManifests {
  readonly #fs: FileSystem;
  /** The parsed part of each MANIFEST, by local path. */
  readonly #prefixes = new Map<string, Prefix>();
  readonly #grown = new Set<string>();
  readonly #changed = new Notify();
  readonly #mutex = new Mutex();

  constructor(fs: FileSystem) {
    this.#fs = fs;
  }

  /**
   * Parses the first `size` bytes of a MANIFEST, and returns the result. Continues from the cache
   * if the cached bytes are unchanged, and updates the cache. Throws `ManifestCorrupt` for an edit
   * that RocksDB would reject, and the file system's errors.
   */
  read(manifest: OpenManifest, signal = new AbortController().signal): Promise<ParsedManifest> {
    return this.#mutex.runExclusive(async () => {
      const known = this.#prefixes.get(manifest.path);
      const isValid = known !== undefined && (await this.beginsWith(manifest, known, signal));
      const prefix = isValid ? known : emptyPrefix(manifest);
      const problem = await this.#extend(prefix, manifest, signal);

      // If this caller wants only the beginning of the file, keep the longer cached result, because
      // the next caller needs all of it again.
      if (known && known.end > manifest.size && known.end <= (await manifest.file.stat()).size) {
        this.#prefixes.set(manifest.path, known);
      }
      return { state: prefix.state.copy(), end: prefix.end, problem };
    });
  }

  /**
   * Returns whether the MANIFEST still begins with the bytes of a cached result, by reading them
   * and comparing their CRC32C.
   */
  async beginsWith(
    { file, size }: OpenManifest,
    { end, crc32c }: Prefix,
    signal: AbortSignal,
  ): Promise<boolean> {
    return end <= size && (await crcOf(file, { offset: 0, size: end }, signal)) === crc32c;
  }

  /** Records that the MANIFEST at this local path has new edits, and wakes `run` to parse them. */
  markGrown(path: string): void {
    this.#grown.add(path);
    this.#changed.notify();
  }

  /**
   * Parses new edits into the cache in the background until `signal` aborts, so that little is left
   * for `read` to parse.
   */
  run(deps: TaskDeps, signal: AbortSignal): Promise<void> {
    const task: Task = {
      source: "Verification",
      name: "read the MANIFESTs",
      beginsWithPause: true,
      pause: async () => {
        while (this.#grown.size === 0) await this.#changed.wait(signal);
        await deps.clock.sleep(DELAY_MS, signal);
      },
      work: (round) => this.parseGrown(signal, round.progressed),
    };
    return runTask(task, deps, signal);
  }

  /**
   * Parses the new edits of all MANIFESTs that were marked as grown into the cache, and drops the
   * cached results of deleted files. Skips a missing or corrupt MANIFEST. Calls `onStep` after each
   * step of parsing.
   */
  async parseGrown(signal: AbortSignal, onStep?: () => void): Promise<void> {
    for (const path of Array.from(this.#grown)) {
      this.#grown.delete(path);
      try {
        await this.#mutex.runExclusive(() => this.#parseNewEdits(path, signal, onStep));
      } catch (error) {
        // The master has begun another MANIFEST. Or it is damaged, which the disk's checks report.
        if (hasCode(error, "FileNotFound") || hasCode(error, "ManifestCorrupt")) continue;
        this.#grown.add(path);
        throw error;
      }
    }

    for (const path of this.#prefixes.keys()) {
      if ((await this.#fs.stat(path)) === undefined) this.#prefixes.delete(path);
    }
  }

  /**
   * Parses the edits after the cached part of a MANIFEST into the cache, or all edits if the file
   * was replaced or has shrunk. It doesn't verify the cached part, because `read` does.
   */
  async #parseNewEdits(path: string, signal: AbortSignal, onStep?: () => void): Promise<void> {
    const file = await this.#fs.open(path, "read");
    try {
      const { size, inode } = await file.stat();
      const manifest = { path, file, size, inode };
      const known = this.#prefixes.get(path);
      const prefix = known?.inode === inode && known.end <= size ? known : emptyPrefix(manifest);
      await this.#extend(prefix, manifest, signal, onStep);
    } finally {
      await file.close();
    }
  }

  /**
   * Parses the bytes after `prefix`, updates `prefix` in place, and caches it. Returns the error
   * that makes the rest of the file unreadable, or undefined. If an edit can't be applied, it drops
   * the cached result and throws.
   */
  async #extend(
    prefix: Prefix,
    { path, file, size, inode }: OpenManifest,
    signal: AbortSignal,
    onStep?: () => void,
  ): Promise<MetaMasterError | undefined> {
    prefix.inode = inode;
    this.#prefixes.set(path, prefix);

    const cursor = new ManifestCursor(path, prefix.end);
    const scratch = new Uint8Array(Math.min(MANIFEST_STEP_BYTES, size));
    let { crc32c } = prefix;
    for (let offset = prefix.end; offset < size; offset = cursor.nextOffset) {
      signal.throwIfAborted();
      const got = await file.read(scratch.subarray(0, size - offset), offset);
      const bytes = scratch.subarray(0, got);
      const units = cursor.feed(bytes);
      try {
        for (const unit of units) prefix.state.apply(unit);
      } catch (error) {
        // The edit was applied only in part, so the state can't be used any more.
        this.#prefixes.delete(path);
        throw error;
      }

      if (units.length > 0) {
        prefix.end = cursor.wholeEnd;
        prefix.crc32c = extendCrc(crc32c, bytes.subarray(0, prefix.end - offset));
      }
      if (cursor.nextOffset <= offset) break;
      crc32c = extendCrc(crc32c, bytes.subarray(0, cursor.nextOffset - offset));
      onStep?.();
    }
    return cursor.problem();
  }
}

/** Returns the cache entry for a MANIFEST of which nothing is parsed yet. */
function emptyPrefix({ path, inode }: OpenManifest): Prefix {
  return { state: new ManifestState(path), end: 0, crc32c: 0, inode };
}
