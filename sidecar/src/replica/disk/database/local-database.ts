import { MetaMasterError, hasCode, messageOf } from "../../../base/errors.ts";
import type { FileSystem } from "../../../base/file-system.ts";
import {
  CURRENT_BYTES_MAX,
  blobFileName,
  oldTableFileName,
  parseCurrent,
  parseFileName,
  tableFileName,
} from "../../../rocksdb/file-names.ts";
import type { ManifestState } from "../../../rocksdb/manifest-state.ts";
import type { DatabaseLocation } from "../files/layout.ts";
import type { ReplicaDeps } from "../replica-deps.ts";

export type DatabaseDeps = Pick<ReplicaDeps, "fs" | "manifests">;

/** A database as its own files describe it. */
export interface LocalDatabase {
  readonly location: DatabaseLocation;
  readonly manifest: string;
  readonly manifestNumber: number;
  readonly manifestSize: number;
  /** Offset after the last complete edit or atomic group. */
  readonly manifestEnd: number;
  readonly state: ManifestState;
}

/**
 * Reads a database's CURRENT and MANIFEST, and returns what they describe, or undefined if there is
 * no CURRENT. Throws `ImageIncomplete` (corrupt) if they are so damaged that RocksDB could not open
 * the database either.
 */
export async function readLocalDatabase(
  { fs, manifests }: DatabaseDeps,
  location: DatabaseLocation,
): Promise<LocalDatabase | undefined> {
  const current = await readCurrent(fs, location);
  if (current === undefined) return undefined;

  const path = `${location.path}/${current.name}`;
  let file;
  try {
    file = await fs.open(path, "read");
  } catch (error) {
    if (!hasCode(error, "FileNotFound")) throw error;
    throw databaseIncomplete(location, `CURRENT names ${current.name}, which is missing`, {
      file: path,
    });
  }

  try {
    const { size, inode } = await file.stat();
    const { state, end, problem } = await manifests.read({ path, file, size, inode });
    if (problem !== undefined) {
      throw databaseIncomplete(location, messageOf(problem), { file: path }, problem);
    }
    return {
      location,
      manifest: current.name,
      manifestNumber: current.number,
      manifestSize: size,
      manifestEnd: end,
      state,
    };
  } catch (error) {
    if (hasCode(error, "ManifestCorrupt")) {
      throw databaseIncomplete(location, error.message, { file: path }, error);
    }
    throw error;
  } finally {
    await file.close();
  }
}

/** Returns the sizes in bytes of the table and blob files in a database's directory, by name. */
export async function measureTables(
  fs: FileSystem,
  location: DatabaseLocation,
): Promise<Map<string, number>> {
  const sizes = new Map<string, number>();
  for (const { name, kind } of await fs.list(location.path)) {
    const parsed = parseFileName(name);
    if (kind !== "file" || (parsed?.type !== "table" && parsed?.type !== "blob")) continue;
    const stat = await fs.stat(`${location.path}/${name}`);
    if (stat !== undefined) sizes.set(name, stat.size);
  }
  return sizes;
}

/**
 * Checks that every table and blob file in the MANIFEST is in `sizes` with the right size. Throws
 * `ImageIncomplete` if not, and `FilesElsewhere` if the MANIFEST has a table in another directory.
 */
export function checkLiveFiles(
  { location, state }: LocalDatabase,
  sizes: ReadonlyMap<string, number>,
): void {
  // Called only because it throws if a table is in another directory.
  state.liveFiles();

  for (const { number, size } of state.tables()) {
    const name = sizes.has(tableFileName(number))
      ? tableFileName(number)
      : oldTableFileName(number);
    const found = sizes.get(name);
    if (found === undefined) {
      throw databaseIncomplete(location, `table ${tableFileName(number)} is missing`, {
        file: tableFileName(number),
      });
    }
    if (found !== size) {
      throw databaseIncomplete(location, `table ${name} has ${found} bytes instead of ${size}`, {
        file: name,
      });
    }
  }

  for (const { number, size } of state.blobFiles()) {
    const name = blobFileName(number);
    const found = sizes.get(name);
    if (found === size) continue;
    const fault = found === undefined ? "is missing" : `has ${found} bytes instead of ${size}`;
    throw databaseIncomplete(location, `blob file ${name} ${fault}`, { file: name });
  }
}

/**
 * Builds the error `ImageIncomplete` for a database. `reason` is a clause that says what is wrong.
 */
export function databaseIncomplete(
  location: DatabaseLocation,
  reason: string,
  details: Readonly<Record<string, string | number>> = {},
  cause?: unknown,
): MetaMasterError {
  return new MetaMasterError(
    "ImageIncomplete",
    `The database ${location.name} in ${location.path} is incomplete: ${reason}.`,
    {
      ...(cause === undefined ? {} : { cause }),
      details: { database: location.name, path: location.path, reason, ...details },
    },
  );
}

/**
 * Returns the name and number of the MANIFEST that CURRENT points to, or undefined if there is no
 * CURRENT. Throws `ImageIncomplete` if its content is invalid.
 */
async function readCurrent(
  fs: FileSystem,
  location: DatabaseLocation,
): Promise<{ name: string; number: number } | undefined> {
  const path = `${location.path}/CURRENT`;
  try {
    return parseCurrent(await fs.readFile(path, CURRENT_BYTES_MAX), path);
  } catch (error) {
    if (hasCode(error, "FileNotFound")) return undefined;
    if (hasCode(error, "CurrentFileInvalid") || hasCode(error, "FileTooLarge")) {
      throw databaseIncomplete(location, messageOf(error), { file: path }, error);
    }
    throw error;
  }
}
