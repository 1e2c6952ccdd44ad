import type { FileStat, FileSystem } from "../../../base/file-system.ts";

/**
 * Reads the file system's clock by writing a file. File systems record modification times in steps,
 * so a file can change twice without a new time. The steps take up to 10 ms on Linux before 6.13,
 * and 2 s on FAT.
 */
export class FileClock {
  readonly #fs: FileSystem;
  readonly #path: string;

  /**
   * Creates a clock that writes the file at `path`. Its directory must exist when `now` is called.
   */
  constructor(fs: FileSystem, path: string) {
    this.#fs = fs;
    this.#path = path;
  }

  /**
   * Writes one byte to the clock's file and returns its stat, whose modification time is the file
   * system's current time. Returns undefined if the disk is full, read-only or failing.
   */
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
 * How long after a file's modification time a write may still be in progress. Linux sets the time
 * before it copies the bytes. The copy takes up to 10 ms, and the time can be 10 ms old.
 */
const WRITE_NS_MAX = 20_000_000n;

/**
 * Returns whether the file's last change is so old that every change after `now` is sure to show in
 * its modification time. `now` comes from `FileClock`. False if it is undefined or from another
 * file system.
 */
export function isSettledAt(file: FileStat, now: FileStat | undefined): boolean {
  // Another file system may have another clock, or longer steps.
  return (
    now !== undefined &&
    file.device === now.device &&
    file.modifiedNs + WRITE_NS_MAX < now.modifiedNs
  );
}
