import type { ExtraFileListing } from "../../disk/files/extra-files.ts";

/** CURRENT and the MANIFEST it names, at one moment. */
export interface ManifestStat {
  /** `MANIFEST-000005`. */
  readonly name: string;
  readonly size: number;
  readonly inode: bigint;
}

/** Bytes of each live WAL, by number, ascending. Nothing beyond them belongs to the cut. */
export type WalSizes = readonly { readonly number: number; readonly size: number }[];

export interface DatabaseCut {
  /** Undefined: the database is gone. */
  readonly manifest: ManifestStat | undefined;
  readonly wals: WalSizes;
}

/** A file or directory in which writes of the master show. */
export interface ChangingFile {
  readonly path: string;
  /** Its size shows each change. */
  readonly onlyGrows: boolean;
}

/** What all files held at one instant. */
export interface Cut {
  readonly extraFiles: ExtraFileListing;
  /** By name. */
  readonly databases: ReadonlyMap<string, DatabaseCut>;
}

/** Signals that the master changed files after the cut: the caller takes a new one. */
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
