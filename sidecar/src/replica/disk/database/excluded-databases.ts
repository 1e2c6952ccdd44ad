/**
 * The rule for a database that the log has, and that this member's `exclude` matches. As primary,
 * the member would remove that database from the log, so a mistyped pattern could lose it.
 *
 * **The member may take over only if its own master has built that database on a standby.** That
 * shows that the database is derived from what stays replicated. The member keeps the log's copy in
 * `.metamaster/excluded/`, so the master can't open that copy by mistake, and only the master can
 * have put a database at the usual path.
 */
import { basename, dirname } from "node:path";
import { MetaMasterError } from "../../../base/errors.ts";
import type { FileSet } from "../../../log/format/file-set.ts";
import { Directories } from "../files/directories.ts";
import { databaseFileKind, FileSetLayout } from "../files/file-set-layout.ts";
import { below, directoriesOf, relativeTo } from "../files/layout.ts";
import { listDatabaseFileNames, removeIfUnused } from "../local-files.ts";
import { OwnFiles } from "../own-files.ts";
import type { ReplicaDeps } from "../replica-deps.ts";

type Files = Pick<FileSet, "files">;

/** The two places of a database's directory or WAL directory. */
interface Places {
  /** Where the master looks for it. */
  readonly usual: string;
  /** Where a member that excludes it keeps the log's copy. */
  readonly aside: string;
}

/**
 * Returns `DatabaseExcluded` if this member must not take over, because it excludes a database of
 * the file set that its master has not built. Returns undefined otherwise.
 */
export async function findUnbuiltDatabase(
  { fs, layout, folders }: Pick<ReplicaDeps, "fs" | "layout" | "folders">,
  { files }: Files,
): Promise<MetaMasterError | undefined> {
  const { dataDirectory, exclude } = layout.layout;
  if (exclude.length === 0) return undefined;
  const lost = layout.findLostDatabase(files);
  if (lost !== undefined) return lost;

  for (const database of layout.databasesOf(files)) {
    if (!layout.isExcluded(database.path)) continue;
    const path = relativeTo(folders.excluded, database.path);
    if ((await fs.stat(below(dataDirectory, `${path}/CURRENT`))) !== undefined) continue;
    return new MetaMasterError(
      "DatabaseExcluded",
      `This member's \`exclude\` matches the replicated database ${path}, and its master has not built that database on a standby.`,
      {
        hint: `If the master derives ${path} from other data, let another member be primary until this member's master has loaded. Otherwise correct \`exclude\`.`,
        details: { path },
      },
    );
  }
  return undefined;
}

/**
 * Returns `DatabaseOpenOnStandby` if a process has opened a database of the file set for writing,
 * which a standby's master may do only with an excluded one. Returns undefined otherwise.
 */
export function findOpenedDatabase(
  { layout }: Pick<ReplicaDeps, "layout">,
  { files }: Files,
  isLocked: (path: string) => boolean,
): MetaMasterError | undefined {
  const opened = layout
    .databasesOf(files)
    .find(({ path }) => !layout.isExcluded(path) && isLocked(`${path}/LOCK`));
  if (opened === undefined) return undefined;

  const { path } = opened;
  return new MetaMasterError(
    "DatabaseOpenOnStandby",
    `The master of this standby has opened the replicated database ${path} for writing.`,
    { details: { path } },
  );
}

/**
 * Moves the databases of `fileSet` to where they belong now, if `exclude` has changed since they
 * were written. `fileSet` is what the disk has in common with the log, and `isPrimary` says that a
 * primary has last used the disk. It only renames files, and can be repeated after a crash.
 */
export async function relocateDatabases(
  replica: ReplicaDeps,
  { files }: Files,
  isPrimary: boolean,
): Promise<void> {
  const { fs, layout, folders } = replica;
  const { dataDirectory, exclude } = layout.layout;
  if (exclude.length === 0 && (await fs.stat(folders.excluded)) === undefined) return;
  // This member is about to halt, and its disk may be the only one with the newest writes.
  if (isPrimary && layout.findLostDatabase(files) !== undefined) return;

  const own = new OwnFiles(replica);
  const databaseFiles = [...(await own.names())].filter(
    (local) => databaseFileKind(basename(local)) !== undefined,
  );
  const ownDirectories = new Set(databaseFiles.map((local) => dirname(local)));

  for (const database of new FileSetLayout({ ...layout.layout, exclude: [] }).databasesOf(files)) {
    const asideOf = (usual: string): string =>
      below(folders.excluded, relativeTo(dataDirectory, usual));
    const places = directoriesOf([database]).map((usual) => ({ usual, aside: asideOf(usual) }));
    const wasExcluded = ownDirectories.has(asideOf(database.path));
    const isExcluded = layout.isExcluded(layout.toLocal(`${database.name}/`));
    if (isExcluded && !wasExcluded) await moveAside(replica, own, places);
    if (wasExcluded && !isExcluded) await moveBack(replica, own, places, isPrimary);
  }
}

/**
 * Quarantines what stands at the usual paths of the file set's excluded databases. Call it for a
 * disk without a local state, on which nothing shows that the master has built them.
 */
export async function quarantineExcluded(replica: ReplicaDeps, { files }: Files): Promise<void> {
  const { layout, folders } = replica;
  if (layout.findLostDatabase(files) !== undefined) return;
  const found: string[] = [];
  for (const aside of directoriesOf(layout.databasesOf(files))) {
    if (!layout.isExcluded(aside)) continue;
    const usual = below(layout.layout.dataDirectory, relativeTo(folders.excluded, aside));
    found.push(...(await filesIn(replica, usual)));
  }
  await new OwnFiles(replica).quarantine(found, "this may be a stale copy of an excluded database");
}

/** Moves a database out of the master's sight, and records its files as MetaMaster's own. */
async function moveAside(
  replica: ReplicaDeps,
  own: OwnFiles,
  places: readonly Places[],
): Promise<void> {
  const { fs } = replica;
  const moved: string[] = [];
  for (const { usual, aside } of places) {
    await moveFiles(replica, usual, aside);
    moved.push(...(await filesIn(replica, aside)));
    // In a pod, the directory has a LOCK that would keep the master from creating its database.
    if ((await fs.stat(usual))?.kind === "directory") await removeIfUnused(fs, own, usual);
  }
  // This comes last, because it marks the move as complete.
  await own.record(moved);
}

/**
 * Moves the log's copy of a database back to its usual place. A database that the master has built
 * there goes to quarantine, except on a primary's disk, where it is newer than the log's copy.
 * `places` begins with the database's own directory.
 */
async function moveBack(
  replica: ReplicaDeps,
  own: OwnFiles,
  places: readonly Places[],
  isPrimary: boolean,
): Promise<void> {
  // CURRENT moves first. Once it is gone, the files at the usual place belong to the log's copy.
  const isResumed =
    isPrimary && (await replica.fs.stat(`${places[0]?.aside}/CURRENT`)) === undefined;
  for (const { usual, aside } of places) {
    const built = isResumed ? [] : await filesIn(replica, usual);
    if ((await filesIn(replica, aside)).length === 0) continue;
    if (isPrimary && built.length > 0) return;
    await own.quarantine(
      built,
      "`exclude` no longer matches this database, and the log has another copy of it",
    );
    await moveFiles(replica, aside, usual);
  }
}

const isCurrent = (file: string): boolean => basename(file) === "CURRENT";

/** Durably moves RocksDB's files from one directory to another, beginning with CURRENT. */
async function moveFiles(replica: ReplicaDeps, from: string, to: string): Promise<void> {
  const { fs, layout } = replica;
  const directories = new Directories(fs, [layout.layout.dataDirectory]);
  const files = await filesIn(replica, from);
  for (const file of [...files.filter(isCurrent), ...files.filter((each) => !isCurrent(each))]) {
    const target = below(to, relativeTo(from, file));
    await directories.ensure(dirname(target));
    await fs.rename(file, target);
    directories.markChanged(dirname(target));
    directories.markChanged(dirname(file));
    if (isCurrent(file)) await directories.sync();
  }
  await directories.sync();
}

/** Lists the absolute paths of the replicated RocksDB files in a directory, which may be missing. */
async function filesIn(replica: ReplicaDeps, directory: string): Promise<string[]> {
  const names = await listDatabaseFileNames(replica, directory);
  return names.filter((name) => databaseFileKind(name)).map((name) => below(directory, name));
}
