import { existsSync } from "node:fs";
import { MetaMasterError } from "../../base/errors.ts";

const SQLITE_BUSY = 5;

/**
 * The files that any process of this machine has locked with fcntl(2), as RocksDB does with `LOCK`.
 * Unlike /proc/locks this includes other PID namespaces. Node has no fcntl, but its SQLite locks
 * some bytes of a file for a moment to read it, and writes nothing. Call it only while no master of
 * ours can start, because that would find its `LOCK` taken. Without SQLite in Node the result is
 * empty.
 */
export function lockedByAnyProcess(paths: readonly string[]): string[] {
  const sqlite = process.getBuiltinModule("node:sqlite");
  // oxlint-disable-next-line typescript/no-unnecessary-condition -- there are Nodes that were built without it
  if (sqlite === undefined) return [];
  return paths.filter((path) => existsSync(path) && isLocked(sqlite, path));
}

export function heldElsewhere(paths: readonly string[]): MetaMasterError {
  const held = paths.join(", ");
  return new MetaMasterError(
    "MasterWillNotDie",
    `A process in another PID namespace has a database open: it holds ${held}.`,
    {
      hint: "It may be the master of a force-deleted pod that still runs on this node with the same volume. This member waits for its end and writes nothing until then. If it stays, end that container.",
      details: { locks: held },
    },
  );
}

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
