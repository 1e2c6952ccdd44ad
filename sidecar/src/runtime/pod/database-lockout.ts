import {
  existsSync,
  linkSync,
  lstatSync,
  mkdirSync,
  readdirSync,
  renameSync,
  rmdirSync,
  statSync,
  unlinkSync,
  type BigIntStats,
} from "node:fs";
import { createHash } from "node:crypto";
import { basename, join } from "node:path";
import { MetaMasterError } from "../../base/errors.ts";
import { lockDirectories } from "../master/lock-directories.ts";
import { holdersOf, type LockHolder } from "../proc/lock-holders.ts";
import { lockedByAnyProcess } from "../master/lock-probe.ts";
import { errnoOf } from "../../base/system/node-file-errors.ts";

interface DatabaseDirectory {
  /**
   * A hash of the relative path. It begins the names of this database's entries in
   * `.metamaster/locks`.
   */
  readonly name: string;
  readonly path: string;
}

/** What happens to an error at one file: it is thrown, or the file is skipped. */
type ErrorPolicy = <T>(work: () => T[]) => T[];
const throwErrors: ErrorPolicy = (work) => work();
const skipErrors: ErrorPolicy = (work) => {
  try {
    return work();
  } catch {
    return [];
  }
};

/**
 * Keeps every process from opening the databases. It puts an empty directory where RocksDB expects
 * its `LOCK` file, so that `DB::Open` fails. This lockout needs no running process, so it survives
 * the sidecar. The sidecar's startup probe is not enough, because the kubelet restarts the master's
 * container without running that probe again.
 *
 * An existing `LOCK` file is not deleted but displaced, that is, moved to `.metamaster/locks` on
 * the same file system. Its inode still identifies the processes that hold it or may lock it next.
 */
export class DatabaseLockout {
  readonly #dataDirectory: string;
  readonly #find: () => readonly string[];
  readonly #displacedFolder: string;

  constructor(dataDirectory: string, exclude: readonly string[]) {
    this.#dataDirectory = dataDirectory;
    this.#find = lockDirectories(dataDirectory, exclude);
    this.#displacedFolder = join(dataDirectory, ".metamaster/locks");
  }

  /**
   * Replaces the `LOCK` of each existing database with a directory, so that no process can open it.
   * A process that has a database open keeps it. Idempotent. If one database fails, the others are
   * still locked, and then the first error is thrown.
   */
  engage(): void {
    let failure: unknown;
    for (const database of this.#databases()) {
      try {
        this.#lockOut(database);
      } catch (error) {
        failure ??= error;
      }
    }
    if (failure !== undefined) throw failure;
  }

  /**
   * Lets the databases be opened again: moves the blocking directories away, and puts the `LOCK`
   * files back. Throws `MasterStillRunning` if a process has a database open.
   */
  release(): void {
    const [holder] = this.holders();
    if (holder !== undefined) {
      throw new MetaMasterError(
        "MasterStillRunning",
        `Process ${holder.pid} still holds ${holder.path}.`,
      );
    }

    const displaced = this.#displacedLocks();
    for (const { name, path } of this.#databases()) {
      const lock = join(path, "LOCK");
      if (isDirectory(lock)) keepSpare(lock, this.#spareDirectory(name));
      const [last] = displaced.filter((each) => this.#databaseOf(each) === name);
      if (last !== undefined) restoreLock(last, lock);
    }

    for (const each of displaced) unlinkSync(each);
    this.#removeUnusedDirectories();
  }

  /** Removes the blocking directories in `.metamaster/locks` that are no database's spare. */
  #removeUnusedDirectories(): void {
    const spares = new Set(this.#databases().map(({ name }) => this.#spareDirectory(name)));
    if (!existsSync(this.#displacedFolder)) return;
    for (const name of readdirSync(this.#displacedFolder)) {
      const path = join(this.#displacedFolder, name);
      const isLockout = /(\.lockout|-\d+)$/.test(name) && !spares.has(path) && isDirectory(path);
      if (isLockout && readdirSync(path).length === 0) rmdirSync(path);
    }
  }

  /**
   * Returns whether every database is known to be locked, so that none can be opened. Much cheaper
   * than `holders`.
   */
  isComplete(): boolean {
    return this.#databases().every(isLockedOut);
  }

  /**
   * Finds the processes that hold a `LOCK`, including one that the lockout has moved away. Throws
   * if a `LOCK` can't be checked.
   */
  holders(): LockHolder[] {
    return holdersOf(this.#lockFiles());
  }

  /**
   * Returns the holders of the `LOCK` files, and the `stat` of each file, with which the caller can
   * find processes that only have it open. Unlike `holders`, it skips a `LOCK` that can't be
   * checked, so that a disk error hides only the users of that file.
   */
  lockHoldersAndFiles(): { readonly holders: LockHolder[]; readonly files: BigIntStats[] } {
    const locks = this.#lockFiles(skipErrors);
    return {
      holders: locks.flatMap((path) => skipErrors(() => holdersOf([path]))),
      files: locks.flatMap((path) => skipErrors(() => identityOf(path))),
    };
  }

  /**
   * Returns the `LOCK` files that any process on this machine holds, even in another PID namespace.
   * It briefly tries to lock them, so call it only while the lockout is engaged and `holders` is
   * empty.
   */
  heldOnThisMachine(): string[] {
    return lockedByAnyProcess(this.#lockFiles());
  }

  /** Searches the data directory for databases. */
  #databases(): DatabaseDirectory[] {
    return this.#find().map((path) => ({
      name: createHash("sha256").update(path).digest("hex").slice(0, 32),
      path: join(this.#dataDirectory, path),
    }));
  }

  /**
   * Lists the `LOCK` paths of the databases that are not locked out, and the `LOCK` files that were
   * moved away.
   */
  #lockFiles(policy: ErrorPolicy = throwErrors): string[] {
    const inPlace = this.#databases().map(({ path }) => join(path, "LOCK"));
    return [
      ...inPlace.flatMap((path) => policy(() => (isDirectory(path) ? [] : [path]))),
      ...policy(() => this.#displacedLocks(policy)),
    ];
  }

  /** Moves one database's `LOCK` file away, and puts a directory in its place. Idempotent. */
  #lockOut({ name, path }: DatabaseDirectory): void {
    const lock = join(path, "LOCK");
    // A process may create a new LOCK file between the two steps: that one is displaced as well.
    for (let tries = 0; !isDirectory(lock) && existsSync(path); tries++) {
      if (tries > 100) throw new Error(`another process keeps creating ${lock}`);
      mkdirSync(this.#displacedFolder, { recursive: true });
      this.#displaceLock(name, lock);
      putLockDirectory(this.#spareDirectory(name), lock);
    }
  }

  /**
   * Moves a `LOCK` file to `.metamaster/locks/<name>-<inode>`. Does nothing if the file is gone.
   */
  #displaceLock(name: string, lock: string): void {
    try {
      const { ino } = lstatSync(lock, { bigint: true });
      const place = join(this.#displacedFolder, `${name}-${ino}`);
      renameSync(lock, place);
      // The sidecar and the watchdog both engage the lockout, so we may have moved the directory
      // that the other one has just put there.
      if (isDirectory(place)) {
        rmdirSync(place);
      }
      // rename(2) leaves both names if they belong to one file. That happens after a process was
      // killed in `release`.
      else if (lstatSync(lock, { bigint: true, throwIfNoEntry: false })?.ino === ino) {
        unlinkSync(lock);
      }
    } catch (error) {
      // The file is gone, or the directory is in place by now: the caller checks again.
      if (!["ENOENT", "ENOTDIR", "EISDIR"].some((code) => errnoOf(error) === code)) throw error;
    }
  }

  /**
   * Returns the path at which a database's blocking directory is kept between lockouts. It is kept
   * because a full disk still allows a rename, but no new directory.
   */
  #spareDirectory(name: string): string {
    return join(this.#displacedFolder, `${name}.lockout`);
  }

  /** Lists the paths of the `LOCK` files that were moved to `.metamaster/locks`, newest first. */
  #displacedLocks(policy: ErrorPolicy = throwErrors): string[] {
    if (!existsSync(this.#displacedFolder)) return [];
    const files = readdirSync(this.#displacedFolder).flatMap((name) => {
      const path = join(this.#displacedFolder, name);
      return policy(() => {
        const stat = lstatSync(path, { bigint: true, throwIfNoEntry: false });
        if (stat?.isFile() !== true) return [];
        // In a copy of the volume, the inode no longer matches the name. So an empty file counts
        // too, because RocksDB writes nothing to its LOCK.
        const isLock = name.endsWith(`-${stat.ino}`) || (/-\d+$/.test(name) && stat.size === 0n);
        return isLock ? [{ path, changed: stat.ctimeNs }] : [];
      });
    });
    return files.toSorted((a, b) => (a.changed > b.changed ? -1 : 1)).map(({ path }) => path);
  }

  /** Returns the `name` of the database that a moved `LOCK` file belongs to. */
  #databaseOf(displaced: string): string {
    return basename(displaced).replace(/-\d+$/, "");
  }
}

/**
 * Returns a list with the file's `stat`, or an empty list if the file is missing. Its device and
 * inode lead to the processes that have it open.
 */
function identityOf(path: string): BigIntStats[] {
  const stat = statSync(path, { bigint: true, throwIfNoEntry: false });
  return stat === undefined ? [] : [stat];
}

/**
 * Hard-links a moved `LOCK` file back into its database, unless a new `LOCK` is there already. It
 * must be the same file, because an invisible process of another PID namespace may still hold it.
 * That lock then keeps other processes out, as RocksDB intends.
 */
function restoreLock(displaced: string, lock: string): void {
  try {
    linkSync(displaced, lock);
  } catch (error) {
    if (errnoOf(error) !== "EEXIST") throw error;
  }
}

/**
 * Puts an empty directory at the path `lock`, by moving `spare` there or else by creating one. Does
 * nothing if a file is in the way, so the caller must check the result.
 */
function putLockDirectory(spare: string, lock: string): void {
  try {
    renameSync(spare, lock);
    return;
  } catch (error) {
    // There is no spare yet (or not on this file system), or a new LOCK file is in the way: the
    // caller checks again.
    if (!["ENOENT", "EXDEV", "ENOTDIR"].some((code) => errnoOf(error) === code)) throw error;
  }

  try {
    mkdirSync(lock);
  } catch (error) {
    if (errnoOf(error) !== "EEXIST" && errnoOf(error) !== "ENOENT") throw error;
  }
}

/**
 * Moves the blocking directory from `lock` to `spare`, for the next lockout. If that fails, removes
 * the directory, and the next lockout creates a new one.
 */
function keepSpare(lock: string, spare: string): void {
  try {
    renameSync(lock, spare);
  } catch {
    rmdirSync(lock);
  }
}

function isDirectory(path: string): boolean {
  try {
    return lstatSync(path).isDirectory();
  } catch (error) {
    if (errnoOf(error) === "ENOENT") return false;
    throw error;
  }
}

/** Returns whether the database's `LOCK` is a directory. Returns false if it can't be checked. */
function isLockedOut({ path }: DatabaseDirectory): boolean {
  try {
    return isDirectory(join(path, "LOCK"));
  } catch {
    // The caller then tries to lock the database out, which reports the error.
    return false;
  }
}
