import { hasOnlyBlockBasedTables } from "../../disk/database/newest-options.ts";
import { MISSING } from "../../disk/file-fault.ts";
import { DamageFound } from "../source/damage-found.ts";
import type { LiveFile } from "../source/manifest-tracker.ts";
import { basename } from "node:path";
import { sha256Hex } from "../../../base/sha256.ts";
import { MetaMasterError, hasCode } from "../../../base/errors.ts";
import type { FileHandle, FileStat, FileSystem } from "../../../base/file-system.ts";
import { WRITE_BYTES_MAX, type ImagePath, type Operation } from "../../../log/format/entry.ts";
import { newestOptions, oldTableFileName, parseFileName } from "../../../rocksdb/file-names.ts";
import { OPTIONS_BYTES_MAX, checkOptions } from "../../../rocksdb/options-file.ts";
import { CutOutdated, type DatabaseCut, type ManifestStat } from "../source/cut.ts";
import type { ShippedDatabase } from "../source/shipped-database.ts";
import type { Listings } from "../../disk/files/listing.ts";
import type { PlanLinks } from "./plan-links.ts";
import { hasAccess, type ShippedImage } from "../source/shipped-image.ts";
import type { Upload } from "./uploader.ts";

/** A file that is uploaded as an object of its own. */
export interface PlannedTable {
  readonly file: ImagePath;
  readonly upload: Upload;
}

/** What a checkpoint carries of one database, apart from WAL. */
export interface DatabasePlan {
  readonly database: ShippedDatabase;
  /** The image's files of this database belong to another one: all are replaced. */
  readonly replaced: boolean;
  /** The database's `manifestCommits` when this plan was made. */
  readonly manifestCommits: number;
  readonly manifest: ManifestStat;
  readonly manifestFile: ImagePath;
  /** End of the last whole edit or group in the cut. */
  readonly manifestEnd: number;
  /** Keeps the bytes if the master deletes the file. Undefined if the image has them all. */
  readonly manifestHandle: FileHandle | undefined;
  readonly minimumWal: number;
  /** All files of this database that the image keeps, apart from WALs. */
  readonly live: ReadonlySet<ImagePath>;
  readonly tables: readonly PlannedTable[];
  /** Small files that are new or changed; CURRENT is the last. */
  readonly small: readonly Operation[];
  /** Of the small files that were read, by name. */
  readonly inodes: ReadonlyMap<string, bigint>;
  /** The name of the OPTIONS among `small`. */
  readonly newOptions: string | undefined;
}

export interface PlanDeps {
  readonly fs: FileSystem;
  readonly links: PlanLinks;
  readonly listings: Listings;
  readonly shipped: ShippedImage;
}

/**
 * Links every live table that the image lacks and reads the small files. Throws `CutOutdated`. The
 * caller closes the plan's MANIFEST.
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
    const live = new Set<ImagePath>([database.imagePath(manifest.name)]);
    const tables = await planTables(database, manifest, live, deps);
    const inodes = new Map<string, bigint>();
    const small = await planSmall(database, { live, tables, inodes }, deps);
    const now = await database.manifestStat();
    if (now?.name !== manifest.name) throw new CutOutdated(`${database.name} has a new MANIFEST`);
    return {
      database,
      replaced: database.replaced,
      manifestCommits: database.manifestCommits,
      manifest,
      manifestFile: database.imagePath(manifest.name),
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

async function openManifest(fs: FileSystem, path: string): Promise<FileHandle> {
  try {
    return await fs.open(path, "read");
  } catch (error) {
    throw hasCode(error, "FileNotFound") ? new CutOutdated(`${path} is gone`) : error;
  }
}

async function planTables(
  database: ShippedDatabase,
  manifest: ManifestStat,
  live: Set<ImagePath>,
  deps: PlanDeps,
): Promise<PlannedTable[]> {
  const tables: PlannedTable[] = [];
  let isBlockBased: boolean | undefined;
  for (const liveFile of database.manifest.liveFiles()) {
    const { name, size } = liveFile;
    const file = database.imagePath(name);
    const known = deps.shipped.files.get(file);
    if (known?.kind === "table" && !database.replaced && size === known.size) {
      // A database never uses a file number twice, and after a power failure the disk was repaired
      // from the log.
      live.add(file);
      continue;
    }
    const { linked, stat } = await linkTable(database, liveFile, manifest, deps);
    if (size !== stat.size) throw wrongSize(database, linked, size, stat.size);
    const actual = database.imagePath(linked);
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

/** By its name, or by the one that LevelDB and RocksDB before 2.7 gave it. */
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
  if (!unmoved || database.manifest.wholeEnd !== now.size)
    throw new CutOutdated(`${database.name}/${name} is gone`);
  if (columnFamily !== undefined && !database.localFamilies.has(columnFamily))
    throw filesElsewhere(database, name);
  throw new DamageFound({ path: database.imagePath(name), fault: MISSING }, false);
}

/**
 * The newest OPTIONS, IDENTITY and, last, CURRENT. It names the MANIFEST of the cut, even if the
 * master has switched to another one.
 */
async function planSmall(
  database: ShippedDatabase,
  into: Omit<Parameters<typeof planOne>[2], "operations">,
  deps: PlanDeps,
): Promise<Operation[]> {
  const { live } = into;
  const entries = await deps.listings.list(database.location.path);
  const identity = entries.some(({ name }) => name === "IDENTITY") ? "IDENTITY" : undefined;
  const [onDisk, inImage] = [entries, shippedEntries(database, deps)].map(newestOptions);
  const isOlder =
    inImage !== undefined && newestOptions([...entries, { name: inImage }]) !== onDisk;
  // RocksDB never removes its newest OPTIONS. The disk's verification reports them as missing.
  if (isOlder) live.add(database.imagePath(inImage));
  const wanted = [isOlder ? undefined : onDisk, identity];
  const operations = await planDirectories(database, live, deps);
  for (const name of wanted) {
    if (name !== undefined) await planOne(database, name, { ...into, operations }, deps);
  }
  const stat = await deps.fs.stat(`${database.location.path}/CURRENT`);
  const bytes = Buffer.from(`${database.manifest.name}\n`, "latin1");
  const file = database.imagePath("CURRENT");
  live.add(file);
  if (stat === undefined) throw new CutOutdated(`${file} is gone`);
  const { permissions, owner } = stat;
  if (database.replaced || !sameSmall(deps.shipped, file, bytes, stat))
    operations.push({ type: "write", file, permissions, owner, bytes });
  return operations;
}

function shippedEntries(database: ShippedDatabase, { shipped }: PlanDeps): { name: string }[] {
  const files = database.replaced ? [] : shipped.filesOf(database.name);
  return files.map((file) => ({ name: basename(file) }));
}

/** Who may use the database's directories. */
async function planDirectories(
  database: ShippedDatabase,
  live: Set<ImagePath>,
  { fs, shipped }: PlanDeps,
): Promise<Operation[]> {
  const operations: Operation[] = [];
  for (const { root, directory } of database.roots) {
    const [file, stat] = [`${root}/`, await fs.stat(directory)];
    if (stat?.kind !== "directory") continue;
    live.add(file);
    const known = database.replaced ? undefined : shipped.files.get(file);
    if (known !== undefined && hasAccess(known, stat)) continue;
    const { permissions, owner } = stat;
    operations.push({ type: "directory", file, permissions, owner });
  }
  return operations;
}

async function planOne(
  database: ShippedDatabase,
  name: string,
  into: {
    readonly live: Set<ImagePath>;
    readonly tables: PlannedTable[];
    readonly operations: Operation[];
    readonly inodes: Map<string, bigint>;
  },
  deps: PlanDeps,
): Promise<void> {
  const path = `${database.location.path}/${name}`;
  const file = database.imagePath(name);
  const stat = await deps.fs.stat(path);
  if (stat === undefined) throw new CutOutdated(`${path} is gone`);
  into.live.add(file);
  into.inodes.set(name, stat.inode);
  // RocksDB writes new OPTIONS for each new column family. They are repetitive, so in an entry,
  // which is compressed, they take a fiftieth.
  if (stat.size > WRITE_BYTES_MAX) {
    if (!database.replaced && deps.shipped.files.get(file)?.kind === "table") return;
    if (name.startsWith("OPTIONS-"))
      checkOptions(await deps.fs.readFile(path, OPTIONS_BYTES_MAX), path);
    const local = await deps.links.acquire(database.name, name, path, database.replaced);
    into.tables.push({
      file,
      upload: { folder: database.name, file: name, local, stat },
    });
    return;
  }
  const final = isFinal(database, name, stat.inode) ? deps.shipped.files.get(file) : undefined;
  // A master may have hundreds of databases, and each checkpoint looks at all of them.
  if (final?.kind === "small" && hasAccess(final, stat)) return;

  const bytes = await readWhole(deps.fs, path, stat.size);
  if (name.startsWith("OPTIONS-")) checkOptions(bytes, path);
  if (!database.replaced && sameSmall(deps.shipped, file, bytes, stat)) return;
  // Other bytes in a final file are damage, which the disk's verification reports.
  if (final?.kind === "small" && final.sha256 !== sha256Hex(bytes)) return;
  const { permissions, owner } = stat;
  into.operations.push({ type: "write", file, permissions, owner, bytes });
}

/**
 * RocksDB writes into neither OPTIONS nor IDENTITY, but it may replace them. It uses the name of
 * OPTIONS again only in a later run, because the MANIFEST's `next_file_number` can be older.
 */
function isFinal(database: ShippedDatabase, name: string, inode: bigint): boolean {
  const { smallInodes, shippedOptions, manifest } = database;
  if (database.replaced) return false;
  if (smallInodes.get(name) === inode) return true;
  return shippedOptions?.name === name && shippedOptions.manifest === manifest.name;
}

async function readWhole(fs: FileSystem, path: string, size: number): Promise<Uint8Array> {
  try {
    const bytes = await fs.readFile(path, WRITE_BYTES_MAX);
    if (bytes.length !== size) throw new CutOutdated(`${path} changed`);
    return bytes;
  } catch (error) {
    if (hasCode(error, "FileNotFound") || hasCode(error, "FileTooLarge"))
      throw new CutOutdated(`${path} changed`);
    throw error;
  }
}

export function sameSmall(
  shipped: ShippedImage,
  file: ImagePath,
  bytes: Uint8Array,
  stat: FileStat,
): boolean {
  const known = shipped.files.get(file);
  return known?.kind === "small" && hasAccess(known, stat) && known.sha256 === sha256Hex(bytes);
}

function filesElsewhere(database: ShippedDatabase, name: string): MetaMasterError {
  return new MetaMasterError(
    "FilesElsewhere",
    `${database.location.path} lacks ${name}, which its MANIFEST names.`,
    { details: { database: database.name, file: name } },
  );
}

function wrongSize(
  database: ShippedDatabase,
  name: string,
  expected: number,
  actual: number,
): MetaMasterError {
  const fault = `has ${actual} bytes, but ${expected} in the MANIFEST`;
  return new DamageFound({ path: database.imagePath(name), fault }, false);
}
