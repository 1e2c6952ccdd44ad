import type { Clock } from "../../../base/clock.ts";
import type { FileStat, FileSystem } from "../../../base/file-system.ts";
import { CHUNK_BLOCKS } from "../../../log/format/chunks.ts";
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
import { FileClock, isSettledAt } from "../../disk/files/file-clock.ts";
import { comparedAtEnd, FileChanges } from "./extra-file-changes.ts";
import type { Links } from "./links.ts";
import { hasAccess, type ShippedFile, type ShippedImage } from "./shipped-image.ts";
import { WriteLists, type WriteList } from "./write-list.ts";
import { hasIdentity, sameContent, type Identities } from "../../disk/local-state.ts";
import type { IsShipped } from "../../disk/primary-state.ts";

/** At most once in this time, a round also compares so many chunks of files that were written. */
const SWEEP = { everyMs: 1_000, chunks: 32 };
/** The same for files whose writes are listed. That only checks the lists. */
const LISTED_SWEEP = { everyMs: 10_000, chunks: 1 };
/**
 * A mapped page takes writes without a new modification time until it is synced. So a file that has
 * changed is compared at this many calls of `syncfs`: the first may have begun before the change.
 */
const COMPARED_SYNCS = 2;

/** A file for which a barrier promises less than usual. See docs/decisions/0030 and 0031. */
export interface UnprotectedFile {
  /** Relative to the data directory. */
  readonly path: string;
  /**
   * - `TooLarge`: a barrier may miss a change, which then reaches the log later.
   * - `ChangesWhileRead`: a copy may have bytes that are newer than the other files.
   * - `CrashDump`: it is a crash dump, which stays on this member.
   * - `Unordered`: the last cut could not measure it and the other files at one instant.
   * - `Restless`: files come and go in this directory so fast that a cut may lack one.
   * - `Link`, `Name`, `Unreadable`: it is not replicated.
   * - `NoWal`: this database is written with `disableWAL`, and no other file can have its rows.
   * - `NoOwnWal`: the same, but another database or an extra file may be its journal.
   */
  readonly reason:
    | "TooLarge"
    | "ChangesWhileRead"
    | "CrashDump"
    | "Unordered"
    | "Restless"
    | "Link"
    | "Name"
    | "Unreadable"
    | "NoWal"
    | "NoOwnWal";
}

interface Seen {
  readonly stat: FileStat;
  readonly content: ShippedFile | undefined;
  readonly sinceMs: number;
  /** It was read late enough: a later change shows in its modification time. */
  readonly isSettled: boolean;
}

export interface ShippedExtraFilesDeps {
  readonly fs: FileSystem;
  readonly clock: Clock;
  readonly links: Links;
  readonly shipped: ShippedImage;
  readonly identities: Identities;
  readonly dataDirectory: string;
  readonly chunkBytes: number;
  readonly writeListDirectory: string | undefined;
  /** So many more bytes on the disk are not in the log. */
  readonly onSeen: (bytes: number) => void;
  /** `DatabaseUse.keepsInLog` */
  readonly keepsInLog: (path: string) => boolean;
}

/** The extra files that the image has, as they were on the disk when they were read for it. */
export class ShippedExtraFiles {
  readonly chunkBytes: number;
  /** In so many plans in a row, a file had changed since the cut. */
  outdatedPlans = 0;
  /** The files of the last plan that were gone before they were read. */
  readonly missed = new Set<string>();
  readonly lists: WriteLists;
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
  /** By path: at how many more calls of `syncfs` the file is compared. */
  readonly #dirty = new Map<string, number>();
  #isAllSynced = false;
  #isPlanWanted = false;
  #isAllWanted = false;
  #isPlanDue = false;
  readonly #sweptMs = new Map<typeof SWEEP, number>();
  #lagBytes = 0;

  constructor(deps: ShippedExtraFilesDeps) {
    this.#deps = deps;
    this.#fileClock = new FileClock(deps.fs, deps.links.pathOf(EXTRA_FILES, "clock"));
    this.chunkBytes = deps.chunkBytes;
    this.lists = new WriteLists(deps, deps.writeListDirectory);
  }

  /**
   * Finds the large files that are as the image has them, before the master starts. `equalsImage`:
   * all chunked files are, also without an identity.
   */
  async begin(equalsImage: boolean): Promise<void> {
    const { fs, shipped, identities } = this.#deps;
    const listing: ExtraFile[] = [];
    for (const [file, known] of shipped.files) {
      const local = this.toLocal(file);
      if ((known.kind !== "chunked" && known.kind !== "table") || local === undefined) continue;
      const stat = await fs.stat(local);
      if (stat?.size !== known.size || !hasAccess(known, stat)) continue;
      if (hasIdentity(stat, identities.get(file)) || (equalsImage && known.kind === "chunked"))
        listing.push({ path: file.slice(EXTRA_FILES.length + 1), local, stat });
    }
    if (listing.length > 0) await this.reading();
    this.shipped(listing);
    this.#remember(listing);
    this.#listing = undefined;
    const chunked = listing.filter(({ path }) => this.#seen.get(path)?.content?.kind === "chunked");
    const newestFirst = chunked.toSorted((a, b) => Number(b.stat.modifiedNs - a.stat.modifiedNs));
    for (const file of newestFirst) await this.listOf(file, this.#seen.get(file.path)?.isSettled);
  }

  /** A file of one chunk gets no list. See `WriteList.create` for `equalsImage`. */
  async listOf(file: ExtraFile, equalsImage = false): Promise<WriteList | undefined> {
    if (file.stat.size <= this.chunkBytes) return this.lists.get(file);
    return await this.lists.getOrCreate(file, equalsImage);
  }

  /** Whether the removal of this extra file must not be shipped yet. */
  isKept(file: ImagePath): boolean {
    return this.#deps.keepsInLog(file.slice(EXTRA_FILES.length + 1));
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
  synced(inode: bigint | "All", isMapping: boolean): void {
    // Any other extra file is unchanged, or the next cut sees that it has changed.
    if (inode === "All" ? this.#dirty.size === 0 : !this.#noticedInodes.has(inode)) return;
    if (inode === "All") this.#isAllSynced = true;
    else this.#synced.set(inode, isMapping || this.#synced.get(inode) === true);
    this.wantPlan();
  }

  /** The next cut is planned, even if no file has changed. */
  wantPlan(): void {
    this.#isPlanWanted = true;
  }

  /** The master has ended. The next plan compares what it wrote, except large listed files. */
  compareAll(): void {
    this.lists.masterEnded(true);
    this.#isAllWanted = true;
  }

  /** Call it with each cut. It decides what the cut's plan must compare. */
  noticed(listing: ExtraFileListing): void {
    const nowMs = this.#deps.clock.monotonicMs();
    if (this.#isAllSynced) this.#requireDirty();
    if (!sameListing(this.#noticed, listing)) this.#noticeChanges(listing, nowMs);
    for (const file of this.#synced.size > 0 ? listing : []) {
      const isMapping = this.#synced.get(file.stat.inode);
      if (isMapping === undefined) continue;
      const changes = this.changesOf(file.path);
      changes.require().isSynced = true;
      if (!isMapping) continue;
      changes.written(nowMs, false);
      this.lists.get(file)?.refute();
    }
    this.#synced.clear();
    for (const isListed of [false, true]) this.#sweep(isListed, nowMs);
    const all = this.#isAllWanted ? [...this.#changes] : [];
    const files = all.map(([path, changes]) => ({ changes, chunks: this.#chunksOf(path) }));
    for (const changes of comparedAtEnd(files)) {
      changes.require().isWhole = true;
      this.#isPlanDue = true;
    }
    this.#isPlanDue ||= this.#isPlanWanted;
    this.#isAllWanted = false;
    this.#isPlanWanted = false;
  }

  #requireDirty(): void {
    this.#isAllSynced = false;
    for (const [path, left] of this.#dirty) {
      this.changesOf(path).require().isSynced = true;
      if (left > 1) this.#dirty.set(path, left - 1);
      else this.#dirty.delete(path);
    }
  }

  #noticeChanges(listing: ExtraFileListing, nowMs: number): void {
    const gone = new Map(this.#noticed.map(({ path, stat }) => [path, stat]));
    const changed: string[] = [];
    let lagBytes = 0;
    for (const { path, stat } of listing) {
      if (stat.kind !== "file") continue;
      const [before, shipped] = [gone.get(path), this.#seen.get(path)?.stat];
      if (shipped === undefined || !sameFile(shipped, stat))
        lagBytes += this.#changedBytes(path, shipped, stat);
      if (before === undefined || !sameFile(before, stat)) changed.push(path);
      if (before?.kind !== "file" || before.inode !== stat.inode) continue;
      gone.delete(path);
      if (before.size === stat.size && before.modifiedNs === stat.modifiedNs) continue;
      this.changesOf(path).written(nowMs, stat.size > before.size);
    }
    for (const path of gone.keys()) {
      this.#changes.delete(path);
      this.#dirty.delete(path);
    }
    for (const path of changed) this.#dirty.set(path, COMPARED_SYNCS);
    this.#deps.onSeen(lagBytes - this.#lagBytes);
    this.#lagBytes = Math.max(this.#lagBytes, lagBytes);
    this.#remember(listing);
  }

  /** An estimate. Until a file without a list is compared, all of it may have changed. */
  #changedBytes(path: string, shipped: FileStat | undefined, stat: FileStat): number {
    if (shipped !== undefined && mayHaveGrown(shipped, stat)) return stat.size - shipped.size;
    const isListed = shipped?.inode === stat.inode && this.#changes.get(path)?.isListed === true;
    return isListed ? this.chunkBytes / CHUNK_BLOCKS : stat.size;
  }

  #remember(listing: ExtraFileListing): void {
    this.#noticed = listing;
    const files = listing.filter(({ stat }) => stat.kind === "file");
    this.#noticedInodes = new Set(files.map(({ stat }) => stat.inode));
  }

  #sweep(isListed: boolean, nowMs: number): void {
    const pace = isListed ? LISTED_SWEEP : SWEEP;
    if (nowMs - (this.#sweptMs.get(pace) ?? -Infinity) < pace.everyMs) return;
    this.#sweptMs.set(pace, nowMs);
    let left = pace.chunks;
    for (const [path, changes] of Array.from(this.#changes)) {
      if (left <= 0) return;
      if (changes.isListed !== isListed) continue;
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
        if (changes.isUnprotected(this.#chunksOf(path))) return [{ path, reason: "TooLarge" }];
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
    for (const [path, changes] of this.#changes) changes.shipped(this.missed.has(path));
    this.lists.shipped(this.missed);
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
      const content = this.#deps.shipped.files.get(`${EXTRA_FILES}/${path}`);
      seen.set(path, { stat, content, sinceMs, isSettled: isSettled && !this.missed.has(path) });
    }
    this.#listing = listing;
    this.#seen = seen;
    this.#areSettled = [...seen.values()].every((each) => each.isSettled);
  }

  /** False if it may have changed. */
  hasUnchanged(extraFile: Omit<ExtraFile, "local">): boolean {
    const { due } = this.#changes.get(extraFile.path) ?? {};
    return due === undefined && this.stateOf(extraFile) === "unchanged";
  }

  /** False for a file that the end of the master would have compared. */
  readonly isShipped: IsShipped = (imagePath, file, stat) => {
    const path = imagePath.slice(EXTRA_FILES.length + 1);
    if (this.#changes.get(path)?.mayHaveUnseenWrites === true) return false;
    return this.hasUnchanged({ path, stat }) && sameContent(this.#seen.get(path)?.content, file);
  };

  /** What may have happened to the file since it was shipped. */
  stateOf({ path, stat }: Omit<ExtraFile, "local">): "unchanged" | "changed" | "replaced" {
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
