import { eachParallel } from "../../../base/concurrency/each-parallel.ts";
import { MetaMasterError } from "../../../base/errors.ts";
import type { ReplicatedPath } from "../../../log/format/entry.ts";
import type { ReplicatedFile, FileSet } from "../../../log/format/file-set.ts";
import { parseFileName } from "../../../rocksdb/file-names.ts";
import { databaseOf } from "../../../log/format/database-name.ts";
import { directoriesOf, type DatabaseLocation } from "../files/layout.ts";
import { databaseFileKind, type FileSetLayout } from "../files/file-set-layout.ts";
import {
  databaseIncomplete,
  checkLiveFiles,
  measureTables,
  readLocalDatabase,
  type DatabaseDeps,
  type LocalDatabase,
} from "./local-database.ts";
import { readWalEnd } from "./wal-end.ts";

const PARALLEL_STATS = 16;

export interface ConsistencyDeps extends DatabaseDeps {
  readonly layout: FileSetLayout;
}

/**
 * Checks that the disk has every file of the file set with the right size, and that each database
 * is consistent and has no other RocksDB files. RocksDB itself would open a database without an
 * error if a WAL is missing. Throws `ImageIncomplete` (corrupt) for the first problem.
 */
export async function checkMatchesFileSet(deps: ConsistencyDeps, all: FileSet): Promise<void> {
  await checkFiles(deps, all);

  const byDatabase = Map.groupBy(all.files, ([path]) => databaseOf(path));
  for (const location of deps.layout.databasesOf(all.files)) {
    const fileSet = { files: new Map(byDatabase.get(location.name)) };
    await checkNoUnknownFiles(deps, location, fileSet);

    const database = await readLocalDatabase(deps, location);
    if (database === undefined) {
      const left = [...fileSet.files.keys()].find(isData);
      if (left !== undefined) {
        throw databaseIncomplete(location, `${left} exists, but CURRENT is missing`);
      }
      continue;
    }
    if (database.manifestEnd !== database.manifestSize) {
      throw databaseIncomplete(
        location,
        `${database.manifest} ends at ${database.manifestSize}, in the middle of an edit or atomic group`,
      );
    }

    // The checks above have shown that the disk has exactly these files.
    checkLiveFiles(database, tableSizes(fileSet));
    await checkWals(deps, database, fileSet);
  }
}

/**
 * Reads a database, checks that it has all tables and blob files of its MANIFEST, and returns it.
 * The end of a WAL or MANIFEST may be torn, because RocksDB handles that. Returns undefined if
 * there is no database. Throws `ImageIncomplete` (corrupt), also if CURRENT is missing although
 * there is a table, a blob file, or both a WAL and a MANIFEST.
 */
export async function checkDatabase(
  deps: DatabaseDeps,
  location: DatabaseLocation,
): Promise<LocalDatabase | undefined> {
  const { fs } = deps;
  const database = await readLocalDatabase(deps, location);
  if (database !== undefined) {
    checkLiveFiles(database, await measureTables(fs, location));
    return database;
  }

  const names: string[] = [];
  for (const directory of new Set([location.path, location.walPath ?? location.path])) {
    if ((await fs.stat(directory)) !== undefined) {
      names.push(...(await fs.list(directory)).map(({ name }) => name));
    }
  }

  const first = (...types: string[]): string | undefined =>
    names.find((name) => types.includes(parseFileName(name)?.type ?? ""));
  // A master that is killed while it creates a database leaves a MANIFEST and nothing else.
  const left = first("table", "blob") ?? (first("wal") && first("manifest"));
  if (left === undefined) return undefined;
  throw databaseIncomplete(location, `${left} exists, but CURRENT is missing`, { file: left });
}

/** Returns the sizes of the table and blob files in the file set of one database, by file name. */
function tableSizes({ files }: Pick<FileSet, "files">): Map<string, number> {
  const sizes = new Map<string, number>();
  for (const [path, file] of files) {
    if (file.kind === "table") sizes.set(path.slice(path.indexOf("/") + 1), file.size);
  }
  return sizes;
}

/** Returns whether the path is that of a WAL, MANIFEST, table or blob file. */
function isData(path: ReplicatedPath): boolean {
  const kind = databaseFileKind(path.slice(path.indexOf("/") + 1));
  return kind === "append" || kind === "immutable";
}

/**
 * Throws `ImageIncomplete` unless every file and directory of the file set is on the disk, with the
 * right type and size. Reads no content.
 */
async function checkFiles({ fs, layout }: ConsistencyDeps, fileSet: FileSet): Promise<void> {
  await eachParallel(
    fileSet.files,
    PARALLEL_STATS,
    new AbortController().signal,
    async ([path, file]) => {
      const local = layout.toLocal(path);
      const stat = await fs.stat(local);
      const wanted = file.kind === "directory" ? "directory" : "file";
      if (stat?.kind !== wanted) {
        throw fileMismatch(path, local, stat === undefined ? "is missing" : `is not a ${wanted}`);
      }
      const size = sizeOf(file);
      if (size !== undefined && stat.size !== size) {
        throw fileMismatch(path, local, `has ${stat.size} bytes instead of ${size}`);
      }
    },
  );
}

/** Returns the size of a file in bytes, or undefined for a directory. */
export function sizeOf(file: ReplicatedFile): number | undefined {
  if (file.kind === "directory") return undefined;
  return file.kind === "small" ? file.bytes.length : file.size;
}

/**
 * Throws `ImageIncomplete` if the database's directories have a RocksDB file that the file set
 * lacks. RocksDB would read, or refuse, a file with a higher number than it expects.
 */
async function checkNoUnknownFiles(
  { fs, layout }: ConsistencyDeps,
  location: DatabaseLocation,
  fileSet: Pick<FileSet, "files">,
): Promise<void> {
  const known = new Set([...fileSet.files.keys()].map((path) => layout.toLocal(path)));
  for (const directory of directoriesOf([location])) {
    if ((await fs.stat(directory)) === undefined) continue;
    for (const { name } of await fs.list(directory)) {
      const isRead =
        directory === location.path
          ? databaseFileKind(name) !== undefined
          : parseFileName(name)?.type === "wal";
      if (!isRead || known.has(`${directory}/${name}`)) continue;
      throw databaseIncomplete(location, `${directory}/${name} does not belong to it`, {
        file: `${directory}/${name}`,
      });
    }
  }
}

/**
 * Throws `ImageIncomplete` unless each WAL that RocksDB would replay ends with a complete record.
 */
async function checkWals(
  { fs, layout }: ConsistencyDeps,
  database: LocalDatabase,
  fileSet: Pick<FileSet, "files">,
): Promise<void> {
  const floor = database.state.oldestWalToKeep();
  for (const [path, file] of fileSet.files) {
    const parsed = layout.nameOf(path);
    if (parsed?.type !== "wal" || parsed.archived) continue;
    if (file.kind !== "append" || parsed.number < floor || file.size === 0) continue;

    const local = layout.toLocal(path);
    const handle = await fs.open(local, "read");
    try {
      const end = await readWalEnd(handle, local, parsed.number, file.size);
      if (end.state.kind !== "clean" || end.wholeEnd !== file.size) {
        const why = end.state.kind === "clean" ? "" : ` (${end.state.reason})`;
        throw databaseIncomplete(
          database.location,
          `${path} ends at ${file.size}, in the middle of a record that begins at ${end.wholeEnd}${why}`,
          {
            file: path,
            offset: end.wholeEnd,
          },
        );
      }
    } finally {
      await handle.close();
    }
  }
}

/**
 * Builds the error `ImageIncomplete` for a file. `what` ends the sentence, such as "is missing".
 */
function fileMismatch(path: ReplicatedPath, local: string, what: string): MetaMasterError {
  return new MetaMasterError("ImageIncomplete", `${local} (${path}) ${what}.`, {
    details: { file: path, path: local },
  });
}
