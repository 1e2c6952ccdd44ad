/**
 * A "cut" records the sizes of all of the master's files at one instant. The files up to those
 * sizes are a state that a crash could have left, so a standby can recover from them.
 *
 * The primary ships in rounds. Each round finds a cut, and appends its difference from the file set
 * to the log. A survey measures all files for that, and a short round only the witnesses.
 */
import type { ExtraFileListing } from "../../disk/files/extra-files.ts";

/** The MANIFEST that a database's CURRENT file referred to at one moment. */
export interface ManifestStat {
  /** The file name, such as `MANIFEST-000005`. */
  readonly name: string;
  readonly size: number;
  readonly inode: bigint;
}

/** The size in bytes of each live WAL, oldest first. Later bytes don't belong to the cut. */
export type WalSizes = readonly { readonly number: number; readonly size: number }[];

/** One database's part of a cut. */
export interface DatabaseCut {
  /** The current MANIFEST, or undefined if the database is gone. */
  readonly manifest: ManifestStat | undefined;
  readonly wals: WalSizes;
}

/** A file or directory that can be watched to notice writes of the master. */
export interface ChangingFile {
  readonly path: string;
  /** True if the file is append-only, so that its size shows every change. */
  readonly onlyGrows: boolean;
}

/** The state of all of the master's files at one instant. */
export interface Cut {
  readonly extraFiles: ExtraFileListing;
  /** The part of each database, by the database's name. */
  readonly databases: ReadonlyMap<string, DatabaseCut>;
}

/**
 * Thrown if a cut can't be shipped because files have changed since. The caller takes a new cut.
 */
export class CutOutdated extends Error {
  constructor(what: string) {
    super(`The cut is out of date: ${what}.`);
    this.name = "CutOutdated";
  }
}

/** Whether a MANIFEST is unchanged between two checks: it has the same name, size and inode. */
export function sameManifest(
  left: ManifestStat | undefined,
  right: ManifestStat | undefined,
): boolean {
  return left?.name === right?.name && left?.size === right?.size && left?.inode === right?.inode;
}
