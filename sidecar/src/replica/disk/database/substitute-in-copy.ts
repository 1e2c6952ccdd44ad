import type { Clock } from "../../../base/clock.ts";
import type { FileSystem } from "../../../base/file-system.ts";
import { DataDirectory } from "../files/data-directory.ts";
import { relativeTo, type DatabaseLocation, type Layout } from "../files/layout.ts";
import { Listings } from "../files/listing.ts";
import { dataBytes, mayBeRebuilt } from "./rebuilt-database.ts";
import { findSubstitute, type Substitute } from "./substitute-rule.ts";

/** What a master has done with the databases of a restored directory. */
export interface UseOfCopy {
  /** The master has opened or created a database. */
  readonly hasOpenedAny: boolean;
  /** The new database that most clearly stands in for a restored one. */
  readonly substitute: Substitute | undefined;
}

/**
 * Returns whether the master of a drill has opened any database, and whether it has created a new
 * one in place of a restored one. `ownNames` are the names and addresses of the member and its
 * host. It only reads files, so it works from another container. Throws like `DataDirectory.list`.
 */
export async function inspectCopy(
  { fs, clock }: { readonly fs: FileSystem; readonly clock: Clock },
  layout: Layout,
  ownNames: readonly string[],
): Promise<UseOfCopy> {
  const { found } = await new DataDirectory(fs, new Listings(fs, clock), layout).list([]);
  const ignored: DatabaseLocation[] = [];
  const opened: DatabaseLocation[] = [];
  const created: DatabaseLocation[] = [];
  for (const database of found) {
    // A restore writes IDENTITY, but no LOCK. In a new database, RocksDB creates LOCK first.
    const lock = await fs.stat(`${database.path}/LOCK`);
    const identity = await fs.stat(`${database.path}/IDENTITY`);
    if (lock === undefined) ignored.push(database);
    else if ((identity?.modifiedNs ?? 0n) < lock.modifiedNs) opened.push(database);
    else created.push(database);
  }

  const pathOf = ({ path }: DatabaseLocation): string => relativeTo(layout.dataDirectory, path);
  const run = {
    inherited: [...ignored, ...opened].map(pathOf),
    ignored: ignored.map(pathOf),
    ownNames,
    listed: layout.databases,
  };
  const all = created.flatMap(
    (database) => findSubstitute({ path: pathOf(database), isFromStart: true }, run) ?? [],
  );
  let substitute = all.find(({ evidence }) => evidence !== "Unclear") ?? all[0];
  if (
    substitute?.evidence === "FreshStart" &&
    mayBeRebuilt(await dataBytes(fs, created), await dataBytes(fs, ignored))
  ) {
    substitute = { ...substitute, evidence: "Unclear" };
  }
  return { hasOpenedAny: ignored.length < found.length, substitute };
}
