import type { FileSystem } from "../../../base/file-system.ts";
import type { DatabaseLocation } from "../files/layout.ts";

/**
 * The databases that the master has removed or replaced, and whose old files the bucket may still
 * have. Once the master has ended, nothing else tells them from lost ones (docs/decisions/0077).
 *
 * By name, with the `instanceAt` of its directory while the master ran. An entry counts only while
 * that is unchanged, because the replacement can be lost too.
 */
export type RemovedDatabases = ReadonlyMap<string, string>;

/** Differs for each database that a directory has had, also for a copy. "": it has none. */
export async function instanceAt(fs: FileSystem, { path }: DatabaseLocation): Promise<string> {
  const stat = (await fs.stat(`${path}/IDENTITY`)) ?? (await fs.stat(`${path}/CURRENT`));
  return stat === undefined ? "" : `${stat.inode} ${stat.modifiedNs}`;
}
