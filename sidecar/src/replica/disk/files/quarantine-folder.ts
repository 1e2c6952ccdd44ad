import { dirname } from "node:path";
import { hasCode } from "../../../base/errors.ts";
import type { DirectoryEntry, FileSystem } from "../../../base/file-system.ts";

/** The end of a quarantine's name. docs/reference/files-and-pod.md explains each kind. */
export type QuarantineKind = `epoch${number}` | `epoch${number}-tail` | "found" | "wal";

/** Matches the name of a quarantine: the UTC time, a number if the name was taken, and the kind. */
const OWN_NAME = /^\d{8}T\d{6}Z\d*-(epoch\d+(?:-tail)?|found|wal)$/;

/**
 * The folder `quarantine/`, with one directory for each quarantine. Nothing in it is ever removed.
 * A person's files and folders count in `summary` and `bytes`, because they may be renamed
 * quarantines. They are never opened or changed.
 */
export class QuarantineFolder {
  readonly #fs: FileSystem;
  readonly #path: string;

  constructor(fs: FileSystem, path: string) {
    this.#fs = fs;
    this.#path = path;
  }

  /**
   * Returns the path for a quarantine of this kind and time, and creates nothing. `number` tells
   * quarantines of the same second apart. The same arguments give the same path, so that a caller
   * can continue after a crash.
   */
  pathOf(kind: QuarantineKind, wallMs: number, number = 1): string {
    const stamp = new Date(wallMs).toISOString().replaceAll(/[-:]|\.\d+/g, "");
    const suffix = number === 1 ? "" : number;
    return `${this.#path}/${stamp}${suffix}-${kind}`;
  }

  /**
   * Returns a path that doesn't exist yet for a quarantine of this kind and time. Creates nothing.
   */
  async unusedPath(kind: QuarantineKind, wallMs: number): Promise<string> {
    for (let number = 1; ; number++) {
      const path = this.pathOf(kind, wallMs, number);
      if ((await this.#fs.stat(path)) === undefined) return path;
    }
  }

  /** Durably creates a quarantine's directory, unless it exists. The caller fills it. */
  async create(directory: string, permissions?: number): Promise<void> {
    await this.#ensure();
    await this.#fs.makeDirectory(directory, permissions);
    await this.sync();
  }

  /**
   * Durably renames the complete directory `staged` to `directory`, an unused path in the
   * quarantine folder.
   */
  async moveIn(staged: string, directory: string): Promise<void> {
    await this.#ensure();
    // A power failure must not bring back the old name beside the new one.
    await this.#fs.syncDirectory(dirname(staged));
    await this.#fs.rename(staged, directory);
    await this.sync();
  }

  /** Makes the names of all quarantines durable. */
  async sync(): Promise<void> {
    await this.#fs.syncDirectory(this.#path);
  }

  /**
   * Returns the paths of the quarantines of this kind that still have the name that MetaMaster gave
   * them.
   */
  async find(kind: QuarantineKind): Promise<string[]> {
    return (await this.#entries())
      .filter((entry) => kindOf(entry) === kind)
      .map(({ name }) => `${this.#path}/${name}`);
  }

  /**
   * Returns the number of entries in the folder, including a person's files, and the path of the
   * newest quarantine. Without a quarantine, `newest` is the last entry by name, if any.
   */
  async summary(): Promise<{ readonly count: number; readonly newest: string | undefined }> {
    const entries = await this.#entries();
    const newest = entries.findLast((entry) => kindOf(entry) !== undefined) ?? entries.at(-1);
    return { count: entries.length, newest: newest && `${this.#path}/${newest.name}` };
  }

  /**
   * Returns the total bytes of all files in the quarantine folder. Hard links count in full,
   * because their other names may be deleted.
   */
  bytes(): Promise<number> {
    return treeBytes(this.#fs, this.#path);
  }

  /**
   * Durably creates the quarantine folder, unless it exists. Only this user and the group may enter
   * it. In a pod, the master's container may reach it only through the group.
   */
  async #ensure(): Promise<void> {
    await this.#fs.makeDirectory(this.#path, 0o750);
    await this.#fs.syncDirectory(dirname(this.#path));
  }

  /** Lists the quarantine folder, sorted by name. Returns an empty list if it doesn't exist. */
  async #entries(): Promise<DirectoryEntry[]> {
    return await this.#fs.list(this.#path).catch((error: unknown) => {
      if (hasCode(error, "FileNotFound")) return [];
      throw error;
    });
  }
}

/**
 * Returns the kind in the name of a quarantine's directory, or undefined for a person's file or
 * folder.
 */
function kindOf({ name, kind }: DirectoryEntry): string | undefined {
  return kind === "directory" ? OWN_NAME.exec(name)?.[1] : undefined;
}

/**
 * Returns the total bytes of the files at or below `path`. Leaves out directories that are
 * unreadable or gone.
 */
async function treeBytes(fs: FileSystem, path: string): Promise<number> {
  const stat = await fs.stat(path);
  if (stat?.kind !== "directory") return stat?.size ?? 0;
  let bytes = 0;
  try {
    for (const { name } of await fs.list(path)) bytes += await treeBytes(fs, `${path}/${name}`);
  } catch (error) {
    // A person's folder may be unreadable, or be removed in the meantime.
    if (!hasCode(error, "FileDenied") && !hasCode(error, "FileNotFound")) throw error;
  }
  return bytes;
}
