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
import { ManifestCursor } from "../../../rocksdb/manifest-cursor.ts";
import { ManifestState } from "../../../rocksdb/manifest-state.ts";
import type { DatabaseLocation } from "../files/layout.ts";

/** Parsing this much takes about 10 ms, in which the primary sends no ping. */
const STEP_BYTES = 128 * 1024;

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
 * Undefined if there is no CURRENT. Throws `ImageIncomplete` (corrupt) if RocksDB could not open
 * the database either.
 */
export async function readLocalDatabase(
  fs: FileSystem,
  location: DatabaseLocation,
): Promise<LocalDatabase | undefined> {
  const current = await readCurrent(fs, location);
  if (current === undefined) return undefined;
  const path = `${location.path}/${current.name}`;
  const state = new ManifestState(path);
  const cursor = new ManifestCursor(path);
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
    const { size } = await file.stat();
    const slice = new Uint8Array(Math.min(STEP_BYTES, Math.max(1, size)));
    for (let offset = 0; offset < size;) {
      const got = await file.read(slice.subarray(0, Math.min(slice.length, size - offset)), offset);
      if (got === 0) break;
      for (const unit of cursor.feed(slice.subarray(0, got))) state.apply(unit);
      if (cursor.nextOffset <= offset) break;
      offset = cursor.nextOffset;
    }
    const problem = cursor.problem();
    if (problem !== undefined)
      throw databaseIncomplete(location, messageOf(problem), { file: path }, problem);
    return {
      location,
      manifest: current.name,
      manifestNumber: current.number,
      manifestSize: size,
      manifestEnd: cursor.wholeEnd,
      state,
    };
  } catch (error) {
    if (hasCode(error, "ManifestCorrupt"))
      throw databaseIncomplete(location, error.message, { file: path }, error);
    throw error;
  } finally {
    await file.close();
  }
}

/**
 * Checks that every table and blob file in the MANIFEST exists with the right size. Throws
 * `ImageIncomplete`.
 */
export async function checkLiveFiles(
  fs: FileSystem,
  { location, state }: LocalDatabase,
): Promise<void> {
  const sizes = new Map<string, number>();
  for (const { name, kind } of await fs.list(location.path)) {
    const parsed = parseFileName(name);
    if (kind !== "file" || (parsed?.type !== "table" && parsed?.type !== "blob")) continue;
    const stat = await fs.stat(`${location.path}/${name}`);
    if (stat !== undefined) sizes.set(name, stat.size);
  }
  // It throws for tables in other directories.
  state.liveFiles();
  for (const { number, size } of state.tables()) {
    const name = sizes.has(tableFileName(number))
      ? tableFileName(number)
      : oldTableFileName(number);
    const found = sizes.get(name);
    if (found === undefined)
      throw databaseIncomplete(location, `table ${tableFileName(number)} is missing`, {
        file: tableFileName(number),
      });
    if (BigInt(found) !== BigInt(size)) {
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

async function readCurrent(
  fs: FileSystem,
  location: DatabaseLocation,
): Promise<{ name: string; number: number } | undefined> {
  const path = `${location.path}/CURRENT`;
  try {
    return parseCurrent(await fs.readFile(path, CURRENT_BYTES_MAX), path);
  } catch (error) {
    if (hasCode(error, "FileNotFound")) return undefined;
    if (hasCode(error, "CurrentFileInvalid") || hasCode(error, "FileTooLarge"))
      throw databaseIncomplete(location, messageOf(error), { file: path }, error);
    throw error;
  }
}
