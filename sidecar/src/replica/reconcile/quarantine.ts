import { copyFile, syncFile } from "../disk/files/copy-file.ts";
import { fileNameOf, databaseOf } from "../../log/format/database-name.ts";
import { dirname } from "node:path";
import type { FileSystem } from "../../base/file-system.ts";
import { MIB, type ImagePath, type Position } from "../../log/format/entry.ts";
import type { ImageState } from "../../log/format/image-state.ts";
import type { FileName } from "../../rocksdb/file-names.ts";
import { WalCursor } from "../../rocksdb/wal-cursor.ts";
import { findObsoleteFiles } from "./obsolete-files.ts";
import { EXTRA_FILES } from "../disk/files/extra-files.ts";
import { databaseFileKind } from "../disk/files/image-layout.ts";
import type { QuarantineReport } from "./reconciled.ts";
import { faultOf } from "../disk/file-fault.ts";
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

/** Above either limit, each new quarantine logs an error. Only a person removes one. */
const COUNT_MAX = 10;
const BYTES_MAX = 10 * 1024 * MIB;

export interface Diverged {
  /** The image at the fork. If the log no longer goes back that far, the image at its end. */
  readonly image: ImageState;
  readonly epoch: number;
  readonly forkedAt: Position;
  /** Nonce of the process that wrote the data. */
  readonly run: string;
  /** WALs and MANIFESTs whose shipped bytes differ on the disk. */
  readonly different: ReadonlySet<ImagePath>;
  /** If false, tables are compared by digest, not only by size. */
  readonly trustTables: boolean;
  /** See `saveCoveredManifests`. */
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
 * are hard-linked, the others copied, under their image paths. Together with a restore to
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
   * Undefined if the disk has no data beyond the image. Afterwards a restore may remove all files
   * that were compared. Changes nothing outside `.metamaster/`.
   */
  async keep(diverged: Diverged, signal: AbortSignal): Promise<QuarantineReport | undefined> {
    const listed = await listLocalFiles(this.#replica, diverged.image);
    const files = listed.filter(({ kind }) => kind === "file");
    const unshipped = await this.#findUnshipped(files, diverged, signal);
    const covered = await this.#findCovered(files, diverged);
    const kept = withoutRewritten(unshipped, covered, diverged);
    const report = kept.some((file) => !covered.has(file.path) && holdsData(file, diverged.image))
      ? ((await this.#findEarlier(diverged, kept)) ?? (await this.#save(diverged, kept, signal)))
      : undefined;
    await new OwnFiles(this.#replica).recordLeft(files.map(({ local }) => local));
    return report;
  }

  /** The MANIFESTs whose edits beyond the image add no rows, each with its CURRENT. */
  async #findCovered(
    files: readonly LocalFile[],
    { coveredManifests, different }: Diverged,
  ): Promise<ReadonlySet<ImagePath>> {
    const covered = new Set<ImagePath>();
    for (const [database, { name, inode, end }] of coveredManifests ?? []) {
      const manifest = files.find(({ path }) => path === `${database}/${name}`);
      if (manifest?.size !== end || different.has(manifest.path)) continue;
      if (String((await this.#replica.fs.stat(manifest.local))?.inode) !== inode) continue;
      covered.add(manifest.path).add(`${database}/CURRENT`);
    }
    return covered;
  }

  async #save(
    diverged: Diverged,
    kept: readonly UnshippedFile[],
    signal: AbortSignal,
  ): Promise<QuarantineReport> {
    const { fs, clock, folders, layout, logger } = this.#replica;
    const staged = await new Staging(fs, folders, new FileAccess(fs, logger)).name();
    for (const file of kept) {
      signal.throwIfAborted();
      const path = relativeTo(layout.layout.dataDirectory, file.local);
      await this.#copy(file, `${staged}/files/${path}`);
    }
    await this.#syncAll(staged);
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
    await this.#checkLimits();
    return report;
  }

  async #checkLimits(): Promise<void> {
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

  async #findUnshipped(
    files: readonly LocalFile[],
    { image, different, trustTables }: Diverged,
    signal: AbortSignal,
  ): Promise<UnshippedFile[]> {
    const kept: UnshippedFile[] = [];
    const digests = new FileDigests(this.#replica.fs);
    // Obsolete files can be skipped only if the disk is as its master left it.
    const isUntouched = trustTables && different.size === 0;
    const obsolete = isUntouched
      ? await findObsoleteFiles(this.#replica, files, image)
      : new Set<ImagePath>();
    for (const file of files) {
      const known = image.files.get(file.path);
      const keep = (from: number): unknown => kept.push({ ...file, from });
      if (known === undefined && obsolete.has(file.path)) continue;
      if (known === undefined) keep(0);
      else if (known.kind === "append") {
        if (different.has(file.path)) keep(0);
        else if (file.size > known.size) keep(known.size);
      } else if (known.kind === "chunked") {
        if ((await faultOf(this.#replica, [file.path, known], signal)) !== undefined) keep(0);
        else if (file.size > known.size) keep(known.size);
      } else if (known.kind === "small") {
        if (!(await holdsBytes(this.#replica, file, known)) && file.size !== 0) keep(0);
      } else if (known.kind === "table") {
        if (known.size !== file.size) keep(0);
        else if (!trustTables && (await this.#digest(digests, file, signal)) !== known.sha256)
          keep(0);
      }
    }
    return kept;
  }

  async #digest(
    digests: FileDigests,
    { local }: LocalFile,
    signal: AbortSignal,
  ): Promise<string | undefined> {
    const stat = await this.#replica.fs.stat(local);
    return stat === undefined ? undefined : (await digests.of(local, stat, signal)).sha256;
  }

  /** Returns the report if this data was saved before. */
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
      // The process may have died before the name was durable.
      await this.#folder.sync();
      return { directory, epoch, forkedAt, databases };
    }
    return undefined;
  }

  async #copy(file: LocalFile, to: string): Promise<void> {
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

  async #syncAll(directory: string): Promise<void> {
    const { fs } = this.#replica;
    for (const { name, kind } of await fs.list(directory)) {
      if (kind === "directory") await this.#syncAll(`${directory}/${name}`);
    }
    await fs.syncDirectory(directory);
  }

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
 * False for files that hold no data by themselves: files without bytes beyond the image, OPTIONS,
 * and tables that no image names. Such a table is live only if a MANIFEST says so, and that
 * MANIFEST then counts as data.
 */
function holdsData({ path, size, from }: UnshippedFile, image: ImageState): boolean {
  if (size === from) return false;
  if (path.startsWith(`${EXTRA_FILES}/`)) return true;
  return typeOf(path) !== "options" && !isNewTable(path, image);
}

/**
 * Leaves out what a covered MANIFEST's flushes and compactions have written. The image and the WALs
 * have those rows, and links to the tables could take the space of a second database.
 */
function withoutRewritten(
  files: readonly UnshippedFile[],
  covered: ReadonlySet<ImagePath>,
  { image, different }: Diverged,
): readonly UnshippedFile[] {
  const databases = new Set(different.size > 0 ? [] : [...covered].map(databaseOf));
  for (const { path } of files)
    if (typeOf(path) === "manifest" && !covered.has(path)) databases.delete(databaseOf(path));
  return files.filter(
    ({ path }) =>
      !databases.has(databaseOf(path)) || !(covered.has(path) || isNewTable(path, image)),
  );
}

function isNewTable(path: ImagePath, image: ImageState): boolean {
  return (typeOf(path) === "table" || typeOf(path) === "blob") && !image.files.has(path);
}

function typeOf(path: ImagePath): FileName["type"] | undefined {
  return fileNameOf(path)?.type;
}

interface Total {
  records: number;
  first: bigint | undefined;
  last: bigint | undefined;
}

/** Counts the operations in records that end after `from`. */
async function countRecords(
  fs: FileSystem,
  { local, from }: UnshippedFile,
  number: number,
  total: Total,
): Promise<void> {
  const cursor = new WalCursor({ fileNumber: number, file: local });
  for await (const records of readWal(fs, cursor)) {
    for (let index = 0; index < records.length; index++) {
      if (records.end(index) <= from) continue;
      total.records += records.count(index);
      const [first, last] = [records.sequence(index), records.lastSequence(index)];
      // A prepared transaction uses no numbers yet.
      if (last < first) continue;
      if (total.first === undefined || first < total.first) total.first = first;
      if (total.last === undefined || last > total.last) total.last = last;
    }
  }
}

function summaryOf(kept: readonly UnshippedFile[]): object[] {
  return kept.map(({ path, size, from }) => ({ path, size, from }));
}

type StoredReport = QuarantineReport & { readonly run: string; readonly files: unknown };

/** Undefined if it can't be read. The data is then saved once more. */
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
