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
import { basename, dirname, join, relative } from "node:path";
import { MetaMasterError } from "../../base/errors.ts";
import { lockDirectories } from "../master/lock-directories.ts";
import { holdersOf, type LockHolder } from "../proc/lock-holders.ts";
import { lockedByAnyProcess } from "../master/lock-probe.ts";
import { errnoOf } from "../../base/system/node-file-errors.ts";

interface DatabaseDirectory {
  /** In the folder of displaced files. */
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
 * Keeps every process from opening the databases: a directory stands where RocksDB expects its
 * `LOCK` file, so `DB::Open` fails (docs/decisions/0013). The lockout needs no running process and
 * survives this one. `LOCK` files that were in use are displaced to a folder on the same file
 * system, because their inodes still identify the processes that hold them or may lock them next.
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
   * From now on no process can open a database that exists; one that has it open keeps it.
   * Idempotent. If one can't be locked out, the others still are, and the first error is thrown.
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
   * From now on the databases can be opened. Throws `MasterStillRunning` if a process has one open.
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
    const spares = new Set(this.#databases().map(({ name }) => this.#spareDirectory(name)));
    for (const name of existsSync(this.#displacedFolder)
      ? readdirSync(this.#displacedFolder)
      : []) {
      const path = join(this.#displacedFolder, name);
      const isLockout = /(\.lockout|-\d+)$/.test(name) && !spares.has(path) && isDirectory(path);
      if (isLockout && readdirSync(path).length === 0) rmdirSync(path);
    }
  }

  /** True if no database can be opened. Much cheaper than `holders`. */
  isComplete(): boolean {
    return this.#databases().every(({ path }) => isDirectory(join(path, "LOCK")));
  }

  /** Processes that hold a `LOCK`, displaced or not. Throws if a `LOCK` can't be checked. */
  holders(): LockHolder[] {
    return holdersOf(this.#lockFiles());
  }

  /** The databases that are open while the lockout is released, relative to the data directory. */
  open(): string[] {
    const locks = this.#databases().map(({ path }) => join(path, "LOCK"));
    const open = holdersOf(locks).map(({ path }) => relative(this.#dataDirectory, dirname(path)));
    return [...new Set(open)].map((path) => path || ".").toSorted();
  }

  /**
   * Processes to kill and files that lead to more of them. A `LOCK` that can't be checked (a disk
   * error) hides only the processes that use it.
   */
  suspects(): { readonly holders: LockHolder[]; readonly files: BigIntStats[] } {
    const locks = this.#lockFiles(skipErrors);
    return {
      holders: locks.flatMap((path) => skipErrors(() => holdersOf([path]))),
      files: locks.flatMap((path) => skipErrors(() => identityOf(path))),
    };
  }

  /**
   * `LOCK` files that a process of this machine holds, also one in another PID namespace. Call it
   * only while the lockout is engaged and `holders` is empty.
   */
  heldOnThisMachine(): string[] {
    return lockedByAnyProcess(this.#lockFiles());
  }

  #databases(): DatabaseDirectory[] {
    return this.#find().map((path) => ({
      name: createHash("sha256").update(path).digest("hex").slice(0, 32),
      path: join(this.#dataDirectory, path),
    }));
  }

  #lockFiles(policy: ErrorPolicy = throwErrors): string[] {
    const inPlace = this.#databases().map(({ path }) => join(path, "LOCK"));
    return [
      ...inPlace.flatMap((path) => policy(() => (isDirectory(path) ? [] : [path]))),
      ...policy(() => this.#displacedLocks(policy)),
    ];
  }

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

  #displaceLock(name: string, lock: string): void {
    try {
      const { ino } = lstatSync(lock, { bigint: true });
      const place = join(this.#displacedFolder, `${name}-${ino}`);
      renameSync(lock, place);
      // Sidecar and watchdog both engage the lockout: this is the directory that the other one put
      // there.
      if (isDirectory(place)) rmdirSync(place);
      // rename(2) leaves both names if they belong to one file. That happens after a process was
      // killed in `release`.
      else if (lstatSync(lock, { bigint: true, throwIfNoEntry: false })?.ino === ino)
        unlinkSync(lock);
    } catch (error) {
      // The file is gone, or the directory is in place by now: the caller checks again.
      if (!["ENOENT", "ENOTDIR", "EISDIR"].some((code) => errnoOf(error) === code)) throw error;
    }
  }

  /**
   * Keeps the directory while the databases may be opened: a full disk still allows a rename, but
   * no new directory.
   */
  #spareDirectory(name: string): string {
    return join(this.#displacedFolder, `${name}.lockout`);
  }

  /** Newest first. */
  #displacedLocks(policy: ErrorPolicy = throwErrors): string[] {
    if (!existsSync(this.#displacedFolder)) return [];
    const files = readdirSync(this.#displacedFolder).flatMap((name) => {
      const path = join(this.#displacedFolder, name);
      return policy(() => {
        const stat = lstatSync(path, { bigint: true, throwIfNoEntry: false });
        if (stat?.isFile() !== true) return [];
        // In a copy of the volume it has another inode. RocksDB writes nothing to it.
        const isLock = name.endsWith(`-${stat.ino}`) || (/-\d+$/.test(name) && stat.size === 0n);
        return isLock ? [{ path, changed: stat.ctimeNs }] : [];
      });
    });
    return files.toSorted((a, b) => (a.changed > b.changed ? -1 : 1)).map(({ path }) => path);
  }

  /** The database's name, without the inode number. */
  #databaseOf(displaced: string): string {
    return basename(displaced).replace(/-\d+$/, "");
  }
}

/** Identifies processes that have the file open and may lock it next. */
function identityOf(path: string): BigIntStats[] {
  const stat = statSync(path, { bigint: true, throwIfNoEntry: false });
  return stat === undefined ? [] : [stat];
}

/**
 * Restores the same file, not a copy: a process of another PID namespace, which we can't see, may
 * still hold it, and then keeps other processes out as RocksDB intends. A new `LOCK` that is there
 * already stays.
 */
function restoreLock(displaced: string, lock: string): void {
  try {
    linkSync(displaced, lock);
  } catch (error) {
    if (errnoOf(error) !== "EEXIST") throw error;
  }
}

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

/** If the directory can't be kept it is removed, and the next lockout creates a new one. */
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
