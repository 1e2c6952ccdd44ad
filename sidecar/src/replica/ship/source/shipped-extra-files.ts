import type { Clock } from "../../../base/clock.ts";
import type { FileStat, FileSystem } from "../../../base/file-system.ts";
import type { ImagePath } from "../../../log/format/entry.ts";
import {
  EXTRA_FILES,
  mayHaveGrown,
  sameFile,
  sameListing,
  type ExtraFile,
  type ExtraFileListing,
} from "../../disk/files/extra-files.ts";
import { settledAfterMs } from "../../disk/files/listing.ts";
import { FileClock, isSettledAt } from "./file-clock.ts";
import { FileChanges } from "./extra-file-changes.ts";
import type { Links } from "./links.ts";
import { hasAccess, type ShippedImage } from "./shipped-image.ts";

/** At most once in this time, a round also compares so many chunks of files that were written. */
const SWEEP = { everyMs: 1_000, chunks: 32 };

/** A file for which a barrier promises less than usual. See docs/decisions/0030 and 0031. */
export interface UnprotectedFile {
  /** Relative to the data directory. */
  readonly path: string;
  /**
   * - `TooLarge`: a barrier may miss a change, which then reaches the log later.
   * - `ChangesWhileRead`: a copy may have bytes that are newer than the other files.
   * - `Unordered`: the last cut could not measure it and the other files at one instant.
   * - `Restless`: files come and go in this directory so fast that a cut may lack one.
   * - `Link`, `Name`: it is not replicated.
   */
  readonly reason: "TooLarge" | "ChangesWhileRead" | "Unordered" | "Restless" | "Link" | "Name";
}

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
  readonly chunkBytes: number;
  /** So many more bytes on the disk are not in the log. */
  readonly onSeen: (bytes: number) => void;
}

/** The extra files that the image has, as they were on the disk when they were read for it. */
export class ShippedExtraFiles {
  readonly chunkBytes: number;
  /** In so many plans in a row, a file had changed since the cut. */
  outdatedPlans = 0;
  /** The files of the last plan that were gone before they were read. */
  readonly missed = new Set<string>();
  readonly #deps: ShippedExtraFilesDeps;
  #listing: ExtraFileListing | undefined;
  #seen: ReadonlyMap<string, Seen> = new Map();
  /** Each file that was seen is settled. */
  #areSettled = false;
  readonly #fileClock: FileClock;
  #readMs = 0;
  /** The file system's time at the last call of `reading`. */
  #readAt: FileStat | undefined;
  /** The files of the last cut. */
  #noticed: ExtraFileListing = [];
  /** Of files that are chunked or were written. The next sweep begins with the first one. */
  readonly #changes = new Map<string, FileChanges>();
  #noticedInodes = new Set<bigint>();
  /** The inodes that were synced since the last cut. True: through a mapping. */
  readonly #synced = new Map<bigint, boolean>();
  #isPlanWanted = false;
  #isAllWanted = false;
  #isPlanDue = false;
  #sweptMs = -Infinity;
  #lagBytes = 0;

  constructor(deps: ShippedExtraFilesDeps) {
    this.#deps = deps;
    this.#fileClock = new FileClock(deps.fs, deps.links.pathOf(EXTRA_FILES, "clock"));
    this.chunkBytes = deps.chunkBytes;
  }

  /** The disk holds exactly the image, and the master has not started yet. */
  async begin(image: ShippedImage): Promise<void> {
    const listing: ExtraFile[] = [];
    for (const [file, known] of image.files) {
      const local = this.toLocal(file);
      if (known.kind !== "chunked" || local === undefined) continue;
      const stat = await this.#deps.fs.stat(local);
      if (stat?.size === known.size && hasAccess(known, stat))
        listing.push({ path: file.slice(EXTRA_FILES.length + 1), local, stat });
    }
    if (listing.length > 0) await this.reading();
    this.shipped(listing);
    this.#remember(listing);
    this.#listing = undefined;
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
    if (this.#isPlanDue || this.#listing === undefined) return false;
    return this.#areSettled && sameListing(this.#listing, listing);
  }

  /** Like `has`, between two cuts. */
  isCurrent(listing: ExtraFileListing): boolean {
    return !this.#isPlanWanted && this.has(listing);
  }

  /** The master syncs this file. Its modification time may not show writes through a mapping. */
  synced(inode: bigint, isMapping: boolean): void {
    // Any other extra file is new, and is read whole.
    if (!this.#noticedInodes.has(inode)) return;
    this.#synced.set(inode, isMapping || this.#synced.get(inode) === true);
    this.wantPlan();
  }

  /** The next cut is planned, even if no file has changed. */
  wantPlan(): void {
    this.#isPlanWanted = true;
  }

  /** The master has ended. The next plan compares all that it has written. */
  compareAll(): void {
    this.#isAllWanted = true;
  }

  /** Call it with each cut. It decides what the cut's plan must compare. */
  noticed(listing: ExtraFileListing): void {
    const nowMs = this.#deps.clock.monotonicMs();
    if (!sameListing(this.#noticed, listing)) this.#noticeChanges(listing, nowMs);
    for (const { path, stat } of this.#synced.size > 0 ? listing : []) {
      const isMapping = this.#synced.get(stat.inode);
      if (isMapping === undefined) continue;
      const changes = this.changesOf(path);
      changes.require().isSynced = true;
      if (isMapping) changes.written(nowMs, false);
    }
    this.#synced.clear();
    if (nowMs - this.#sweptMs >= SWEEP.everyMs) this.#sweep(nowMs);
    for (const changes of this.#isAllWanted ? this.#changes.values() : []) {
      if (changes.isWritten) changes.require().isWhole = true;
      this.#isPlanDue ||= changes.isWritten;
    }
    this.#isPlanDue ||= this.#isPlanWanted;
    this.#isAllWanted = false;
    this.#isPlanWanted = false;
  }

  #noticeChanges(listing: ExtraFileListing, nowMs: number): void {
    const gone = new Map(this.#noticed.map(({ path, stat }) => [path, stat]));
    let lagBytes = 0;
    for (const { path, stat } of listing) {
      if (stat.kind !== "file") continue;
      const [before, shipped] = [gone.get(path), this.#seen.get(path)?.stat];
      // Until a file is compared, all of it may have changed.
      if (shipped === undefined || !sameFile(shipped, stat))
        lagBytes += stat.size - (shipped && mayHaveGrown(shipped, stat) ? shipped.size : 0);
      if (before?.kind !== "file" || before.inode !== stat.inode) continue;
      gone.delete(path);
      if (before.size === stat.size && before.modifiedNs === stat.modifiedNs) continue;
      this.changesOf(path).written(nowMs, stat.size > before.size);
    }
    for (const path of gone.keys()) this.#changes.delete(path);
    this.#deps.onSeen(lagBytes - this.#lagBytes);
    this.#lagBytes = Math.max(this.#lagBytes, lagBytes);
    this.#remember(listing);
  }

  #remember(listing: ExtraFileListing): void {
    this.#noticed = listing;
    const files = listing.filter(({ stat }) => stat.kind === "file");
    this.#noticedInodes = new Set(files.map(({ stat }) => stat.inode));
  }

  #sweep(nowMs: number): void {
    this.#sweptMs = nowMs;
    let left = SWEEP.chunks;
    for (const [path, changes] of Array.from(this.#changes)) {
      if (left <= 0) return;
      left -= changes.sweep(this.#chunksOf(path), left, nowMs);
      this.#isPlanDue ||= changes.due !== undefined;
      this.#changes.delete(path);
      this.#changes.set(path, changes);
    }
  }

  #chunksOf(path: string): number {
    return Math.ceil((this.#seen.get(path)?.stat.size ?? 0) / this.chunkBytes);
  }

  /** The bytes reported to `onSeen` since the last call. Call it when a cut is with the writer. */
  takeLag(): number {
    const bytes = this.#lagBytes;
    this.#lagBytes = 0;
    return bytes;
  }

  get unprotected(): UnprotectedFile[] {
    return [...this.#changes]
      .flatMap(([path, changes]): UnprotectedFile[] => {
        if (changes.isTooLarge(this.#chunksOf(path))) return [{ path, reason: "TooLarge" }];
        return changes.wasMixed ? [{ path, reason: "ChangesWhileRead" }] : [];
      })
      .toSorted((left, right) => (left.path < right.path ? -1 : 1));
  }

  /** The next call of `shipped` is for files that are read from now on. */
  async reading(): Promise<void> {
    this.#readMs = this.#deps.clock.monotonicMs();
    this.#readAt = await this.#fileClock.now();
  }

  shipped(listing: ExtraFileListing): void {
    if (this.has(listing)) return;
    this.#isPlanDue = false;
    for (const changes of this.#changes.values()) changes.due = undefined;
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
        isSettledAt(stat, this.#readAt) ||
        (isSame && (before.isSettled || this.#readMs - sinceMs >= settledAfterMs(stat.modifiedNs)));
      seen.set(path, { stat, sinceMs, isSettled: isSettled && !this.missed.has(path) });
    }
    this.#listing = listing;
    this.#seen = seen;
    this.#areSettled = [...seen.values()].every((each) => each.isSettled);
  }

  /** False if it may have changed. */
  hasUnchanged(extraFile: ExtraFile): boolean {
    const { due } = this.#changes.get(extraFile.path) ?? {};
    return due === undefined && this.stateOf(extraFile) === "unchanged";
  }

  /** What may have happened to the file since it was shipped. */
  stateOf({ path, stat }: ExtraFile): "unchanged" | "changed" | "replaced" {
    const seen = this.#seen.get(path);
    if (seen?.stat.inode !== stat.inode) return "replaced";
    if (this.#changes.get(path)?.due?.isSynced === true) return "changed";
    return seen.isSettled && sameFile(seen.stat, stat) ? "unchanged" : "changed";
  }

  /** Has the master written into this file, instead of replacing it? */
  isWritten(path: string): boolean {
    return this.#changes.get(path)?.isWritten ?? false;
  }

  changesOf(path: string): FileChanges {
    const changes = this.#changes.get(path) ?? new FileChanges();
    this.#changes.set(path, changes);
    return changes;
  }
}
