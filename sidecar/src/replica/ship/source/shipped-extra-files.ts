import type { Clock } from "../../../base/clock.ts";
import type { FileStat, FileSystem } from "../../../base/file-system.ts";
import type { ImagePath } from "../../../formats/entry.ts";
import {
  EXTRA_FILES,
  sameFile,
  sameListing,
  type ExtraFile,
  type ExtraFileListing,
} from "../../disk/files/extra-files.ts";
import { settledAfterMs } from "../../disk/files/listing.ts";
import { FileClock, isSettledAt } from "./file-clock.ts";
import { GrowingFiles } from "./growing-files.ts";
import type { Links } from "./links.ts";
import type { ShippedImage } from "./shipped-image.ts";

interface Seen {
  readonly stat: FileStat;
  readonly sinceMs: number;
  /** It was read late enough: a later change shows in its modification time. */
  readonly isSettled: boolean;
}

export interface ShippedExtraFilesDeps {
  readonly fs: FileSystem;
  readonly clock: Clock;
  readonly links: Links;
  readonly dataDirectory: string;
}

/** The extra files that the image has, as they were on the disk when they were read for it. */
export class ShippedExtraFiles {
  readonly growing: GrowingFiles;
  readonly #deps: ShippedExtraFilesDeps;
  #listing: ExtraFileListing | undefined;
  #seen: ReadonlyMap<string, Seen> = new Map();
  /** Each file that was seen is settled. */
  #areSettled = false;
  readonly #fileClock: FileClock;
  #readMs = 0;
  /** The file system's time at the last call of `reading`. */
  #readAt: FileStat | undefined;
  /** Growing files of which the disk has other bytes than the image, with their identity. */
  readonly #different = new Map<ImagePath, object>();

  constructor(deps: ShippedExtraFilesDeps) {
    this.#deps = deps;
    this.#fileClock = new FileClock(deps.fs, deps.links.pathOf(EXTRA_FILES, "clock"));
    this.growing = new GrowingFiles(deps.fs, this.#fileClock);
  }

  /** The disk holds exactly the image, and the master has not started yet. */
  async begin(image: ShippedImage): Promise<void> {
    for (const [file, known] of image.files) {
      const local = this.toLocal(file);
      if (known.kind === "append" && local !== undefined)
        await this.growing.begin(file, local, known.size);
    }
  }

  /** Undefined if it is not an extra file. */
  toLocal(file: ImagePath): string | undefined {
    const prefix = `${EXTRA_FILES}/`;
    if (!file.startsWith(prefix)) return undefined;
    return `${this.#deps.dataDirectory}/${file.slice(prefix.length)}`;
  }

  /**
   * False if a file may have changed. Until a file is settled, it may have changed although it
   * looks the same.
   */
  has(listing: ExtraFileListing): boolean {
    if (this.#different.size > 0 || this.#listing === undefined) return false;
    return this.#areSettled && sameListing(this.#listing, listing);
  }

  /** The next call of `shipped` is for files that are read from now on. */
  async reading(): Promise<void> {
    this.#readMs = this.#deps.clock.monotonicMs();
    this.#readAt = await this.#fileClock.now();
  }

  /** Would any change since `reading` show in the modification time? */
  isSettled(stat: FileStat): boolean {
    return isSettledAt(stat, this.#readAt);
  }

  shipped(listing: ExtraFileListing): void {
    this.growing.attemptsEnded();
    if (this.has(listing)) return;
    const nowMs = this.#deps.clock.monotonicMs();
    const seen = new Map<string, Seen>();
    for (const { path, stat } of listing) {
      const before = this.#seen.get(path);
      const isSame = before !== undefined && sameFile(before.stat, stat);
      const sinceMs = isSame ? before.sinceMs : nowMs;
      // The files of a directory are listed, so its own time doesn't matter. The time of a file may
      // be in the future, or that of another file system.
      const isSettled =
        stat.kind === "directory" ||
        this.isSettled(stat) ||
        (isSame && (before.isSettled || this.#readMs - sinceMs >= settledAfterMs(stat.modifiedNs)));
      seen.set(path, { stat, sinceMs, isSettled });
    }
    this.#listing = listing;
    this.#seen = seen;
    this.#areSettled = [...seen.values()].every((each) => each.isSettled);
    for (const [file, identity] of this.#different)
      if (this.growing.identityOf(file) !== identity) this.#different.delete(file);
  }

  /** False if it may have changed. */
  hasUnchanged({ path, stat }: ExtraFile): boolean {
    const seen = this.#seen.get(path);
    return seen !== undefined && seen.isSettled && sameFile(seen.stat, stat);
  }

  /** As it was when it was shipped last. */
  statOf(path: string): FileStat | undefined {
    return this.#seen.get(path)?.stat;
  }

  /** Must the whole file be shipped again, although it only seems to have grown? */
  isDifferent(file: ImagePath): boolean {
    return this.#different.has(file);
  }

  /**
   * Call it when the master has ended and its last cut is durable. True if the next round has more
   * to ship.
   */
  async findChangedMiddles(signal: AbortSignal): Promise<boolean> {
    for (const file of this.growing.uncheckedMiddles())
      await this.checkOf(file, this.growing.durableBytes(file)?.size ?? 0)?.(signal);
    return this.#different.size > 0;
  }

  /**
   * A check whether the disk still has the bytes that the durable image has of a growing file now.
   * If it doesn't, the next round ships the whole file. Undefined for other files.
   */
  checkOf(file: ImagePath, size: number): ((signal: AbortSignal) => Promise<boolean>) | undefined {
    const local = this.toLocal(file);
    if (local === undefined) return undefined;
    const durable = this.growing.durableBytes(file);
    const identity = this.growing.identityOf(file);
    return async (signal) => {
      if (identity === undefined || durable?.size !== size) return false;
      if (await this.growing.beginsWith(file, local, durable, signal)) return true;
      if (this.growing.identityOf(file) === identity) this.#different.set(file, identity);
      return false;
    };
  }
}
