import type { FileStat } from "../../../base/file-system.ts";
import { sameOwner } from "./file-access.ts";

export { EXTRA_FILES } from "../../../log/format/database-name.ts";

/** A replicated file or directory that is not a database's file. */
export interface ExtraFile {
  /** Relative to the data directory, '/'-separated; "" for that itself. */
  readonly path: string;
  readonly local: string;
  readonly stat: FileStat;
  /** Only in a cut: files come and go in its directory all the time, so it may be gone by now. */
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
 * True if the file system shows no change. The time of a directory doesn't count, because its files
 * are listed.
 */
export function sameFile(left: FileStat, right: FileStat): boolean {
  if (left.kind !== right.kind || left.permissions !== right.permissions) return false;
  if (!sameOwner(left.owner, right.owner)) return false;
  if (left.kind === "directory") return true;
  return (
    left.inode === right.inode && left.size === right.size && left.modifiedNs === right.modifiedNs
  );
}

/** True if `later` may be `earlier` with more bytes at its end. */
export function mayHaveGrown(earlier: FileStat, later: FileStat): boolean {
  return (
    earlier.kind === "file" &&
    later.kind === "file" &&
    earlier.inode === later.inode &&
    earlier.size < later.size
  );
}
