import type { FileHandle, FileSystem } from "../../base/file-system.ts";
import type { ImagePath } from "../../log/format/entry.ts";
import type { ImageLayout } from "../disk/files/image-layout.ts";
import type { AppendSink } from "./log-replay.ts";

/**
 * Compares the bytes in the log with the files on the disk. Writes nothing. Bytes of a discarded
 * group may differ, but the bytes that replaced them are compared later, and the last comparison
 * counts.
 */
export class CompareSink implements AppendSink {
  readonly #fs: FileSystem;
  readonly #layout: ImageLayout;
  readonly #open = new Map<ImagePath, FileHandle | undefined>();
  /** Ranges that differ, as start and end. */
  readonly #different = new Map<ImagePath, [number, number][]>();

  constructor(fs: FileSystem, layout: ImageLayout) {
    this.#fs = fs;
    this.#layout = layout;
  }

  async append(file: ImagePath, offset: number, bytes: Uint8Array): Promise<void> {
    const ranges = (this.#different.get(file) ?? []).filter(([start]) => start < offset);
    const handle = await this.#handle(file);
    if (handle !== undefined) {
      const there = new Uint8Array(bytes.length);
      const got = await handle.read(there, offset);
      if (Buffer.compare(there.subarray(0, got), bytes.subarray(0, got)) !== 0)
        ranges.push([offset, offset + got]);
    }
    this.#different.set(file, ranges);
  }

  /** Records that the first `size` bytes differ from the file's base object. */
  differs(file: ImagePath, size: number): void {
    this.#different.set(file, [[0, size]]);
  }

  /** The files that differ below the given size. Missing files are not included. */
  different(sizes: ReadonlyMap<ImagePath, number>): ImagePath[] {
    return [...sizes].flatMap(([file, size]) =>
      (this.#different.get(file) ?? []).some(([start]) => start < size) ? [file] : [],
    );
  }

  async close(): Promise<void> {
    for (const handle of this.#open.values()) await handle?.close();
    this.#open.clear();
  }

  async #handle(file: ImagePath): Promise<FileHandle | undefined> {
    if (this.#open.has(file)) return this.#open.get(file);
    const local = this.#layout.toLocal(file);
    const stat = await this.#fs.stat(local);
    const handle = stat?.kind === "file" ? await this.#fs.open(local, "read") : undefined;
    this.#open.set(file, handle);
    return handle;
  }
}
