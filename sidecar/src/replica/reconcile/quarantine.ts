import { copyFile, syncFile } from "../disk/files/copy-file.ts";
import { fileNameOf, databaseOf } from "../../log/format/database-name.ts";
import { dirname } from "node:path";
import type { FileSystem } from "../../base/file-system.ts";
import { MIB, type ReplicatedPath, type Position } from "../../log/format/entry.ts";
import type { FileSet } from "../../log/format/file-set.ts";
import type { FileName } from "../../rocksdb/file-names.ts";
import { WalCursor } from "../../rocksdb/wal-cursor.ts";
import { findObsoleteFiles } from "./obsolete-files.ts";
import { EXTRA_FILES } from "../disk/files/extra-files.ts";
import { databaseFileKind } from "../disk/files/file-set-layout.ts";
import type { QuarantineReport } from "./reconciled.ts";
import { findFileFault } from "../disk/file-fault.ts";
import { FileDigests } from "../disk/file-digests.ts";
import { holdsBytes, listLocalFiles, type LocalFile } from "../disk/local-files.ts";
import type { ManifestPositions } from "../disk/database/covered-manifests.ts";
import type { ReplicaDeps } from "../disk/replica-deps.ts";
import { readWal } from "../disk/database/read-wal.ts";
import { relativeTo } from "../disk/files/layout.ts";
import { FileAccess } from "../disk/files/file-access.ts";
import { QuarantineFolder } from "../disk/files/quarantine-folder.ts";
import { OwnFiles } from "../disk/own-files.ts";
import { Staging } from "../disk/staging.ts";

/**
 * Limits on the number and total size of quarantines. Above either, each new quarantine logs an
 * error, because only a person may remove one.
 */
const COUNT_MAX = 10;
const BYTES_MAX = 10 * 1024 * MIB;

/** Describes a disk that may have data that the log lacks. The fork is where the two diverged. */
export interface Diverged {
  /** The file set at the fork. If the log no longer goes back that far, the file set at its end. */
  readonly fileSet: FileSet;
  readonly epoch: number;
  readonly forkedAt: Position;
  /** Nonce of the process that wrote the data. */
  readonly run: string;
  /** WALs and MANIFESTs whose shipped bytes differ on the disk. */
  readonly different: ReadonlySet<ReplicatedPath>;
  /** If false, tables are compared by digest, not only by size. */
  readonly trustTables: boolean;
  /** How far the log has all rows of each MANIFEST. See `saveCoveredManifests`. */
  readonly coveredManifests?: ManifestPositions | undefined;
}

interface UnshippedFile extends LocalFile {
  /** Bytes from this offset on are not in the log. */
  readonly from: number;
}

const REPORT = "report.json";
const REPORT_BYTES_MAX = 16 * MIB;

/**
 * Saves data that only this disk has, before the disk is repaired from the bucket. Immutable files
 * are hard-linked, the others copied, under their replicated paths. Together with a restore to
 * `forkedAt` they give the diverged databases. A quarantine is put together in `staging/`, so
 * nothing in `quarantine/` is ever removed.
 */
export class Quarantine {
  readonly #replica: ReplicaDeps;
  readonly #folder: QuarantineFolder;

  constructor(replica: ReplicaDeps) {
    this.#replica = replica;
    this.#folder = new QuarantineFolder(replica.fs, replica.folders.quarantine);
  }

  /**
   * Saves the files that have data beyond the file set to a quarantine, and returns its report, or
   * undefined if there is no such data. Reuses an earlier quarantine of the same data.
   *
   * In both cases it records the compared files as MetaMaster's own, so that a restore may remove
   * them. Changes nothing outside `.metamaster/`.
   */
  async keep(diverged: Diverged, signal: AbortSignal): Promise<QuarantineReport | undefined> {
    const listed = await listLocalFiles(this.#replica, diverged.fileSet);
    const files = listed.filter(({ kind }) => kind === "file");
    const unshipped = await this.#findUnshipped(files, diverged, signal);
    const covered = await this.#findCovered(files, diverged);
    const kept = withoutRewritten(unshipped, covered, diverged);

    let report: QuarantineReport | undefined;
    if (kept.some((file) => !covered.has(file.path) && holdsData(file, diverged.fileSet))) {
      report = await this.#findEarlier(diverged, kept);
      report ??= await this.#save(diverged, kept, signal);
    }

    await new OwnFiles(this.#replica).recordLeftByMaster(files.map(({ local }) => local));
    return report;
  }

  /**
   * Returns the paths of the MANIFESTs whose edits beyond the file set are only flushes and
   * compactions, together with their CURRENT files. They are "covered", because such edits add no
   * rows that the log lacks.
   */
  async #findCovered(
    files: readonly LocalFile[],
    { coveredManifests, different }: Diverged,
  ): Promise<ReadonlySet<ReplicatedPath>> {
    const covered = new Set<ReplicatedPath>();
    for (const [database, { name, inode, end }] of coveredManifests ?? []) {
      const manifest = files.find(({ path }) => path === `${database}/${name}`);
      if (manifest?.size !== end || different.has(manifest.path)) continue;
      if (String((await this.#replica.fs.stat(manifest.local))?.inode) !== inode) continue;
      covered.add(manifest.path).add(`${database}/CURRENT`);
    }
    return covered;
  }

  /**
   * Creates a quarantine with these files and a `report.json`, logs a warning, and returns the
   * report. The quarantine gets its final name only once it is complete and synced.
   */
  async #save(
    diverged: Diverged,
    kept: readonly UnshippedFile[],
    signal: AbortSignal,
  ): Promise<QuarantineReport> {
    const { fs, clock, folders, layout, logger } = this.#replica;
    const staged = await new Staging(fs, folders, new FileAccess(fs, logger)).nextPath();
    for (const file of kept) {
      signal.throwIfAborted();
      const path = relativeTo(layout.layout.dataDirectory, file.local);
      await this.#copyOrLink(file, `${staged}/files/${path}`);
    }
    await this.#syncDirectories(staged);

    const directory = await this.#folder.unusedPath(`epoch${diverged.epoch}`, clock.wallMs());
    const report: QuarantineReport = {
      directory,
      epoch: diverged.epoch,
      forkedAt: diverged.forkedAt,
      databases: await this.#measure(kept),
    };
    const files = summaryOf(kept);
    const { run } = diverged;
    await fs.writeFileAtomic(
      `${staged}/${REPORT}`,
      Buffer.from(`${JSON.stringify({ ...report, run, files }, undefined, 2)}\n`),
    );

    await this.#folder.moveIn(staged, directory);
    logger.warn(
      { ...report, files: kept.length },
      `saved data that is not in the log to ${directory}`,
    );
    await this.#logIfOverLimits();
    return report;
  }

  /** Logs an error if there are too many quarantines, or if they use too much disk space. */
  async #logIfOverLimits(): Promise<void> {
    const { folders, logger } = this.#replica;
    const directory = folders.quarantine;
    const { count } = await this.#folder.summary();
    const bytes = await this.#folder.bytes();
    if (count <= COUNT_MAX && bytes <= BYTES_MAX) return;
    logger.error(
      { directory, count, bytes },
      `${count} quarantines use ${bytes} bytes in ${directory}. Check them, and remove those that are no longer needed`,
    );
  }

  /**
   * Returns the files that are new, longer or different compared with the file set, each with the
   * offset from which the log lacks its bytes. Leaves out small files that have become empty. With
   * `trustTables` it compares tables only by size, and unless a WAL or MANIFEST differs, it also
   * leaves out new files that are already obsolete.
   */
  async #findUnshipped(
    files: readonly LocalFile[],
    { fileSet, different, trustTables }: Diverged,
    signal: AbortSignal,
  ): Promise<UnshippedFile[]> {
    const kept: UnshippedFile[] = [];
    const digests = new FileDigests(this.#replica.fs);
    // Obsolete files can be skipped only if the disk is as its master left it.
    const isUntouched = trustTables && different.size === 0;
    const obsolete = isUntouched
      ? await findObsoleteFiles(this.#replica, files, fileSet)
      : new Set<ReplicatedPath>();

    for (const [index, file] of files.entries()) {
      this.#replica.progress.report("compare", index + 1, files.length);
      const known = fileSet.files.get(file.path);
      const keep = (from: number): unknown => kept.push({ ...file, from });
      if (known === undefined && obsolete.has(file.path)) continue;
      if (known === undefined) {
        keep(0);
      } else if (known.kind === "append") {
        if (different.has(file.path)) keep(0);
        else if (file.size > known.size) keep(known.size);
      } else if (known.kind === "chunked") {
        if ((await findFileFault(this.#replica, [file.path, known], signal)) !== undefined) keep(0);
        else if (file.size > known.size) keep(known.size);
      } else if (known.kind === "small") {
        if (!(await holdsBytes(this.#replica, file, known)) && file.size !== 0) keep(0);
      } else if (known.kind === "table") {
        if (known.size !== file.size) {
          keep(0);
        } else if (!trustTables && (await this.#digest(digests, file, signal)) !== known.sha256) {
          keep(0);
        }
      }
    }
    return kept;
  }

  /** Returns the SHA-256 of a local file, or undefined if it doesn't exist. */
  async #digest(
    digests: FileDigests,
    { local }: LocalFile,
    signal: AbortSignal,
  ): Promise<string | undefined> {
    const stat = await this.#replica.fs.stat(local);
    return stat === undefined ? undefined : (await digests.digestOf(local, stat, signal)).sha256;
  }

  /**
   * Returns the report of an existing quarantine with the same data, if there is one, after syncing
   * the quarantine folder.
   */
  async #findEarlier(
    diverged: Diverged,
    kept: readonly UnshippedFile[],
  ): Promise<QuarantineReport | undefined> {
    for (const directory of await this.#folder.find(`epoch${diverged.epoch}`)) {
      const stored = await readReport(this.#replica.fs, `${directory}/${REPORT}`);
      if (stored === undefined) continue;
      const { run, epoch, forkedAt, databases, files } = stored;
      const same =
        run === diverged.run &&
        forkedAt.slot === diverged.forkedAt.slot &&
        JSON.stringify(files) === JSON.stringify(summaryOf(kept));
      if (!same) continue;
      // The process that created it may have died before it synced the folder.
      await this.#folder.sync();
      return { directory, epoch, forkedAt, databases };
    }
    return undefined;
  }

  /** Copies a WAL or MANIFEST to `to`. Any other file is synced and hard-linked instead. */
  async #copyOrLink(file: LocalFile, to: string): Promise<void> {
    const { fs } = this.#replica;
    await fs.makeDirectory(dirname(to));
    const kind = databaseFileKind(file.path.slice(file.path.indexOf("/") + 1));
    if (kind !== "append") {
      // The master may not have synced its last writes.
      await syncFile(fs, file.local);
      await fs.link(file.local, to);
      return;
    }
    await copyFile(fs, file.local, to);
  }

  /** Syncs a directory and all directories below it, but not their files. */
  async #syncDirectories(directory: string): Promise<void> {
    const { fs } = this.#replica;
    for (const { name, kind } of await fs.list(directory)) {
      if (kind === "directory") await this.#syncDirectories(`${directory}/${name}`);
    }
    await fs.syncDirectory(directory);
  }

  /**
   * Reads the WALs among these files, and returns for each database what the log lacks: the bytes,
   * the number of operations, and their range of sequence numbers.
   */
  async #measure(kept: readonly UnshippedFile[]): Promise<QuarantineReport["databases"]> {
    const { fs } = this.#replica;
    const names = new Set(kept.flatMap(({ path }) => databaseOf(path) || []));
    return await Promise.all(
      [...names].map(async (database) => {
        const total = {
          walBytes: 0,
          records: 0,
          first: undefined as bigint | undefined,
          last: undefined as bigint | undefined,
        };
        for (const file of kept) {
          const parsed = fileNameOf(file.path);
          if (databaseOf(file.path) !== database || parsed?.type !== "wal") continue;
          total.walBytes += file.size - file.from;
          await countRecords(fs, file, parsed.number, total);
        }
        return {
          database,
          walBytes: total.walBytes,
          records: total.records,
          firstSequence: `${total.first ?? 0}`,
          lastSequence: `${total.last ?? 0}`,
        };
      }),
    );
  }
}

/**
 * Returns whether an unshipped file has data that justifies a quarantine. That is false for files
 * without bytes beyond the file set, for OPTIONS, and for tables that the file set doesn't list.
 * Such a table is live only if a MANIFEST says so, and that MANIFEST then counts as data.
 */
function holdsData({ path, size, from }: UnshippedFile, fileSet: FileSet): boolean {
  if (size === from) return false;
  if (path.startsWith(`${EXTRA_FILES}/`)) return true;
  return typeOf(path) !== "options" && !isNewTable(path, fileSet);
}

/**
 * Returns `files` without the results of mere flushes and compactions: the MANIFEST, CURRENT and
 * new tables of each database whose unshipped MANIFESTs are all `covered`. The file set and the
 * WALs have those rows, and links to the tables could take the space of a second database. Drops
 * nothing if any shipped bytes differ on the disk.
 */
function withoutRewritten(
  files: readonly UnshippedFile[],
  covered: ReadonlySet<ReplicatedPath>,
  { fileSet, different }: Diverged,
): readonly UnshippedFile[] {
  if (different.size > 0) return files;

  const coveredDatabases = new Set([...covered].map(databaseOf));
  for (const { path } of files) {
    if (typeOf(path) === "manifest" && !covered.has(path)) {
      coveredDatabases.delete(databaseOf(path));
    }
  }
  const isRewritten = (path: ReplicatedPath): boolean =>
    coveredDatabases.has(databaseOf(path)) && (covered.has(path) || isNewTable(path, fileSet));
  return files.filter(({ path }) => !isRewritten(path));
}

/** Returns whether the path is that of a table or blob file that the file set doesn't list. */
function isNewTable(path: ReplicatedPath, fileSet: FileSet): boolean {
  return (typeOf(path) === "table" || typeOf(path) === "blob") && !fileSet.files.has(path);
}

/** Returns the RocksDB type of a file by its name, or undefined if it is no name of RocksDB. */
function typeOf(path: ReplicatedPath): FileName["type"] | undefined {
  return fileNameOf(path)?.type;
}

interface RecordTotals {
  records: number;
  first: bigint | undefined;
  last: bigint | undefined;
}

/**
 * Reads a WAL, and adds its records that end after `from` to `total`: the number of their
 * operations, and their lowest and highest sequence number.
 */
async function countRecords(
  fs: FileSystem,
  { local, from }: UnshippedFile,
  number: number,
  total: RecordTotals,
): Promise<void> {
  const cursor = new WalCursor({ fileNumber: number, file: local });
  for await (const records of readWal(fs, cursor)) {
    for (let index = 0; index < records.length; index++) {
      if (records.end(index) <= from) continue;
      total.records += records.count(index);
      const first = records.sequence(index);
      const last = records.lastSequence(index);
      // A prepared transaction uses no sequence numbers yet.
      if (last < first) continue;
      if (total.first === undefined || first < total.first) total.first = first;
      if (total.last === undefined || last > total.last) total.last = last;
    }
  }
}

/** Returns the list of files for `report.json`, with the path, size and offset of each. */
function summaryOf(kept: readonly UnshippedFile[]): object[] {
  return kept.map(({ path, size, from }) => ({ path, size, from }));
}

type StoredReport = QuarantineReport & { readonly run: string; readonly files: unknown };

/**
 * Reads a quarantine's `report.json`. Returns undefined on any error, so that the caller saves the
 * data once more.
 */
async function readReport(fs: FileSystem, path: string): Promise<StoredReport | undefined> {
  try {
    const text = Buffer.from(await fs.readFile(path, REPORT_BYTES_MAX)).toString();
    // oxlint-disable-next-line typescript/no-unsafe-type-assertion
    const report = JSON.parse(text) as StoredReport;
    return typeof report.forkedAt.slot === "number" ? report : undefined;
  } catch {
    return undefined;
  }
}
