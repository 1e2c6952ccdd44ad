import { hasOnlyBlockBasedTables } from "../../disk/database/newest-options.ts";
import { MISSING } from "../../disk/file-fault.ts";
import { DamageFound } from "../source/damage-found.ts";
import type { LiveFile } from "../source/manifest-tracker.ts";
import { basename } from "node:path";
import { sha256Hex } from "../../../base/sha256.ts";
import { MetaMasterError, hasCode } from "../../../base/errors.ts";
import type { FileHandle, FileStat, FileSystem } from "../../../base/file-system.ts";
import { WRITE_BYTES_MAX, type ReplicatedPath, type Operation } from "../../../log/format/entry.ts";
import { newestOptions, oldTableFileName, parseFileName } from "../../../rocksdb/file-names.ts";
import { OPTIONS_BYTES_MAX, checkOptions } from "../../../rocksdb/options-file.ts";
import { CutOutdated, type DatabaseCut, type ManifestStat } from "../source/cut.ts";
import type { ShippedDatabase } from "../source/shipped-database.ts";
import type { Listings } from "../../disk/files/listing.ts";
import type { PlanLinks } from "./plan-links.ts";
import { hasAccess, type ShippedFileSet } from "../source/shipped-file-set.ts";
import type { Upload } from "./uploader.ts";

/** A file that is uploaded as an object of its own. */
export interface PlannedTable {
  readonly file: ReplicatedPath;
  readonly upload: Upload;
}

/** What a checkpoint carries of one database, apart from WAL. */
export interface DatabasePlan {
  readonly database: ShippedDatabase;
  /**
   * Whether the file set has the files of an earlier database of this name, which must all be
   * replaced.
   */
  readonly replaced: boolean;
  /** The database's `manifestCommits` when this plan was made. */
  readonly manifestCommits: number;
  readonly manifest: ManifestStat;
  readonly manifestFile: ReplicatedPath;
  /** The offset at which the MANIFEST's last whole edit or atomic group in the cut ends. */
  readonly manifestEnd: number;
  /**
   * The open MANIFEST, which stays readable if the master deletes it. Undefined if the file set has
   * all of its bytes.
   */
  readonly manifestHandle: FileHandle | undefined;
  /** The number of the oldest WAL that the database still needs. */
  readonly minimumWal: number;
  /** All files of this database that the file set keeps, apart from WALs. */
  readonly live: ReadonlySet<ReplicatedPath>;
  readonly tables: readonly PlannedTable[];
  /** The operations for directories and small files that are new or changed. CURRENT comes last. */
  readonly small: readonly Operation[];
  /** The inodes of OPTIONS and IDENTITY, by file name. */
  readonly inodes: ReadonlyMap<string, bigint>;
  /** The name of the OPTIONS among `small`. */
  readonly newOptions: string | undefined;
}

export interface PlanDeps {
  readonly fs: FileSystem;
  readonly links: PlanLinks;
  readonly listings: Listings;
  readonly shipped: ShippedFileSet;
}

/**
 * Works out what a checkpoint must carry of one database. It makes a hard link to every live table
 * that the file set lacks, and reads the small files. The caller must close the plan's
 * `manifestHandle`.
 *
 * Returns undefined if the cut has no MANIFEST. Throws `CutOutdated` if the master has replaced or
 * deleted a needed file since the cut.
 */
export async function planDatabase(
  database: ShippedDatabase,
  cut: DatabaseCut,
  deps: PlanDeps,
): Promise<DatabasePlan | undefined> {
  const { manifest } = cut;
  if (manifest === undefined) return undefined;

  const path = `${database.location.path}/${manifest.name}`;
  const manifestHandle = database.hasManifestGrown ? await openManifest(deps.fs, path) : undefined;
  try {
    const stat = await (manifestHandle?.stat() ?? deps.fs.stat(path));
    if (stat?.inode !== manifest.inode) throw new CutOutdated(`${path} is another file`);

    const live = new Set<ReplicatedPath>([database.replicatedPath(manifest.name)]);
    const tables = await planTables(database, manifest, live, deps);
    const inodes = new Map<string, bigint>();
    const small = await planSmallFiles(database, { live, tables, inodes }, deps);

    const now = await database.manifestStat();
    if (now?.name !== manifest.name) throw new CutOutdated(`${database.name} has a new MANIFEST`);
    return {
      database,
      replaced: database.replaced,
      manifestCommits: database.manifestCommits,
      manifest,
      manifestFile: database.replicatedPath(manifest.name),
      manifestEnd: database.manifest.wholeEnd,
      manifestHandle,
      minimumWal: database.minimumWal,
      live,
      tables,
      small,
      inodes,
      newOptions: newestOptions(
        small.flatMap((each) => (each.type === "write" ? [{ name: basename(each.file) }] : [])),
      ),
    };
  } catch (error) {
    await manifestHandle?.close();
    throw error;
  }
}

/** Opens a MANIFEST for reading. Throws `CutOutdated` if it is gone. */
async function openManifest(fs: FileSystem, path: string): Promise<FileHandle> {
  try {
    return await fs.open(path, "read");
  } catch (error) {
    throw hasCode(error, "FileNotFound") ? new CutOutdated(`${path} is gone`) : error;
  }
}

/**
 * Makes hard links to the live tables that the file set lacks, and returns them for upload. Adds
 * the paths of all live tables to `live`. Throws `DamageFound` if a size differs from the
 * MANIFEST.
 */
async function planTables(
  database: ShippedDatabase,
  manifest: ManifestStat,
  live: Set<ReplicatedPath>,
  deps: PlanDeps,
): Promise<PlannedTable[]> {
  const tables: PlannedTable[] = [];
  let isBlockBased: boolean | undefined;
  for (const liveFile of database.manifest.liveFiles()) {
    const { name, size } = liveFile;
    const file = database.replicatedPath(name);
    const known = deps.shipped.files.get(file);
    if (known?.kind === "table" && !database.replaced && size === known.size) {
      // Name and size are enough to compare. A database never uses a file number twice, and after a
      // power failure the disk was repaired from the log.
      live.add(file);
      continue;
    }

    const { linked, stat } = await linkTable(database, liveFile, manifest, deps);
    if (size !== stat.size) throw wrongSize(database, linked, size, stat.size);
    const actual = database.replicatedPath(linked);
    live.add(actual);
    const local = deps.links.pathOf(database.name, linked);
    isBlockBased ??= await hasOnlyBlockBasedTables(deps.fs, database.location.path);
    const checked = { path: actual, isBlockBased };
    tables.push({
      file: actual,
      upload: { folder: database.name, file: linked, local, stat, checked },
    });
  }
  return tables;
}

/**
 * Makes a hard link to a live table, and returns its actual name and its stat. It also tries the
 * name that LevelDB and RocksDB before 2.7 gave a table.
 *
 * If the table is missing, it throws `CutOutdated` if the MANIFEST has changed since the cut,
 * `FilesElsewhere` if the column family never had a table here, and otherwise `DamageFound`.
 */
async function linkTable(
  database: ShippedDatabase,
  { name, columnFamily }: LiveFile,
  manifest: ManifestStat,
  { fs, links }: PlanDeps,
): Promise<{ linked: string; stat: FileStat }> {
  const parsed = parseFileName(name);
  const names = parsed?.type === "table" ? [name, oldTableFileName(parsed.number)] : [name];
  for (const linked of names) {
    try {
      const path = await links.acquire(
        database.name,
        linked,
        `${database.location.path}/${linked}`,
        database.replaced,
      );
      const stat = await fs.stat(path);
      if (stat !== undefined) return { linked, stat };
    } catch (error) {
      if (!hasCode(error, "FileNotFound")) throw error;
    }
  }

  // RocksDB deletes a table only after its MANIFEST says so.
  const now = await database.manifestStat();
  const unmoved = now?.inode === manifest.inode && now.size === manifest.size;
  if (!unmoved || database.manifest.wholeEnd !== now.size) {
    throw new CutOutdated(`${database.name}/${name} is gone`);
  }
  if (columnFamily !== undefined && !database.localFamilies.has(columnFamily)) {
    throw filesElsewhere(database, name);
  }
  throw new DamageFound({ path: database.replicatedPath(name), fault: MISSING }, false);
}

/**
 * Returns the operations that update the database's directories, newest OPTIONS, IDENTITY and,
 * last, CURRENT in the file set. It also records these files in `into`. CURRENT points to the
 * MANIFEST of the cut, even if the master has switched to another one.
 */
async function planSmallFiles(
  database: ShippedDatabase,
  into: Omit<Parameters<typeof planSmallFile>[2], "operations">,
  deps: PlanDeps,
): Promise<Operation[]> {
  const { live } = into;
  const entries = await deps.listings.list(database.location.path);
  const identity = entries.some(({ name }) => name === "IDENTITY") ? "IDENTITY" : undefined;
  const onDisk = newestOptions(entries);
  const inFileSet = newestOptions(shippedEntries(database, deps));
  const isOlder =
    inFileSet !== undefined && newestOptions([...entries, { name: inFileSet }]) !== onDisk;
  // RocksDB never removes its newest OPTIONS, so the file set keeps them if the disk has lost them.
  // The disk's verification reports them as missing.
  if (isOlder) live.add(database.replicatedPath(inFileSet));

  const wanted = [isOlder ? undefined : onDisk, identity];
  const operations = await planDirectories(database, live, deps);
  for (const name of wanted) {
    if (name !== undefined) await planSmallFile(database, name, { ...into, operations }, deps);
  }

  const stat = await deps.fs.stat(`${database.location.path}/CURRENT`);
  const bytes = Buffer.from(`${database.manifest.name}\n`, "latin1");
  const file = database.replicatedPath("CURRENT");
  live.add(file);
  if (stat === undefined) throw new CutOutdated(`${file} is gone`);
  const { permissions, owner } = stat;
  if (database.replaced || !hasSameSmallFile(deps.shipped, file, bytes, stat)) {
    operations.push({ type: "write", file, permissions, owner, bytes });
  }
  return operations;
}

/**
 * Returns the names of the database's files in the file set, or an empty list if the database was
 * replaced.
 */
function shippedEntries(database: ShippedDatabase, { shipped }: PlanDeps): { name: string }[] {
  const files = database.replaced ? [] : shipped.filesOf(database.name);
  return files.map((file) => ({ name: basename(file) }));
}

/**
 * Returns an operation for each directory of the database that is new or has another owner or
 * permissions. Adds all of its directories to `live`.
 */
async function planDirectories(
  database: ShippedDatabase,
  live: Set<ReplicatedPath>,
  { fs, shipped }: PlanDeps,
): Promise<Operation[]> {
  const operations: Operation[] = [];
  for (const { root, directory } of database.roots) {
    const file = `${root}/`;
    const stat = await fs.stat(directory);
    if (stat?.kind !== "directory") continue;
    live.add(file);
    const known = database.replaced ? undefined : shipped.files.get(file);
    if (known !== undefined && hasAccess(known, stat)) continue;
    const { permissions, owner } = stat;
    operations.push({ type: "directory", file, permissions, owner });
  }
  return operations;
}

/**
 * Adds an OPTIONS or IDENTITY file to the plan `into`. If the file set lacks its content, it
 * becomes a write operation, or a linked upload if it is too large for that. Changed bytes in the
 * very file that was shipped (`isFinal`) are damage, and are left out. Throws if the OPTIONS are
 * unsupported, and `CutOutdated` if the file changes meanwhile.
 */
async function planSmallFile(
  database: ShippedDatabase,
  name: string,
  into: {
    readonly live: Set<ReplicatedPath>;
    readonly tables: PlannedTable[];
    readonly operations: Operation[];
    readonly inodes: Map<string, bigint>;
  },
  deps: PlanDeps,
): Promise<void> {
  const path = `${database.location.path}/${name}`;
  const file = database.replicatedPath(name);
  const stat = await deps.fs.stat(path);
  if (stat === undefined) throw new CutOutdated(`${path} is gone`);
  into.live.add(file);
  into.inodes.set(name, stat.inode);

  // Only a file that fits into no entry becomes an object. RocksDB writes new OPTIONS for each new
  // column family, and the compression of an entry shrinks them to a fiftieth.
  if (stat.size > WRITE_BYTES_MAX) {
    if (!database.replaced && deps.shipped.files.get(file)?.kind === "table") return;
    if (name.startsWith("OPTIONS-")) {
      checkOptions(await deps.fs.readFile(path, OPTIONS_BYTES_MAX), path);
    }
    const local = await deps.links.acquire(database.name, name, path, database.replaced);
    into.tables.push({
      file,
      upload: { folder: database.name, file: name, local, stat },
    });
    return;
  }

  const final = isFinal(database, name, stat.inode) ? deps.shipped.files.get(file) : undefined;
  // Avoid the read, because a master may have hundreds of databases, and each checkpoint looks at
  // all of them.
  if (final?.kind === "small" && hasAccess(final, stat)) return;

  const bytes = await readWhole(deps.fs, path, stat.size);
  if (name.startsWith("OPTIONS-")) checkOptions(bytes, path);
  if (!database.replaced && hasSameSmallFile(deps.shipped, file, bytes, stat)) return;
  // Other bytes in a final file are damage, which the disk's verification reports.
  if (final?.kind === "small" && final.sha256 !== sha256Hex(bytes)) return;
  const { permissions, owner } = stat;
  into.operations.push({ type: "write", file, permissions, owner, bytes });
}

/**
 * Returns whether this OPTIONS or IDENTITY file is the one that was shipped, so that RocksDB can't
 * have changed its content. RocksDB writes into neither file, but it may replace them. It reuses
 * the name of OPTIONS only after a restart, because the MANIFEST's `next_file_number` can be
 * older.
 */
function isFinal(database: ShippedDatabase, name: string, inode: bigint): boolean {
  const { smallInodes, shippedOptions, manifest } = database;
  if (database.replaced) return false;
  if (smallInodes.get(name) === inode) return true;
  return shippedOptions?.name === name && shippedOptions.manifest === manifest.name;
}

/** Reads a small file. Throws `CutOutdated` if it is gone or no longer has `size` bytes. */
async function readWhole(fs: FileSystem, path: string, size: number): Promise<Uint8Array> {
  try {
    const bytes = await fs.readFile(path, WRITE_BYTES_MAX);
    if (bytes.length !== size) throw new CutOutdated(`${path} changed`);
    return bytes;
  } catch (error) {
    if (hasCode(error, "FileNotFound") || hasCode(error, "FileTooLarge")) {
      throw new CutOutdated(`${path} changed`);
    }
    throw error;
  }
}

/**
 * Returns whether the file set holds `file` as a small file with these bytes, and with the owner
 * and permissions of `stat`.
 */
export function hasSameSmallFile(
  shipped: ShippedFileSet,
  file: ReplicatedPath,
  bytes: Uint8Array,
  stat: FileStat,
): boolean {
  const known = shipped.files.get(file);
  return known?.kind === "small" && hasAccess(known, stat) && known.sha256 === sha256Hex(bytes);
}

/** Builds the error for a live table that seems to be kept outside the database's directory. */
function filesElsewhere(database: ShippedDatabase, name: string): MetaMasterError {
  return new MetaMasterError(
    "FilesElsewhere",
    `${database.location.path} lacks ${name}, which its MANIFEST names.`,
    { details: { database: database.name, file: name } },
  );
}

/** Builds the `DamageFound` error for a table whose size differs from the one in the MANIFEST. */
function wrongSize(
  database: ShippedDatabase,
  name: string,
  expected: number,
  actual: number,
): MetaMasterError {
  const fault = `has ${actual} bytes, but ${expected} in the MANIFEST`;
  return new DamageFound({ path: database.replicatedPath(name), fault }, false);
}
