import type { FileStat, FileSystem } from "../../../base/file-system.ts";

/**
 * Reads the file system's clock by writing a file. File systems record modification times in steps,
 * so a file can change twice without a new time. The steps take up to 10 ms on Linux before 6.13,
 * and 2 s on FAT.
 */
export class FileClock {
  readonly #fs: FileSystem;
  readonly #path: string;

  /** `path`: the file to write. Its directory must exist when `now` is called. */
  constructor(fs: FileSystem, path: string) {
    this.#fs = fs;
    this.#path = path;
  }

  /** The file, written during the call; undefined if the disk is full, read-only or failing. */
  async now(): Promise<FileStat | undefined> {
    try {
      const file = await this.#fs.open(this.#path, "readWrite");
      try {
        await file.write(new Uint8Array(1), 0);
        return await file.stat();
      } finally {
        await file.close();
      }
    } catch {
      // The extra files then count as unsettled for longer, and everything is still shipped.
      return undefined;
    }
  }
}

/**
 * Linux sets the modification time before it copies the bytes of a write. That takes up to 10 ms,
 * and the time can be 10 ms old.
 */
const WRITE_NS_MAX = 20_000_000n;

/** True if every change of the file after `now` is sure to show in its modification time. */
export function isSettledAt(file: FileStat, now: FileStat | undefined): boolean {
  // Another file system may have another clock, or longer steps.
  return (
    now !== undefined &&
    file.device === now.device &&
    file.modifiedNs + WRITE_NS_MAX < now.modifiedNs
  );
}
