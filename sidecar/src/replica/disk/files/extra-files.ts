import type { FileStat } from "../../../base/file-system.ts";
import { sameOwner } from "./file-access.ts";

export { EXTRA_FILES } from "../../../log/format/database-name.ts";

/** A replicated file or directory that is not a database's file. */
export interface ExtraFile {
  /** The path relative to the data directory, separated by "/". The data directory itself is "". */
  readonly path: string;
  /** The absolute path. */
  readonly local: string;
  readonly stat: FileStat;
  /**
   * The file may be gone by now, because files come and go in its directory all the time. Only set
   * in a cut, the primary's record of all files at one moment.
   */
  readonly isFleeting?: true;
}

/** All extra files at one point in time, sorted by path. */
export type ExtraFileListing = readonly ExtraFile[];

/** True if nothing was added, removed or changed between the two listings. */
export function sameListing(left: ExtraFileListing, right: ExtraFileListing): boolean {
  return (
    left.length === right.length &&
    left.every((extraFile, index) => {
      const other = right[index];
      return other?.path === extraFile.path && sameFile(extraFile.stat, other.stat);
    })
  );
}

/**
 * Returns whether two stats agree in type, permissions and owner, and for a file also in inode,
 * size and modification time. A directory's time doesn't count, because its files are listed
 * themselves.
 */
export function sameFile(left: FileStat, right: FileStat): boolean {
  if (left.kind !== right.kind || left.permissions !== right.permissions) return false;
  if (!sameOwner(left.owner, right.owner)) return false;
  if (left.kind === "directory") return true;
  return (
    left.inode === right.inode && left.size === right.size && left.modifiedNs === right.modifiedNs
  );
}

/**
 * Returns whether `later` is the same inode as the file `earlier`, but larger, so that bytes may
 * only have been appended.
 */
export function mayHaveGrown(earlier: FileStat, later: FileStat): boolean {
  return (
    earlier.kind === "file" &&
    later.kind === "file" &&
    earlier.inode === later.inode &&
    earlier.size < later.size
  );
}
