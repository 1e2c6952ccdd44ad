import { existsSync } from "node:fs";
import { MetaMasterError } from "../../base/errors.ts";

const SQLITE_BUSY = 5;

/**
 * Returns those of the files that any process on this machine has locked with fcntl(2), as RocksDB
 * does with `LOCK`. Unlike /proc/locks, this includes other PID namespaces.
 *
 * Node has no fcntl, so this uses its built-in SQLite, which briefly locks some bytes of a file to
 * read it, and writes nothing. Call it only while our master can't start, because the master could
 * find its `LOCK` taken. The result is empty if Node was built without SQLite.
 */
export function lockedByAnyProcess(paths: readonly string[]): string[] {
  const sqlite = process.getBuiltinModule("node:sqlite");
  // oxlint-disable-next-line typescript/no-unnecessary-condition -- there are Nodes that were built without it
  if (sqlite === undefined) return [];
  return paths.filter((path) => existsSync(path) && isLocked(sqlite, path));
}

/** Builds the `MasterWillNotDie` error for `LOCK` files that are held in another PID namespace. */
export function heldElsewhere(paths: readonly string[]): MetaMasterError {
  const held = paths.join(", ");
  return new MetaMasterError(
    "MasterWillNotDie",
    `A process in another PID namespace has a database open: it holds ${held}.`,
    {
      hint: "It may be the master of a force-deleted pod that still runs on this node with the same volume. This member writes nothing until that process exits. If it keeps running, stop its container.",
      details: { locks: held },
    },
  );
}

/** Returns whether another process has locked the file, by trying to read it with SQLite. */
function isLocked({ DatabaseSync }: typeof import("node:sqlite"), path: string): boolean {
  let database;
  try {
    database = new DatabaseSync(path, { readOnly: true });
    database.prepare("SELECT 1 FROM sqlite_schema").get();
    return false;
  } catch (error) {
    // Any other error (no permission, not a database) does not prove a lock; /proc/locks decides.
    return (
      typeof error === "object" &&
      error !== null &&
      "errcode" in error &&
      error.errcode === SQLITE_BUSY
    );
  } finally {
    database?.close();
  }
}
