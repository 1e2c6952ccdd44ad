import { MetaMasterError, hasCode } from "../../base/errors.ts";
import type { FileSystem } from "../../base/file-system.ts";
import type { Logger } from "../../base/logger.ts";
import type { ProcessIdentity, Processes } from "../../base/processes.ts";
import type { LocalFolders } from "./files/local-folders.ts";

const LOCK_BYTES_MAX = 4096;
/** Enough for several processes that start at once and find a stale lock. */
const TRIES_MAX = 20;

interface Holder extends ProcessIdentity {
  readonly nonce: string;
}

/**
 * `<data>/.metamaster/lock` keeps a second sidecar off the directory. link(2) puts it in place,
 * because it never replaces a file. The lock of a dead process is taken over. It can't see
 * processes in other PID namespaces, so two containers that share a volume also need
 * `InstanceLock`.
 */
export class DirectoryLock {
  readonly #fs: FileSystem;
  readonly #folders: LocalFolders;
  readonly #content: string;

  private constructor(fs: FileSystem, folders: LocalFolders, content: string) {
    this.#fs = fs;
    this.#folders = folders;
    this.#content = content;
  }

  /** Throws `DirectoryInUse` (conflict), which names the pid. `nonce` identifies this run. */
  static async acquire(
    fs: FileSystem,
    folders: LocalFolders,
    processes: Processes,
    nonce: string,
    logger: Logger,
  ): Promise<DirectoryLock> {
    const holder: Holder = { ...processes.self, nonce };
    const lock = new DirectoryLock(fs, folders, `${JSON.stringify(holder)}\n`);
    await fs.makeDirectory(folders.root);
    for (let attempt = 0; attempt < TRIES_MAX; attempt++) {
      if (await lock.#tryLink(nonce)) {
        await lock.check();
        return lock;
      }
      const found = await lock.#read();
      if (found === undefined) continue;
      const current = parseHolder(found);
      if (current !== undefined && current.nonce !== nonce && (await isAlive(processes, current)))
        throw inUse(folders, current);
      logger.warn(
        { path: folders.lock, pid: current?.pid },
        `taking over ${folders.lock}: its process no longer runs`,
      );
      await lock.#removeStale(found, nonce);
    }
    throw inUse(folders, parseHolder((await lock.#read()) ?? ""));
  }

  /** The error for a directory that another process is known to use. */
  static async inUse(fs: FileSystem, folders: LocalFolders): Promise<MetaMasterError> {
    const found = await new DirectoryLock(fs, folders, "").#read();
    return inUse(folders, parseHolder(found ?? ""));
  }

  /**
   * Throws `DirectoryInUse` if this run no longer has the lock. Two processes may take over a stale
   * lock at the same time.
   */
  async check(): Promise<void> {
    const found = await this.#read();
    if (found !== this.#content) throw inUse(this.#folders, parseHolder(found ?? ""));
  }

  async release(): Promise<void> {
    if ((await this.#read()) === this.#content) await this.#fs.unlink(this.#folders.lock);
  }

  async #tryLink(nonce: string): Promise<boolean> {
    const own = `${this.#folders.lock}.${nonce}`;
    await this.#fs.writeFileAtomic(own, Buffer.from(this.#content));
    try {
      await this.#fs.link(own, this.#folders.lock);
      return true;
    } catch (error) {
      if (hasCode(error, "FileExists")) return false;
      throw error;
    } finally {
      await this.#fs.unlink(own);
    }
  }

  /** Undefined if there is no lock. A file that is too large reads as empty, so it is stale. */
  async #read(path: string = this.#folders.lock): Promise<string | undefined> {
    try {
      return Buffer.from(await this.#fs.readFile(path, LOCK_BYTES_MAX)).toString();
    } catch (error) {
      if (hasCode(error, "FileNotFound")) return undefined;
      if (hasCode(error, "FileTooLarge")) return "";
      throw error;
    }
  }

  /**
   * Renames the lock, which only one process can do. If it caught a new lock by mistake it puts it
   * back.
   */
  async #removeStale(stale: string, nonce: string): Promise<void> {
    const aside = `${this.#folders.lock}.stale.${nonce}`;
    try {
      await this.#fs.rename(this.#folders.lock, aside);
    } catch (error) {
      if (hasCode(error, "FileNotFound")) return;
      throw error;
    }
    try {
      if ((await this.#read(aside)) !== stale) await this.#fs.link(aside, this.#folders.lock);
    } catch (error) {
      if (!hasCode(error, "FileExists")) throw error;
    } finally {
      await this.#fs.unlink(aside);
    }
  }
}

async function isAlive(processes: Processes, holder: Holder): Promise<boolean> {
  return holder.bootId === processes.self.bootId && (await processes.isAlive(holder));
}

/** Undefined if a power failure left an incomplete lock. */
function parseHolder(text: string): Holder | undefined {
  try {
    const value: unknown = JSON.parse(text);
    if (typeof value !== "object" || value === null) return undefined;
    const { pid, startTime, bootId, nonce } = Object.fromEntries(Object.entries(value));
    if (typeof pid !== "number" || typeof startTime !== "string") return undefined;
    if (typeof bootId !== "string" || typeof nonce !== "string") return undefined;
    return { pid, startTime, bootId, nonce };
  } catch {
    return undefined;
  }
}

function inUse(folders: LocalFolders, holder: Holder | undefined): MetaMasterError {
  const who = holder === undefined ? "another process" : `process ${holder.pid}`;
  return new MetaMasterError("DirectoryInUse", "conflict", `${folders.root} is used by ${who}.`, {
    hint: "Stop the other process, or give this one a data directory of its own.",
    details: { path: folders.lock, ...(holder === undefined ? {} : { pid: holder.pid }) },
  });
}
