import type { FileSystem } from "../../../base/file-system.ts";
import type { DatabaseLocation } from "../files/layout.ts";

/**
 * The databases that the master has removed or replaced, and whose old files the bucket may still
 * have. Once the master has exited, nothing else distinguishes them from lost databases
 * (docs/decisions/0077).
 *
 * Maps each name to what `databaseInstanceId` returned for its directory while the master ran. An
 * entry counts only while that ID is unchanged, because the replacement can be lost too.
 */
export type RemovedDatabases = ReadonlyMap<string, string>;

/**
 * Returns an ID of the database that is in a directory now, or "" if there is none. The ID is the
 * inode and modification time of IDENTITY, or else of CURRENT. So it changes when the database is
 * replaced, even by a copy.
 */
export async function databaseInstanceId(
  fs: FileSystem,
  { path }: DatabaseLocation,
): Promise<string> {
  const stat = (await fs.stat(`${path}/IDENTITY`)) ?? (await fs.stat(`${path}/CURRENT`));
  return stat === undefined ? "" : `${stat.inode} ${stat.modifiedNs}`;
}
