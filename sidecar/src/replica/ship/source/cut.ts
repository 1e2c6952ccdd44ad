import type { Clock } from "../../../base/clock.ts";
import { exponentialBackoff } from "../../../base/concurrency/backoff.ts";
import { MetaMasterError } from "../../../base/errors.ts";
import type { ExtraFileListing } from "../../disk/files/extra-files.ts";
import type { BusyFiles } from "./busy-files.ts";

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
  /** Undefined: there is no database (yet). */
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
  /** In the order of the layout. */
  readonly databases: readonly DatabaseCut[];
}

/** The master changed files after the cut: the caller takes a new one. */
export class CutOutdated extends Error {
  constructor(what: string) {
    super(`The cut is out of date: ${what}.`);
    this.name = "CutOutdated";
  }
}

/** What a cut measures of one database. */
export interface CutDatabase {
  manifestStat(): Promise<ManifestStat | undefined>;
  /** Measures from the newest number to the oldest. */
  walSizes(): Promise<WalSizes>;
}

export interface CutDeps {
  readonly extraFiles: () => Promise<ExtraFileListing>;
  /** Extra files that grow while the others are listed. */
  readonly busy: BusyFiles;
  readonly databases: readonly CutDatabase[];
}

const TRIES_MAX = 60;

/** How often the WALs are measured before the extra files are listed again. */
const MEASUREMENTS_MAX = 20;

/**
 * The master writes its databases in order (a journal before the state that it describes), so they
 * are measured from last to first: the cut never has a later write without an earlier one. Within a
 * database the newest WAL is measured first: if WAL N+1 has data, WAL N is complete when it is
 * measured after it. MANIFESTs and extra files are measured before and after the WALs, and must be
 * equal: then the whole cut is of one instant. See docs/decisions/0031.
 */
export async function takeCut(deps: CutDeps, clock: Clock, signal: AbortSignal): Promise<Cut> {
  const pauseMs = exponentialBackoff({ minMs: 1, maxMs: 50 });
  for (let attempt = 1; attempt <= TRIES_MAX; attempt++) {
    const cut = await tryCut(deps);
    if (cut !== undefined) return cut;
    await clock.sleep(pauseMs(attempt), signal);
  }
  throw new MetaMasterError(
    "CutUnsettled",
    `In ${TRIES_MAX} tries a MANIFEST or an extra file changed every time while the files were measured.`,
  );
}

async function tryCut(deps: CutDeps): Promise<Cut | undefined> {
  const { extraFiles, busy, databases } = deps;
  const listed = await extraFiles();
  const before = await Promise.all(databases.map((database) => database.manifestStat()));
  const measured = await measureWals(deps);
  if (measured === undefined) return undefined;
  const after = await Promise.all(databases.map((database) => database.manifestStat()));
  if (!before.every((mark, index) => sameManifest(mark, after[index]))) return undefined;
  const settled = busy.settle(listed, measured.sizes, await extraFiles());
  if (settled === undefined) return undefined;
  const { wals } = measured;
  return {
    extraFiles: settled,
    databases: before.map((manifest, index) => ({ manifest, wals: wals[index] ?? [] })),
  };
}

/**
 * Listing all extra files takes long, and some may grow all the time. So these few are measured
 * right before and right after the WALs, until none has changed in between.
 */
async function measureWals({ busy, databases }: CutDeps): Promise<
  | {
      readonly wals: readonly WalSizes[];
      readonly sizes: Awaited<ReturnType<BusyFiles["measure"]>>;
    }
  | undefined
> {
  for (let attempt = 1; attempt <= MEASUREMENTS_MAX; attempt++) {
    const sizes = await busy.measure();
    const wals: WalSizes[] = [];
    for (let index = databases.length - 1; index >= 0; index--) {
      wals[index] = (await databases[index]?.walSizes()) ?? [];
    }
    if (sizes.size === 0 || (await busy.areUnchanged(sizes))) return { wals, sizes };
  }
  return undefined;
}

export function sameManifest(
  left: ManifestStat | undefined,
  right: ManifestStat | undefined,
): boolean {
  return left?.name === right?.name && left?.size === right?.size && left?.inode === right?.inode;
}
