/**
 * In the common round, one WAL has grown and nothing else has changed. Such a round need not list
 * directories, read MANIFESTs or look for replaced databases, because all of that would give the
 * same result as in the last full cut (the sizes of all files at one instant).
 *
 * So it measures the growing WAL first, and then checks that every other file is still as the full
 * cut has found it. They were then also like that when the WAL was measured, so the result is
 * exact. Any difference, and any doubt, leads to a full cut.
 */
import type { Clock } from "../../base/clock.ts";
import type { FileStat, FileSystem } from "../../base/file-system.ts";
import { walFileName } from "../../rocksdb/file-names.ts";
import { sameFile } from "../disk/files/extra-files.ts";
import type { Cut, DatabaseCut } from "./source/cut.ts";
import type { MasterFiles } from "./source/master-files.ts";
import type { ShippedDatabase } from "./source/shipped-database.ts";

/**
 * How long a full cut may be continued. Some of its checks depend on more than the files' metadata,
 * for example on who holds a LOCK.
 */
const CONTINUED_MS_MAX = 100;

/** A file or directory that must not have changed. */
interface QuietFile {
  readonly path: string;
  readonly isSame: (stat: FileStat) => boolean;
}

/** A full cut that can be continued until the monotonic time `untilMs`. */
interface FullCut {
  readonly cut: Cut;
  readonly untilMs: number;
  readonly growing: GrowingWal;
  readonly quiet: readonly QuietFile[];
}

interface GrowingWal {
  readonly database: ShippedDatabase;
  readonly part: DatabaseCut;
  readonly number: number;
}

export interface CommonCutsDeps {
  readonly fs: FileSystem;
  readonly clock: Clock;
  readonly files: MasterFiles;
}

/** Takes cuts, and continues the last full one for as long as only one WAL grows. */
export class CommonCuts {
  readonly #deps: CommonCutsDeps;
  #full: FullCut | undefined;

  constructor(deps: CommonCutsDeps) {
    this.#deps = deps;
  }

  /** Makes the next cut a full one. */
  forget(): void {
    this.#full = undefined;
  }

  /** Returns the same as `MasterFiles.takeCut`, and throws its errors. */
  async take(signal: AbortSignal): Promise<Cut> {
    const { clock, files } = this.#deps;
    const nowMs = clock.monotonicMs();
    const full = this.#full;
    const continued = full && nowMs < full.untilMs ? await this.#continue(full) : undefined;
    if (continued !== undefined) return continued;

    this.#full = undefined;
    const cut = await files.takeCut(signal);
    const growing = files.isSettled ? findGrowingWal(cut, files.databases) : undefined;
    if (growing !== undefined) {
      const quiet = quietFilesOf(cut, files.databases, growing);
      this.#full = { cut, untilMs: nowMs + CONTINUED_MS_MAX, growing, quiet };
    }
    return cut;
  }

  /** Returns the full cut with the WAL's new size, or undefined if anything else has changed. */
  async #continue({ cut, growing, quiet }: FullCut): Promise<Cut | undefined> {
    const { fs, files } = this.#deps;
    const { database, part, number } = growing;
    const size = await database.wals.measureAgain(number);
    if (size === undefined) return undefined;

    for (const { path, isSame } of quiet) {
      const stat = await fs.stat(path);
      if (stat === undefined || !isSame(stat)) return undefined;
    }

    files.extraFiles.recordCut(cut.extraFiles);
    const wals = part.wals.map((wal) => (wal.number === number ? { number, size } : wal));
    const databases = new Map(cut.databases).set(database.name, { manifest: part.manifest, wals });
    return { extraFiles: cut.extraFiles, databases };
  }
}

/**
 * Returns the WAL to which the master is writing, judging by what the cut has and the log lacks.
 * Returns undefined if there is none, or if its first batches must still be checked.
 */
function findGrowingWal(cut: Cut, databases: readonly ShippedDatabase[]): GrowingWal | undefined {
  for (const database of databases) {
    const part = cut.databases.get(database.name);
    const newest = part?.wals.findLast(({ size }) => size > 0);
    if (part === undefined || newest === undefined || !database.hasNewWal(part)) continue;
    return database.guard.isSettled ? { database, part, number: newest.number } : undefined;
  }
  return undefined;
}

/**
 * Returns the files of the cut in which any other write would show. The extra files include all
 * directories, whose times reveal a file that was created, renamed or removed.
 */
function quietFilesOf(
  cut: Cut,
  databases: readonly ShippedDatabase[],
  growing: GrowingWal,
): QuietFile[] {
  const quiet: QuietFile[] = [];
  const addAppendOnly = (
    path: string,
    size: number | undefined,
    inode: bigint | undefined,
  ): void => {
    quiet.push({ path, isSame: (stat) => stat.size === size && stat.inode === inode });
  };

  for (const database of databases) {
    const { manifest, wals = [] } = cut.databases.get(database.name) ?? {};
    for (const { number, size } of wals) {
      const file = database.wals.get(number);
      const isGrowing = database === growing.database && number === growing.number;
      if (isGrowing || file?.final === true) continue;
      addAppendOnly(`${database.wals.directory}/${walFileName(number)}`, size, file?.inode);
    }
    addAppendOnly(`${database.location.path}/${manifest?.name}`, manifest?.size, manifest?.inode);
  }

  for (const { local, stat: before } of cut.extraFiles) {
    const isSame = (stat: FileStat): boolean =>
      sameFile(before, stat) &&
      stat.inode === before.inode &&
      stat.modifiedNs === before.modifiedNs;
    quiet.push({ path: local, isSame });
  }
  return quiet;
}
