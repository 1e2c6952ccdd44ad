import { constants } from "node:fs";
import { access, chmod, lstat, readdir, rename, rmdir, statfs, unlink } from "node:fs/promises";
import { basename, join } from "node:path";
import * as z from "zod";
import { hasCode, MetaMasterError } from "../../base/errors.ts";
import type { FileSystem } from "../../base/file-system.ts";
import { tryParseJson } from "../../base/text/json.ts";
import { LocalFolders } from "../../replica/disk/files/local-folders.ts";
import { approximateSize } from "../../runtime/config/units.ts";
import { TreeSize } from "./survey-source.ts";
import {
  fileCall,
  inodeKey,
  isReserved,
  listInBatches,
  unlessMissing,
  walkTree,
} from "./walk-tree.ts";

// The new volume of `metamaster copy-volumes`. The command keeps two things in `.metamaster/copy/`:
//
// - `unfinished/` receives the copy. It exists from before the first change of the volume until
//   after the last rename, and also after a failure. While it exists, `lockDirectory` refuses the
//   volume, so no member sees a part of the data.
// - `record.json` describes the copy, and is written before the first rename. It is the evidence
//   that allows a later run to remove the copy.

const RECORD_BYTES_MAX = 256 * 1024 * 1024;
/** File systems store times with different precision. */
const ROUNDING_MS = 1;

const recordSchema = z.object({
  /** The names that the copy has put into the volume's root. */
  names: z.array(z.string()),
  /** No file of the copy has a later modification time. */
  newestMs: z.number(),
});

type CopyRecord = z.output<typeof recordSchema>;

/** What earlier runs have left on the volume. */
export interface EarlierCopy {
  readonly size: TreeSize;
  /** The results of `inodeKey` for the volume's root and for the copy's directories. */
  readonly directories: ReadonlySet<string>;
}

/** Checks, empties and fills the volume whose root is `path`. */
export class TargetVolume {
  /** How many files and directories were examined, removed or moved so far. */
  doneEntries = 0;
  readonly path: string;
  readonly folders: LocalFolders;
  readonly #fs: FileSystem;
  readonly #recordPath: string;

  constructor(fs: FileSystem, path: string) {
    this.#fs = fs;
    this.path = path;
    this.folders = new LocalFolders(path);
    this.#recordPath = join(this.folders.copy, "record.json");
  }

  /**
   * Throws `TargetNotEmpty` if the volume's root or its `.metamaster` has a name that no earlier
   * run has created, and `FileDenied` if this process can't write to the volume. Changes nothing.
   */
  async checkUsable(): Promise<void> {
    const { root, copy, alive } = this.folders;
    const own = new Set([basename(copy), basename(alive)]);
    const ofMember = (await namesIn(root)).find((name) => !own.has(name));
    if (ofMember !== undefined) {
      throw this.#notEmptyError(`a member has used it, as .metamaster/${ofMember} shows`);
    }

    const copied = new Set((await this.#readRecord())?.names);
    const foreign = (await this.#dataNames()).find((name) => !copied.has(name));
    if (foreign !== undefined) throw this.#notEmptyError(`it already contains ${foreign}`);

    try {
      await fileCall("write to", this.path, access(this.path, constants.W_OK | constants.X_OK));
    } catch (error) {
      if (!hasCode(error, "FileDenied")) throw error;
      throw new MetaMasterError("FileDenied", error.message, {
        cause: error,
        hint: "Mount the new volume for writing, and give the master's user access to it, for example with the pod's `fsGroup`.",
        details: error.details,
      });
    }
  }

  /**
   * Measures what earlier runs have left. Throws `TargetNotEmpty` if a file was written after the
   * copy, because a master may then have run on this volume.
   */
  async inspectEarlierCopy(signal: AbortSignal): Promise<EarlierCopy> {
    const size = new TreeSize();
    const directories = new Set<string>();
    const newestMs = (await this.#readRecord())?.newestMs ?? 0;

    for await (const entry of walkTree(this.path, signal)) {
      const { kind, path, stat } = entry;
      size.add(entry);
      if (kind !== "Leave") this.doneEntries++;
      if (kind === "Enter") directories.add(inodeKey(stat));
      if (kind === "File" && stat.mtimeMs > newestMs + ROUNDING_MS) {
        throw this.#notEmptyError(`${path} was written after an earlier copy to this volume`);
      }
    }

    const { unfinishedCopy } = this.folders;
    if ((await this.#fs.stat(unfinishedCopy)) !== undefined) {
      for await (const entry of walkTree(unfinishedCopy, signal)) {
        size.add(entry);
        if (entry.kind !== "Leave") this.doneEntries++;
      }
    }
    return { size, directories };
  }

  /** Throws `CopyTargetTooSmall` unless `data` fits once the `earlier` copy is removed. */
  async checkSpace(data: TreeSize, earlier: TreeSize): Promise<void> {
    const { bavail, bsize, files, ffree } = await fileCall("read", this.path, statfs(this.path));

    const neededBytes = data.diskBytes;
    const availableBytes = bavail * bsize + earlier.diskBytes;
    if (neededBytes > availableBytes) {
      throw new MetaMasterError(
        "CopyTargetTooSmall",
        `The data needs ${approximateSize(neededBytes)}, but the new volume has room for only ${approximateSize(availableBytes)}.`,
        { details: { neededBytes, availableBytes } },
      );
    }

    // A file system without a limit, such as btrfs, reports no inodes at all.
    const availableInodes = ffree + earlier.inodes;
    if (files > 0 && data.inodes > availableInodes) {
      throw new MetaMasterError(
        "CopyTargetTooSmall",
        `The data has ${data.inodes} files and directories, but the new volume has inodes for only ${availableInodes}.`,
        { details: { neededInodes: data.inodes, availableInodes } },
      );
    }
  }

  /**
   * Marks the volume as unfinished, and then removes everything that this or an earlier run has
   * copied to it. The caller must hold the volume's lock, and have called both checks.
   */
  async clear(): Promise<void> {
    const { root, copy, unfinishedCopy } = this.folders;
    await this.#fs.makeDirectory(copy);
    await this.#fs.makeDirectory(unfinishedCopy);
    for (const directory of [copy, root, this.path]) await this.#fs.syncDirectory(directory);

    const onRemove = (): void => {
      this.doneEntries++;
    };
    await removeContent(unfinishedCopy, onRemove);
    const copied = new Set((await this.#readRecord())?.names);
    for (const name of await this.#dataNames()) {
      if (copied.has(name)) await removeEntry(join(this.path, name), onRemove);
    }
    // The record must outlast the files, also after a power failure.
    await this.#fs.syncDirectory(this.path);
    await unlessMissing("remove", this.#recordPath, unlink(this.#recordPath));
  }

  /** Moves the complete, synced copy into the volume's root, and removes the mark of `clear`. */
  async publish({ newestMs }: TreeSize): Promise<void> {
    const { copy, unfinishedCopy } = this.folders;
    await this.#fs.syncDirectory(unfinishedCopy);
    const record: CopyRecord = { names: await namesIn(unfinishedCopy), newestMs };
    await this.#fs.writeFileAtomic(this.#recordPath, Buffer.from(JSON.stringify(record)));

    for (const name of record.names) {
      const target = join(this.path, name);
      await fileCall("create", target, rename(join(unfinishedCopy, name), target));
      this.doneEntries++;
    }
    await this.#fs.syncDirectory(this.path);

    await fileCall("remove", unfinishedCopy, rmdir(unfinishedCopy));
    await this.#fs.syncDirectory(copy);
  }

  /** Lists the names in the volume's root, except those of MetaMaster and of the file system. */
  async #dataNames(): Promise<string[]> {
    return (await namesIn(this.path)).filter((name) => !isReserved(name, true));
  }

  /** Reads the record of an earlier copy. Returns undefined if it is missing or damaged. */
  async #readRecord(): Promise<CopyRecord | undefined> {
    if ((await this.#fs.stat(this.#recordPath)) === undefined) return undefined;
    const bytes = await this.#fs.readFile(this.#recordPath, RECORD_BYTES_MAX);
    return recordSchema.safeParse(tryParseJson(Buffer.from(bytes).toString())).data;
  }

  #notEmptyError(why: string): MetaMasterError {
    return new MetaMasterError("TargetNotEmpty", `Can't copy to ${this.path}: ${why}.`, {
      hint: "Use a new, empty volume. Delete this one only if you are sure that you don't need its data.",
      details: { path: this.path },
    });
  }
}

/** Lists the names in a directory. A missing directory has none. */
async function namesIn(directory: string): Promise<string[]> {
  return (await unlessMissing("list", directory, readdir(directory))) ?? [];
}

/** Removes everything in a directory, a few entries at a time. */
async function removeContent(directory: string, onRemove: () => void): Promise<void> {
  for await (const names of listInBatches(directory)) {
    for (const name of names) await removeEntry(join(directory, name), onRemove);
  }
}

/**
 * Removes a file, or a directory with its content. Unlike Node's `rm`, it also removes read-only
 * directories, and doesn't hold all names in memory.
 */
async function removeEntry(path: string, onRemove: () => void): Promise<void> {
  onRemove();
  const stat = await fileCall("remove", path, lstat(path));
  if (!stat.isDirectory()) return await fileCall("remove", path, unlink(path));

  if ((stat.mode & 0o700) !== 0o700) await fileCall("remove", path, chmod(path, 0o700));
  await removeContent(path, onRemove);
  await fileCall("remove", path, rmdir(path));
}
