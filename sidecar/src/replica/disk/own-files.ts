import { basename, dirname } from "node:path";
import { hasCode } from "../../base/errors.ts";
import type { FileStat, FileSystem } from "../../base/file-system.ts";
import { tryParseJson } from "../../base/text/json.ts";
import { parseFileName } from "../../rocksdb/file-names.ts";
import { Directories } from "./files/directories.ts";
import { PRIVATE_DIRECTORY, PRIVATE_FILE } from "./files/file-access.ts";
import { below, relativeTo } from "./files/layout.ts";
import { QuarantineFolder } from "./files/quarantine-folder.ts";
import type { ReplicaDeps } from "./replica-deps.ts";

type Deps = Pick<ReplicaDeps, "fs" | "clock" | "logger" | "layout" | "folders">;

/** The same limit as that of the state, which has more bytes for each name. */
const JOURNAL_BYTES_MAX = 512 * 1024 * 1024;

const NOT_OURS =
  "MetaMaster has not written this and the log doesn't have it. Keep your own files outside the data directory, or add them to `exclude`";

/** A file that the log is about to write. `bytes`: its whole content, if that is at hand. */
export interface NewFile {
  readonly local: string;
  readonly bytes?: Uint8Array | undefined;
}

/**
 * Decides which files in the data directory MetaMaster may remove or replace, and moves all others
 * to quarantine (docs/decisions/0049-we-remove-only-our-own.md).
 *
 * A file is ours if the saved state or the journal `.metamaster/own-files` names it. A name is
 * durable in the journal before the file is created, and before a state without it is saved. All
 * paths are local ones.
 */
export class OwnFiles {
  readonly #replica: Deps;
  readonly #names: Set<string>;
  readonly #recorded = new Set<string>();
  #loading: Promise<void> | undefined;
  #hasGrown = false;

  /** `saved`: the files of the saved state. */
  constructor(replica: Deps, saved: Iterable<string> = []) {
    this.#replica = replica;
    this.#names = new Set(saved);
  }

  /** The result stays valid until the next change. */
  async names(): Promise<ReadonlySet<string>> {
    await (this.#loading ??= this.#load().catch((error: unknown) => {
      this.#loading = undefined;
      throw error;
    }));
    return this.#names;
  }

  /** Makes these files ours. The caller knows that the log or a quarantine has their data. */
  async record(locals: readonly string[]): Promise<void> {
    await this.names();
    const added = [...new Set(locals)].filter((local) => !this.#recorded.has(local));
    if (added.length === 0) return;
    const { fs, folders } = this.#replica;
    await fs.makeDirectory(folders.root);
    const file = await fs.open(folders.ownFiles, "readWrite", PRIVATE_FILE);
    try {
      await file.write(this.#encode(added), (await file.stat()).size);
      await file.sync();
    } finally {
      await file.close();
    }
    if (this.#recorded.size === 0) await fs.syncDirectory(folders.root);
    this.#hasGrown = true;
    for (const local of added) {
      this.#recorded.add(local);
      this.#names.add(local);
    }
  }

  /** Like `record`, for the files that a master has left. */
  async recordLeft(locals: readonly string[]): Promise<void> {
    const { fs, layout } = this.#replica;
    const { length } = layout.layout.dataDirectory;
    const directories = new Set(locals.map((local) => dirname(local)));
    // Otherwise a power failure could bring back a file that the master has removed, without a
    // record. A set visits what is added on the way.
    for (const directory of directories) {
      await fs.syncDirectory(directory);
      if (directory.length > length) directories.add(dirname(directory));
    }
    await this.record(locals);
  }

  /**
   * Must be called before the log's files are written. Moves foreign files out of their way.
   * `removed`: files that the next state won't name.
   */
  async claim(files: readonly NewFile[], removed: readonly string[] = []): Promise<void> {
    const names = await this.names();
    const added = new Map(
      files.flatMap((each) => (names.has(each.local) ? [] : [[each.local, each]])),
    );
    const foreign: string[] = [];
    for (const file of added.values()) if (await this.#isInTheWay(file)) foreign.push(file.local);
    await this.quarantine(foreign);
    await this.record([...added.keys(), ...removed.filter((local) => names.has(local))]);
  }

  /** Moves what isn't ours at or below `local` to quarantine, so that the rest can be removed. */
  async evacuate(local: string): Promise<void> {
    const { fs } = this.#replica;
    const foreign: string[] = [];
    // An array visits what is added on the way.
    const paths = [local];
    for (const path of paths) {
      const stat = await fs.stat(path);
      if (stat?.kind === "directory") {
        const names = (await fs.list(path)).map(({ name }) => name);
        // No string addresses a file whose name is not UTF-8, so it moves with its directory.
        if (names.some((name) => name.includes("\uFFFD"))) foreign.push(path);
        else for (const name of names) paths.push(`${path}/${name}`);
      } else if (await this.isForeign(path, stat)) foreign.push(path);
    }
    await this.quarantine(foreign);
  }

  /** False for a directory, a socket or a pipe, which have no data of their own. */
  async isForeign(local: string, stat: FileStat | undefined): Promise<boolean> {
    if (stat?.kind !== "file") return stat?.kind === "link";
    if ((await this.names()).has(local)) return false;
    return !(await isRocksDbLeftover(this.#replica.fs, local, stat));
  }

  /** Moves files by renaming them, so their size doesn't matter. `why` ends the logged sentence. */
  async quarantine(locals: readonly string[], why = NOT_OURS): Promise<void> {
    if (locals.length === 0) return;
    const { fs, clock, folders, logger } = this.#replica;
    const folder = new QuarantineFolder(fs, folders.quarantine);
    const directory = await folder.unusedPath("found", clock.wallMs());
    const directories = new Directories(fs, [folders.root]);
    await directories.ensure(folders.quarantine);
    // The files may come from directories that only their owner can enter.
    await folder.create(directory, PRIVATE_DIRECTORY);
    const target = (local: string): string => `${directory}/files/${this.#relative(local)}`;
    for (const local of locals) await directories.ensure(dirname(target(local)));
    await directories.sync();
    for (const local of locals) {
      await fs.rename(local, target(local));
      directories.changed(dirname(target(local)));
    }
    for (const local of locals) directories.changed(dirname(local));
    await directories.sync();
    const files = locals.slice(0, 20).map((local) => this.#relative(local));
    logger.warn(
      { directory, count: locals.length, files },
      `Moved ${files[0]}${locals.length > 1 ? ` and ${locals.length - 1} more files` : ""} to ${directory}, because ${why}`,
    );
  }

  /** Must be called when the disk has no other files of ours than the saved state names. */
  async reset(): Promise<void> {
    await this.names();
    if (!this.#hasGrown) return;
    const { fs, folders, layout } = this.#replica;
    const gone: string[] = [];
    for (const local of this.#recorded)
      if ((await fs.stat(local))?.kind !== "file") gone.push(local);
    // Otherwise a power failure could bring back a file without its record.
    for (let directory of new Set(gone.map((local) => dirname(local)))) {
      while ((await fs.stat(directory))?.kind !== "directory") directory = dirname(directory);
      await fs.syncDirectory(directory);
    }
    for (const local of gone) this.#names.delete(local);
    // A state doesn't say which of its files were excluded.
    const kept = [...this.#recorded].filter(
      (local) => this.#names.has(local) && layout.isExcluded(local),
    );
    this.#recorded.clear();
    if (kept.length === 0) await fs.unlink(folders.ownFiles);
    else await fs.writeFileAtomic(folders.ownFiles, this.#encode(kept), PRIVATE_FILE);
    for (const local of kept) this.#recorded.add(local);
    this.#hasGrown = false;
  }

  async #isInTheWay({ local, bytes }: NewFile): Promise<boolean> {
    const { fs, layout } = this.#replica;
    const stat = await fs.stat(local);
    if (!(await this.isForeign(local, stat))) return false;
    // Behind a symbolic link the file is not in the data directory, and the link goes instead.
    const { length } = layout.layout.dataDirectory;
    for (let parent = dirname(local); parent.length > length; parent = dirname(parent))
      if ((await fs.stat(parent))?.kind !== "directory") return false;
    if (stat?.kind !== "file" || stat.size !== bytes?.length) return true;
    try {
      return Buffer.compare(await fs.readFile(local, bytes.length), bytes) !== 0;
    } catch (error) {
      if (hasCode(error, "FileDenied")) return true;
      throw error;
    }
  }

  async #load(): Promise<void> {
    const { fs, folders, layout } = this.#replica;
    if ((await fs.stat(folders.ownFiles)) === undefined) return;
    // The last process may have died before the journal or the state was durable.
    const file = await fs.open(folders.ownFiles, "read");
    try {
      await file.sync();
    } finally {
      await file.close();
    }
    await fs.syncDirectory(folders.root);
    const text = Buffer.from(await fs.readFile(folders.ownFiles, JOURNAL_BYTES_MAX)).toString();
    for (const path of text.split("\n").flatMap(decodeLine)) {
      const local = below(layout.layout.dataDirectory, path);
      this.#recorded.add(local);
      this.#names.add(local);
    }
    this.#hasGrown = true;
  }

  /** One JSON string in each line. The first line break ends what a power failure has torn. */
  #encode(locals: readonly string[]): Uint8Array {
    const lines = locals.map((local) => JSON.stringify(this.#relative(local)));
    return Buffer.from(`\n${lines.join("\n")}\n`);
  }

  #relative(local: string): string {
    return relativeTo(this.#replica.layout.layout.dataDirectory, local);
  }
}

function decodeLine(line: string): string[] {
  // If the write of a line was not completed, its file was never created.
  const path = tryParseJson(line);
  return typeof path === "string" ? [path] : [];
}

/** RocksDB begins each line of its text log with the time. */
const INFO_LOG_START = /^\d{4}\/\d\d\/\d\d-\d\d:\d\d:\d\d\.\d{6} /;

/** True for RocksDB's files that hold no data: its lock, text logs, temporary and empty files. */
async function isRocksDbLeftover(fs: FileSystem, local: string, stat: FileStat): Promise<boolean> {
  const type = parseFileName(basename(local))?.type;
  if (type === undefined) return false;
  if (stat.size === 0 || type === "temporary" || type === "auxiliary") return true;
  if (type !== "infoLog") return false;
  if ((await fs.stat(`${dirname(local)}/LOCK`)) !== undefined) return true;
  // A secondary instance has a text log, but no lock.
  const start = new Uint8Array(32);
  try {
    const file = await fs.open(local, "read");
    try {
      await file.read(start, 0);
    } finally {
      await file.close();
    }
  } catch (error) {
    if (!hasCode(error, "FileDenied")) throw error;
  }
  return INFO_LOG_START.test(Buffer.from(start).toString("latin1"));
}
