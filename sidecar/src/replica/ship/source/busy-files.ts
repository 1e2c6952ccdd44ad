import type { FileStat, FileSystem } from "../../../base/file-system.ts";
import { sameFile, type ExtraFile, type ExtraFileListing } from "../../disk/files/extra-files.ts";

/** The master appends to a few files at a time. Those that it has finished are forgotten. */
const FILES_MAX = 16;

/** By path. */
export type Measured = ReadonlyMap<string, FileStat>;

/**
 * Extra files to which the master writes all the time, such as a binlog. They change while the
 * others are listed, so a cut measures them separately.
 */
export class BusyFiles {
  readonly #fs: Pick<FileSystem, "stat">;
  /** Local paths by path. The one that was seen growing last is the last. */
  readonly #files = new Map<string, string>();

  constructor(fs: Pick<FileSystem, "stat">) {
    this.#fs = fs;
  }

  async measure(): Promise<Measured> {
    const measured = new Map<string, FileStat>();
    for (const [path, local] of this.#files) {
      const stat = await this.#fs.stat(local);
      if (stat === undefined) this.#files.delete(path);
      else measured.set(path, stat);
    }
    return measured;
  }

  async areUnchanged(measured: Measured): Promise<boolean> {
    for (const [path, before] of measured) {
      const local = this.#files.get(path);
      const now = local === undefined ? undefined : await this.#fs.stat(local);
      if (now === undefined || !sameFile(before, now)) return false;
    }
    return true;
  }

  /**
   * All extra files when `measured` was true. Undefined if another file changed between the two
   * listings. If it kept its inode, the next cut measures it separately.
   */
  settle(
    before: ExtraFileListing,
    measured: Measured,
    after: ExtraFileListing,
  ): ExtraFileListing | undefined {
    if (before.length !== after.length) return undefined;
    const settled: ExtraFile[] = [];
    let isSettled = true;
    for (const [index, file] of before.entries()) {
      const later = after[index];
      if (later?.path !== file.path) return undefined;
      const stat = measured.get(file.path);
      if (sameFile(file.stat, later.stat)) settled.push(file);
      else if (
        stat !== undefined &&
        stat.inode === file.stat.inode &&
        stat.inode === later.stat.inode
      )
        settled.push({ ...file, stat });
      else {
        isSettled = false;
        if (file.stat.kind === "file" && file.stat.inode === later.stat.inode) this.#add(file);
      }
    }
    return isSettled ? settled : undefined;
  }

  #add({ path, local }: ExtraFile): void {
    this.#files.delete(path);
    this.#files.set(path, local);
    for (const oldest of this.#files.keys()) {
      if (this.#files.size <= FILES_MAX) return;
      this.#files.delete(oldest);
    }
  }
}
