/** Applies a member's rule for new databases to the master of a drill. */
import {
  databaseIgnored,
  declaredIn,
  OPEN_GRACE_MS,
} from "../../replica/disk/database/declared-databases.ts";
import { DataDirectory } from "../../replica/disk/files/data-directory.ts";
import { relativeTo, type Layout } from "../../replica/disk/files/layout.ts";
import { Listings } from "../../replica/disk/files/listing.ts";
import type { System } from "../../runtime/app/system.ts";

/** What a master has done with the databases of a restored directory. */
interface UseOfCopy {
  /** The master has opened or created a database. */
  readonly hasOpenedAny: boolean;
  /** `DatabaseIgnored`, if it has created an undeclared database and ignores a restored one. */
  readonly error: Error | undefined;
}

/**
 * Returns what the master of a drill has done with the restored databases. It only reads files, so
 * it works from another container. Throws like `DataDirectory.list`.
 */
export async function inspectCopy({ fs, clock }: System, layout: Layout): Promise<UseOfCopy> {
  const { found } = await new DataDirectory(fs, new Listings(fs, clock), layout).list([]);
  const isDeclared = declaredIn(layout);
  const unopened: string[] = [];
  const undeclared: string[] = [];
  for (const { path: local } of found) {
    const path = relativeTo(layout.dataDirectory, local);
    // A restore writes IDENTITY, but no LOCK. In a new database, RocksDB creates LOCK first.
    const lock = await fs.stat(`${local}/LOCK`);
    const identity = await fs.stat(`${local}/IDENTITY`);
    if (lock === undefined) {
      unopened.push(path);
    } else if ((identity?.modifiedNs ?? 0n) >= lock.modifiedNs && !isDeclared(path)) {
      undeclared.push(path);
    }
  }

  const [ignored] = unopened;
  const [created] = undeclared;
  const error =
    ignored === undefined || created === undefined
      ? undefined
      : databaseIgnored(layout, { unopened: ignored, isRemoved: false, created });
  return { hasOpenedAny: unopened.length < found.length, error };
}

/**
 * Returns the error for which a member would stop this serving master, or undefined. Like a member,
 * it first gives the master a grace period in which to open the restored databases.
 */
export async function findLastingError(system: System, layout: Layout): Promise<Error | undefined> {
  if ((await inspectCopy(system, layout)).error === undefined) return undefined;
  await system.clock.sleep(OPEN_GRACE_MS);
  return (await inspectCopy(system, layout)).error;
}
