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

/**
 * The largest journal that is read. The state file has the same limit, and needs more bytes per
 * file.
 */
const JOURNAL_BYTES_MAX = 512 * 1024 * 1024;

const NOT_OURS =
  "this data is not in the log and was not written by MetaMaster. Keep your own files outside the data directory, or add them to `exclude`";

/**
 * A file that is about to be written from the log. `bytes` is its whole content, if the caller has
 * it.
 */
export interface NewFile {
  readonly local: string;
  readonly bytes?: Uint8Array | undefined;
}

/**
 * Decides which files in the data directory MetaMaster may remove or replace, and moves foreign
 * files to quarantine instead. A name proves nothing, because a WAL that a person has rescued is
 * named like one of ours.
 *
 * A file is MetaMaster's own if the saved state or the journal `.metamaster/own-files` lists it. A
 * path is durable in the journal before the file is created, and before a state without it is
 * saved. All paths are absolute paths on this disk.
 */
export class OwnFiles {
  readonly #replica: Deps;
  /** The paths that the saved state or the journal lists. */
  readonly #names: Set<string>;
  /** The paths that the journal lists. */
  readonly #recorded = new Set<string>();
  #loading: Promise<void> | undefined;
  /** The journal was loaded or appended to since the last `reset`. */
  #hasGrown = false;

  /**
   * Starts with `saved`, the paths of the files in the saved state. The journal is loaded on first
   * use.
   */
  constructor(replica: Deps, saved: Iterable<string> = []) {
    this.#replica = replica;
    this.#names = new Set(saved);
  }

  /**
   * Returns the paths of MetaMaster's own files, and loads the journal on the first call. The set
   * is not a copy, so later calls change it.
   */
  async names(): Promise<ReadonlySet<string>> {
    this.#loading ??= this.#load().catch((error: unknown) => {
      this.#loading = undefined;
      throw error;
    });
    await this.#loading;
    return this.#names;
  }

  /**
   * Durably adds these paths to the journal, which allows MetaMaster to remove or replace the
   * files. The caller must know that the log or a quarantine has their data.
   */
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

  /**
   * Durably records files that a master has left behind as MetaMaster's own. First syncs their
   * directories, and the parents of those up to the data directory.
   */
  async recordLeftByMaster(locals: readonly string[]): Promise<void> {
    const { fs, layout } = this.#replica;
    const { length } = layout.layout.dataDirectory;
    const directories = new Set(locals.map((local) => dirname(local)));
    // Without the syncs, a power failure could bring back a file that the master has removed and
    // that the journal doesn't list. The loop also visits the parents that it adds.
    for (const directory of directories) {
      await fs.syncDirectory(directory);
      if (directory.length > length) directories.add(dirname(directory));
    }
    await this.record(locals);
  }

  /**
   * Records `files` as MetaMaster's own, and first moves foreign files at their paths to
   * quarantine. A foreign file that already has the given `bytes` stays. Must be called before the
   * files are written. `removed` are files that the next state won't list. Those that MetaMaster
   * owns go into the journal too, so that it may still delete them.
   */
  async takeOwnership(files: readonly NewFile[], removed: readonly string[] = []): Promise<void> {
    const names = await this.names();
    const added = new Map(
      files.flatMap((each) => (names.has(each.local) ? [] : [[each.local, each]])),
    );
    const foreign: string[] = [];
    for (const file of added.values()) if (await this.#isInTheWay(file)) foreign.push(file.local);
    await this.quarantine(foreign);
    await this.record([...added.keys(), ...removed.filter((local) => names.has(local))]);
  }

  /** Moves all foreign files at or below `local` to quarantine, so that the rest can be removed. */
  async evacuate(local: string): Promise<void> {
    const { fs } = this.#replica;
    const foreign: string[] = [];
    // The loop also visits the paths that it appends.
    const paths = [local];
    for (const path of paths) {
      const stat = await fs.stat(path);
      if (stat?.kind === "directory") {
        const names = (await fs.list(path)).map(({ name }) => name);
        // No string addresses a file whose name is not UTF-8, so it moves with its directory.
        if (names.some((name) => name.includes("\uFFFD"))) foreign.push(path);
        else for (const name of names) paths.push(`${path}/${name}`);
      } else if (await this.isForeign(path, stat)) {
        foreign.push(path);
      }
    }
    await this.quarantine(foreign);
  }

  /**
   * Returns whether MetaMaster must not delete this path: it is a symbolic link, or a file that
   * MetaMaster doesn't own. False for a missing file and for things without data: directories,
   * sockets, pipes, and RocksDB's leftovers such as its lock.
   */
  async isForeign(local: string, stat: FileStat | undefined): Promise<boolean> {
    if (stat?.kind !== "file") return stat?.kind === "link";
    if ((await this.names()).has(local)) return false;
    return !(await isRocksDbLeftover(this.#replica.fs, local, stat));
  }

  /**
   * Durably moves the files to a new quarantine directory, and logs a warning with `why` as the
   * reason. It renames them, so their size doesn't matter. Does nothing for an empty list.
   */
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
      directories.markChanged(dirname(target(local)));
    }
    for (const local of locals) directories.markChanged(dirname(local));
    await directories.sync();

    const files = locals.slice(0, 20).map((local) => this.#relative(local));
    const others = locals.length > 1 ? ` and ${locals.length - 1} more files` : "";
    logger.warn(
      { directory, count: locals.length, files },
      `Moved ${files[0]}${others} to ${directory}, because ${why}`,
    );
  }

  /**
   * Empties the journal, except for excluded files that still exist, and forgets the recorded files
   * that are gone. Call it only when the saved state lists all of MetaMaster's own files on the
   * disk.
   */
  async reset(): Promise<void> {
    await this.names();
    if (!this.#hasGrown) return;

    const { fs, folders, layout } = this.#replica;
    const gone: string[] = [];
    for (const local of this.#recorded) {
      if ((await fs.stat(local))?.kind !== "file") gone.push(local);
    }
    // Make the removals durable, or a power failure could bring back a file that the journal no
    // longer lists.
    for (let directory of new Set(gone.map((local) => dirname(local)))) {
      while ((await fs.stat(directory))?.kind !== "directory") directory = dirname(directory);
      await fs.syncDirectory(directory);
    }
    for (const local of gone) this.#names.delete(local);

    // Excluded files stay in the journal, because a state doesn't say which of its files were
    // excluded.
    const kept = [...this.#recorded].filter(
      (local) => this.#names.has(local) && layout.isExcluded(local),
    );
    this.#recorded.clear();
    if (kept.length === 0) await fs.unlink(folders.ownFiles);
    else await fs.writeFileAtomic(folders.ownFiles, this.#encode(kept), PRIVATE_FILE);
    for (const local of kept) this.#recorded.add(local);
    this.#hasGrown = false;
  }

  /**
   * Returns whether writing this file would overwrite a foreign file or link. A foreign file that
   * already has the same bytes doesn't count.
   */
  async #isInTheWay({ local, bytes }: NewFile): Promise<boolean> {
    const { fs, layout } = this.#replica;
    const stat = await fs.stat(local);
    if (!(await this.isForeign(local, stat))) return false;

    // A file behind a symbolic link is not in the data directory. The link is moved away instead.
    const { length } = layout.layout.dataDirectory;
    for (let parent = dirname(local); parent.length > length; parent = dirname(parent)) {
      if ((await fs.stat(parent))?.kind !== "directory") return false;
    }

    if (stat?.kind !== "file" || stat.size !== bytes?.length) return true;
    try {
      return Buffer.compare(await fs.readFile(local, bytes.length), bytes) !== 0;
    } catch (error) {
      if (hasCode(error, "FileDenied")) return true;
      throw error;
    }
  }

  /** Syncs the journal, if there is one, and adds its paths to the sets in memory. */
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

  /**
   * Encodes paths for the journal, as one JSON string per line, relative to the data directory. The
   * leading line break ends a line that a power failure may have left incomplete.
   */
  #encode(locals: readonly string[]): Uint8Array {
    const lines = locals.map((local) => JSON.stringify(this.#relative(local)));
    return Buffer.from(`\n${lines.join("\n")}\n`);
  }

  /** Returns the path relative to the data directory. */
  #relative(local: string): string {
    return relativeTo(this.#replica.layout.layout.dataDirectory, local);
  }
}

/**
 * Returns a list with the path in a line of the journal, or an empty list if the line is empty or
 * incomplete.
 */
function decodeLine(line: string): string[] {
  // If the write of a line was not completed, its file was never created.
  const path = tryParseJson(line);
  return typeof path === "string" ? [path] : [];
}

/** RocksDB begins each line of its text log with the time. */
const INFO_LOG_START = /^\d{4}\/\d\d\/\d\d-\d\d:\d\d:\d\d\.\d{6} /;

/**
 * Returns whether this is one of RocksDB's files that hold no data: a text log, a temporary file,
 * one that RocksDB can rebuild, or an empty one such as its lock. May read the start of the file to
 * recognize a text log.
 */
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
