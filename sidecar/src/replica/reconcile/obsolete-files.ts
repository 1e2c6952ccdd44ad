import { fileNameOf, databaseOf } from "../../log/format/database-name.ts";
import { hasCode } from "../../base/errors.ts";
import { parseFileName, type FileName } from "../../rocksdb/file-names.ts";
import type { ReplicatedPath } from "../../log/format/entry.ts";
import type { FileSet } from "../../log/format/file-set.ts";
import {
  readLocalDatabase,
  type DatabaseDeps,
  type LocalDatabase,
} from "../disk/database/local-database.ts";
import type { LocalFile } from "../disk/local-files.ts";
import type { ReplicaDeps } from "../disk/replica-deps.ts";

/**
 * Finds files that RocksDB would not read when it opens the databases, by their own CURRENT and
 * MANIFEST: flushed and archived WALs, compacted tables, and old MANIFESTs and OPTIONS. RocksDB
 * deletes them late, or never if it is killed.
 *
 * Returns no files of a database whose MANIFEST can't be read, and no WALs that are newer than the
 * file set's. These show how much was written beyond the log.
 */
export async function findObsoleteFiles(
  replica: Pick<ReplicaDeps, "fs" | "layout" | "manifests">,
  files: readonly LocalFile[],
  fileSet: FileSet,
): Promise<ReadonlySet<ReplicatedPath>> {
  const obsolete = new Set<ReplicatedPath>();
  for (const location of replica.layout.databasesOf(fileSet.files)) {
    const namesIn = (paths: Iterable<ReplicatedPath>): ParsedPath[] =>
      [...paths].flatMap((path) => {
        const name = databaseOf(path) === location.name ? fileNameOf(path) : undefined;
        return name === undefined ? [] : [{ path, name }];
      });
    const own = namesIn(files.map(({ path }) => path));
    const newest = {
      options: highestFileNumber("options", own),
      wal: highestFileNumber("wal", namesIn(fileSet.files.keys())),
    };
    const isObsolete = await obsoleteFilter(replica, location, newest);
    for (const { path, name } of own) if (isObsolete(name)) obsolete.add(path);
  }
  return obsolete;
}

const none = (): boolean => false;

/**
 * Reads a database's MANIFEST, and returns a predicate that is true for the files that RocksDB no
 * longer needs. The predicate is always false if the MANIFEST can't be read to its end.
 */
async function obsoleteFilter(
  deps: DatabaseDeps,
  location: LocalDatabase["location"],
  newest: { readonly options: number; readonly wal: number },
): Promise<(name: FileName) => boolean> {
  try {
    const database = await readLocalDatabase(deps, location);
    if (database === undefined || database.manifestEnd !== database.manifestSize) return none;

    const live = new Set(database.state.liveFiles().map((name) => fileNumberOf(name)));
    const { previousLogNumber } = database.state;
    const floor = Math.min(database.state.oldestWalToKeep(), newest.wal);
    return (name) => {
      if (name.type === "wal") return name.number < floor && name.number !== previousLogNumber;
      if (name.type === "table" || name.type === "blob") return !live.has(name.number);
      if (name.type === "manifest") return name.number < database.manifestNumber;
      return name.type === "options" && name.number < newest.options;
    };
  } catch (error) {
    if (hasCode(error, "ImageIncomplete") || hasCode(error, "FilesElsewhere")) return none;
    throw error;
  }
}

interface ParsedPath {
  readonly path: ReplicatedPath;
  readonly name: FileName;
}

/** Returns the highest file number among the files of this type, or 0 if there are none. */
function highestFileNumber(type: "options" | "wal", names: readonly ParsedPath[]): number {
  return names.reduce(
    (newest, { name }) => (name.type === type ? Math.max(newest, name.number) : newest),
    0,
  );
}

/**
 * Returns the number in a RocksDB file name, if it has one. The number identifies a table or a blob
 * file, because both types share one sequence of numbers.
 */
function fileNumberOf(name: string): number | undefined {
  const parsed = parseFileName(name);
  return parsed !== undefined && "number" in parsed ? parsed.number : undefined;
}
