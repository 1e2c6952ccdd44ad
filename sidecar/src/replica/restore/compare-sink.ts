import type { FileHandle, FileSystem } from "../../base/file-system.ts";
import type { ReplicatedPath } from "../../log/format/entry.ts";
import type { FileSetLayout } from "../disk/files/file-set-layout.ts";
import type { AppendSink } from "./log-replay.ts";

/**
 * Compares the bytes that the log appends to WALs and MANIFESTs with the files on the disk. Writes
 * nothing. The bytes of entries that a later claim discarded may differ, but the bytes that
 * replaced them are compared later, and the last comparison counts.
 */
export class CompareSink implements AppendSink {
  readonly #fs: FileSystem;
  readonly #layout: FileSetLayout;
  readonly #open = new Map<ReplicatedPath, FileHandle | undefined>();
  /** Ranges that differ, as start and end. */
  readonly #different = new Map<ReplicatedPath, [number, number][]>();

  constructor(fs: FileSystem, layout: FileSetLayout) {
    this.#fs = fs;
    this.#layout = layout;
  }

  /**
   * Compares `bytes` with the local file at `offset`, and records whether they differ. This
   * replaces earlier results from that offset on. Bytes that the file lacks don't count as
   * different.
   */
  async append(file: ReplicatedPath, offset: number, bytes: Uint8Array): Promise<void> {
    const ranges = (this.#different.get(file) ?? []).filter(([start]) => start < offset);
    const handle = await this.#openCached(file);
    if (handle !== undefined) {
      const there = new Uint8Array(bytes.length);
      const got = await handle.read(there, offset);
      if (Buffer.compare(there.subarray(0, got), bytes.subarray(0, got)) !== 0) {
        ranges.push([offset, offset + got]);
      }
    }
    this.#different.set(file, ranges);
  }

  /** Records that the first `size` bytes of the file differ from those in the bucket. */
  recordDifferentBase(file: ReplicatedPath, size: number): void {
    this.#different.set(file, [[0, size]]);
  }

  /** Returns the files in `sizes` with a recorded difference that begins below their given size. */
  differentFiles(sizes: ReadonlyMap<ReplicatedPath, number>): ReplicatedPath[] {
    return [...sizes].flatMap(([file, size]) =>
      (this.#different.get(file) ?? []).some(([start]) => start < size) ? [file] : [],
    );
  }

  /** Closes the files that were opened for comparing. */
  async close(): Promise<void> {
    for (const handle of this.#open.values()) await handle?.close();
    this.#open.clear();
  }

  /**
   * Opens the local file for reading, and caches the handle. Returns undefined if there is no such
   * file.
   */
  async #openCached(file: ReplicatedPath): Promise<FileHandle | undefined> {
    if (this.#open.has(file)) return this.#open.get(file);
    const local = this.#layout.toLocal(file);
    const stat = await this.#fs.stat(local);
    const handle = stat?.kind === "file" ? await this.#fs.open(local, "read") : undefined;
    this.#open.set(file, handle);
    return handle;
  }
}
