import { Mutex } from "../../../base/concurrency/mutex.ts";
import { Notify } from "../../../base/concurrency/notify.ts";
import { runTask, type Task, type TaskDeps } from "../../../base/concurrency/run-task.ts";
import { hasCode, type MetaMasterError } from "../../../base/errors.ts";
import type { FileHandle, FileSystem } from "../../../base/file-system.ts";
import { extendCrc } from "../../../rocksdb/crc32c.ts";
import { ManifestCursor } from "../../../rocksdb/manifest-cursor.ts";
import { ManifestState } from "../../../rocksdb/manifest-state.ts";
import { crcOf } from "../file-digests.ts";

/** Parsing this much takes a few milliseconds, in which the primary sends no ping. */
export const MANIFEST_STEP_BYTES = 128 * 1024;
/** Before the edits of a MANIFEST that has grown are parsed. It collects those that follow. */
const DELAY_MS = 1000;

export interface ParsedManifest {
  /** The caller may change it. */
  readonly state: ManifestState;
  /** Offset after the last complete edit or atomic group. */
  readonly end: number;
  /** Why the bytes after `end` can't be read. Undefined if they are only torn. */
  readonly problem: MetaMasterError | undefined;
}

/** The result of parsing `end` bytes that have this checksum. */
interface Prefix {
  readonly state: ManifestState;
  end: number;
  crc32c: number;
  inode: bigint;
}

interface OpenManifest {
  readonly path: string;
  readonly file: FileHandle;
  /** Bytes after it are not read. */
  readonly size: number;
  readonly inode: bigint;
}

/**
 * Keeps the MANIFESTs of this disk parsed, because one can grow to 1 GiB and is needed while no
 * master runs. A result is used only if the file still begins with the bytes that it came from. So
 * no code that changes a file has to report that. See docs/decisions/0061.
 */
export class ParsedManifests {
  readonly #fs: FileSystem;
  /** By local path. */
  readonly #prefixes = new Map<string, Prefix>();
  readonly #grown = new Set<string>();
  readonly #changed = new Notify();
  readonly #mutex = new Mutex();

  constructor(fs: FileSystem) {
    this.#fs = fs;
  }

  /** Throws `ManifestCorrupt` for an edit that RocksDB would reject, and the file system's errors. */
  read(manifest: OpenManifest, signal = new AbortController().signal): Promise<ParsedManifest> {
    return this.#mutex.runExclusive(async () => {
      const known = this.#prefixes.get(manifest.path);
      const isValid = known !== undefined && (await this.beginsWith(manifest, known, signal));
      const prefix = isValid ? known : emptyPrefix(manifest);
      const problem = await this.#extend(prefix, manifest, signal);
      // The caller wants only the beginning of the file. The next one needs all of it again.
      if (known && known.end > manifest.size && known.end <= (await manifest.file.stat()).size)
        this.#prefixes.set(manifest.path, known);
      return { state: prefix.state.copy(), end: prefix.end, problem };
    });
  }

  async beginsWith(
    { file, size }: OpenManifest,
    { end, crc32c }: Prefix,
    signal: AbortSignal,
  ): Promise<boolean> {
    return end <= size && (await crcOf(file, { offset: 0, size: end }, signal)) === crc32c;
  }

  /** The MANIFEST at this local path has edits that `run` should parse. */
  hasGrown(path: string): void {
    this.#grown.add(path);
    this.#changed.notify();
  }

  /** Parses new edits until `signal` aborts, so that `read` finds few. */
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

  /** One round of `run`. It also forgets the MANIFESTs that are gone. */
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
    for (const path of this.#prefixes.keys())
      if ((await this.#fs.stat(path)) === undefined) this.#prefixes.delete(path);
  }

  /** Doesn't read the old bytes again. If they have changed, `read` finds another checksum. */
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

  /** Parses the bytes after the prefix, and returns the cursor's problem. */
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
    for (let { end: offset, crc32c } = prefix; offset < size; offset = cursor.nextOffset) {
      signal.throwIfAborted();
      const bytes = scratch.subarray(
        0,
        await file.read(scratch.subarray(0, size - offset), offset),
      );
      const units = cursor.feed(bytes);
      try {
        for (const unit of units) prefix.state.apply(unit);
      } catch (error) {
        // The state has a part of the edit.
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

function emptyPrefix({ path, inode }: OpenManifest): Prefix {
  return { state: new ManifestState(path), end: 0, crc32c: 0, inode };
}
