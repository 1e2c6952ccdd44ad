import { Mutex } from "../../base/concurrency/mutex.ts";
import type { DiskSpace, FileSystem } from "../../base/file-system.ts";
import { MIB } from "../../log/format/entry.ts";
import { createFilled } from "./tail-base.ts";
import { PAGE_PAYLOAD_BYTES, PAIR_BYTES, tailError } from "./tail-sectors.ts";

/**
 * The tail promises no space that would leave the disk with less than this much, or less than
 * `RESERVE_SHARE` of a smaller disk. The master needs the reserve for its flushes and compactions.
 */
const RESERVE_BYTES = 2048 * MIB;
const RESERVE_SHARE = 0.25;
/** A backlog fills its first and its last file only in part, and one more is allocated ahead. */
const UNFILLED_FILES = 3;
const NAME = /^overflow-(\d+)(\.tmp)?$/;

interface OverflowFile {
  readonly allocated: Promise<void>;
  /** Undefined until the file is allocated. */
  inode?: bigint | undefined;
}

/**
 * The overflow files of a tail. The stream passes through the ring in laps, and each lap may have a
 * file of the ring's size. It takes the pages for which the ring has no room.
 *
 * Files are allocated and removed in the background, in the order of the calls.
 */
export class TailOverflow {
  readonly #fs: FileSystem;
  readonly #folder: string;
  readonly #fileBytes: number;
  readonly #mutex = new Mutex();
  /** By lap. `checkOne` rotates the order. */
  readonly #files = new Map<number, OverflowFile>();

  constructor(fs: FileSystem, folder: string, ringPages: number) {
    this.#fs = fs;
    this.#folder = folder;
    this.#fileBytes = ringPages * PAIR_BYTES;
  }

  /** Returns the laps that have a file, or will soon have one. */
  get laps(): number[] {
    return [...this.#files.keys()];
  }

  get isEmpty(): boolean {
    return this.#files.size === 0;
  }

  /** Finds the files that an earlier writer has left, and removes unfinished ones. */
  async load(): Promise<void> {
    for (const { name } of await this.#fs.list(this.#folder)) {
      const [, lap, temporary] = NAME.exec(name) ?? [];
      const path = `${this.#folder}/${name}`;
      if (temporary !== undefined) {
        await this.#fs.unlink(path);
      } else if (lap !== undefined) {
        const inode = (await this.#fs.stat(path))?.inode;
        this.#files.set(Number(lap), { allocated: Promise.resolve(), inode });
      }
    }
    // The process that created a file may have crashed before this.
    if (!this.isEmpty) await this.#fs.syncDirectory(this.#folder);
  }

  /**
   * Allocates the lap's file unless it exists, and resolves when it is durable. Throws `DiskFull`
   * if it would take more than half of the reserve. That half keeps an earlier promise while other
   * programs fill the disk. The caller may ignore the result.
   */
  allocate(lap: number): Promise<void> {
    const known = this.#files.get(lap);
    if (known !== undefined) return known.allocated;

    const path = overflowPath(this.#folder, lap);
    const file: OverflowFile = {
      allocated: this.#mutex.runExclusive(async () => {
        if (!(await hasRoomFor(this.#fs, this.#folder, this.#fileBytes))) {
          throw tailError("DiskFull", this.#folder, "can't grow, because its disk is nearly full");
        }
        await createFilled(this.#fs, path, this.#fileBytes);
        await this.#fs.syncDirectory(this.#folder);
        file.inode = (await this.#fs.stat(path))?.inode;
      }),
    };
    this.#files.set(lap, file);
    file.allocated.catch(() => {
      if (this.#files.get(lap) === file) this.#files.delete(lap);
    });
    return file.allocated;
  }

  /** Removes the files of these laps. After an error, the next writer finds the file again. */
  remove(laps: readonly number[]): void {
    for (const lap of laps) {
      this.#files.delete(lap);
      const path = overflowPath(this.#folder, lap);
      this.#mutex.runExclusive(() => this.#fs.unlink(path)).catch(() => undefined);
    }
  }

  /** Throws `TailRefused` if the lap's file was removed, replaced or truncated. */
  async check(lap: number): Promise<void> {
    const inode = this.#files.get(lap)?.inode;
    const stat = await this.#fs.stat(overflowPath(this.#folder, lap));
    if (stat !== undefined && stat.inode === inode && stat.size === this.#fileBytes) return;
    const what = "has an overflow file that was removed, replaced or truncated";
    throw tailError("TailRefused", this.#folder, what);
  }

  /** Runs `check` for one file, and for the next one each time, so that its cost stays constant. */
  async checkOne(): Promise<void> {
    const [oldest] = this.#files;
    if (oldest === undefined) return;
    const [lap, file] = oldest;
    this.#files.delete(lap);
    this.#files.set(lap, file);
    if (file.inode !== undefined) await this.check(lap);
  }

  /** Resolves when all earlier allocations and removals have ended. */
  idle(): Promise<void> {
    return this.#mutex.runExclusive(async () => undefined);
  }
}

/** Returns the path of the overflow file for a lap of the ring. */
export function overflowPath(folder: string, lap: number): string {
  return `${folder}/overflow-${lap}`;
}

/** Returns the number of overflow files in a tail's folder, including unfinished ones. */
export async function countOverflowFiles(fs: FileSystem, folder: string): Promise<number> {
  return (await fs.list(folder)).filter(({ name }) => NAME.test(name)).length;
}

/**
 * Measures how many bytes of the stream fit into overflow files: those that exist, and those that
 * the disk has room for beside its reserve.
 */
export async function measureOverflow(
  fs: FileSystem,
  folder: string,
  ringPages: number,
): Promise<number> {
  const files = await countOverflowFiles(fs, folder);
  const space = await fs.space(folder);
  const further = Math.floor((space.freeBytes - reserveOf(space)) / (ringPages * PAIR_BYTES));
  return Math.max(0, files + further - UNFILLED_FILES) * ringPages * PAGE_PAYLOAD_BYTES;
}

/** Returns whether the disk of `folder` can take these bytes and keep half of its reserve. */
export async function hasRoomFor(fs: FileSystem, folder: string, bytes: number): Promise<boolean> {
  const space = await fs.space(folder);
  return space.freeBytes - bytes >= reserveOf(space) / 2;
}

function reserveOf({ sizeBytes }: DiskSpace): number {
  return Math.min(RESERVE_BYTES, RESERVE_SHARE * sizeBytes);
}
