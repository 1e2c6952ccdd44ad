import { posix } from "node:path";
import pMap from "p-map";
import type { Clock } from "../../base/clock.ts";
import type { FileSystem } from "../../base/file-system.ts";
import type { Logger } from "../../base/logger.ts";
import { runTask, type Task } from "../../base/concurrency/run-task.ts";
import { Notify, sleepOrNotified } from "../../base/concurrency/notify.ts";
import type { Problems } from "../../base/problems.ts";
import { newestOptions, parseFileName } from "../../rocksdb/file-names.ts";
import { flushesWalManually, OPTIONS_BYTES_MAX } from "../../rocksdb/options-file.ts";
import { heldLocks, holdersOf, lockHolders } from "../proc/lock-holders.ts";
import { isStillOpen, mappedFilesOf, openFilesOf, type OpenFile } from "../proc/open-files.ts";
import { ownerOf } from "../proc/processes.ts";
import {
  isTableOrBlob,
  isWalOrManifest,
  SyncedFiles,
  type SyncedFile,
  type SyncedFilesDeps,
} from "./synced-files.ts";
import { walkFiles } from "./walk-files.ts";

const TICK_MS = 1000;
/**
 * How often the inspection repeats, since a master can open files and change options at any time.
 */
const TICKS_BETWEEN_CHECKS = 10;
/** How many databases have their options read at once. The master's first reply waits for all. */
const PARALLEL_DATABASES = 16;

/**
 * The facts about a running master that decide whether its writes can be protected. Paths inside
 * the data directory are relative to it.
 */
export interface Inspection {
  /** Since its last start, the master was seen with a database open in the data directory. */
  readonly hasDatabase: boolean;
  /** Databases whose WAL reaches the disk only when the master flushes it. */
  readonly manualWalFlush: readonly string[];
  /** Files outside the data directory that the master has open for writing. */
  readonly outside: readonly string[];
  /** The directories of the WALs and MANIFESTs among them. */
  readonly outsideDatabases: readonly string[];
  /** Replicated files that are open with `O_SYNC` or `O_DSYNC`. */
  readonly syncEachWrite: readonly string[];
  /** Replicated files that the master can write to through a mapping. */
  readonly mapped: readonly string[];
  readonly hasIoUring: boolean;
  /** The processes whose open files can't be read, so that the lists above lack them. */
  readonly hidden: readonly HiddenProcess[];
}

/** What can be known of a process without its open files. */
export interface HiddenProcess {
  /** Like `process 12 (user 1000, group 2000)`. */
  readonly name: string;
  /** It has locked a file outside the data directory, as RocksDB does for each database. */
  readonly locksOutside: boolean;
  /** The data directory has a replicated file that is not RocksDB's, and so may be mapped. */
  readonly hasExtraFile: boolean;
}

type OptionFindings = Pick<Inspection, "hasDatabase" | "manualWalFlush">;

export interface MasterInspectorDeps extends SyncedFilesDeps {
  readonly fs: Pick<FileSystem, "list" | "stat" | "open" | "readFile">;
  readonly clock: Clock;
  readonly logger: Logger;
  /** The directories of the databases, absolute. */
  readonly directories: () => readonly string[];
  readonly isServing: () => boolean;
}

/** Reads the options of the master's databases, and the files that it has open. */
export class MasterInspector {
  readonly #deps: MasterInspectorDeps;
  readonly #files: SyncedFiles;
  /**
   * Whether each OPTIONS file sets `manual_wal_flush`, by path. This can be cached because RocksDB
   * never changes one.
   */
  #options = new Map<string, boolean>();
  /** Numbers the inspections in the order in which they begin. */
  #begun = 0;
  /**
   * The results of inspections up to this number are dropped. They are no newer than `latest`, or
   * they began before the master's last start.
   */
  #outdated = 0;
  /** Notify it when the master begins to serve, so that the status doesn't wait for a tick. */
  readonly serving = new Notify();
  /** The last result, or undefined if the master was not inspected since its last start. */
  latest: Inspection | undefined;

  constructor(deps: MasterInspectorDeps) {
    this.#deps = deps;
    this.#files = new SyncedFiles(deps);
  }

  /**
   * Discards all findings, including those of a running inspection, because the master restarts.
   */
  recordMasterStart(): void {
    this.#outdated = this.#begun;
    this.latest = undefined;
    this.#options = new Map();
  }

  /**
   * Keeps `latest` up to date while the master serves, until `signal` aborts. It inspects every
   * second until it sees a database, and then every ten seconds. Failures go to `problems`.
   */
  run(problems: Problems, signal: AbortSignal): Promise<void> {
    let ticksLeft = 0;
    let since = 0;
    const pause = (): Promise<void> =>
      sleepOrNotified(this.#deps.clock, TICK_MS, { notify: this.serving, since }, signal);
    const work = async (): Promise<void> => {
      since = this.serving.count;
      const isDue = --ticksLeft <= 0 || this.latest?.hasDatabase !== true;
      if (!isDue || !this.#deps.isServing()) return;

      await this.update();
      ticksLeft = TICKS_BETWEEN_CHECKS;
    };

    const task: Task = { source: "Verification", name: "inspect the master", work, pause };
    return runTask(task, { ...this.#deps, problems }, signal);
  }

  /** Inspects the master, and stores the findings in `latest` unless they are outdated by then. */
  async update(): Promise<void> {
    const number = ++this.#begun;
    const found = await this.inspect();
    if (number <= this.#outdated) return;
    this.#outdated = number;
    this.latest = found;
  }

  /**
   * Reads the databases' options, and the open and mapped files of each process that has locked a
   * database. Returns the findings without storing them in `latest`.
   */
  async inspect(): Promise<Inspection> {
    const directories = this.#deps.directories();
    const holders = lockHolders(directories);
    const outside = new Set<string>();
    const syncEachWrite = new Set<string>();
    const mapped = new Set<string>();
    const hidden: HiddenProcess[] = [];
    let hasIoUring = false;

    for (const pid of new Set(holders.map((each) => each.pid))) {
      const open = await openFilesOf(pid, this.#deps.dataDirectory);
      if (open === undefined) {
        hidden.push(...(await this.#describeHiddenProcess(pid)));
        continue;
      }

      hasIoUring ||= open.hasIoUring;
      for (const written of open.written) {
        const file = await this.#identify(written, "File");
        if (file.place === "Outside" && isStillOpen(written)) outside.add(file.path);
        if (file.place === "Replicated" && written.syncsEachWrite) syncEachWrite.add(file.path);
      }
      for (const mapping of await mappedFilesOf(pid)) {
        const file = await this.#identify(mapping, "Mapping");
        if (file.place === "Replicated") mapped.add(file.path);
      }
    }

    const logs = [...outside].filter((path) => isWalOrManifest(path));
    const locked = new Set(holders.map(({ path }) => path));
    const options = await this.#readOptions(directories, locked);
    const wasOpened = holders.length > 0 || this.latest?.hasDatabase === true;
    return {
      ...options,
      hasDatabase: options.hasDatabase && wasOpened,
      outside: [...outside],
      outsideDatabases: [...new Set(logs.map((path) => posix.dirname(path)))],
      syncEachWrite: [...syncEachWrite],
      mapped: [...mapped],
      hasIoUring,
      hidden,
    };
  }

  /**
   * Describes a process whose open files can't be read, from the data directory and /proc/locks,
   * which any user may read. Returns one element, or none if the process holds no lock any more.
   */
  async #describeHiddenProcess(pid: number): Promise<HiddenProcess[]> {
    const { fs, dataDirectory, directories, isReplicated } = this.#deps;
    const isOwn = (lock: { pid: number; isPidCertain: boolean }): boolean =>
      lock.pid === pid && lock.isPidCertain;

    const inodes = new Set(heldLocks().map(({ inode }) => inode));
    const inside: string[] = [];
    let hasExtraFile = false;
    for await (const { path, stat } of walkFiles(fs, dataDirectory, mayBeLockedOrMapped)) {
      if (inodes.has(stat.inode)) inside.push(posix.join(dataDirectory, path));
      const isExtra = stat.kind === "file" && parseFileName(posix.basename(path)) === undefined;
      hasExtraFile ||= isExtra && stat.size > 0 && isReplicated(path, false);
    }

    // The master may have opened a database during the walk.
    const paths = new Set([...inside, ...directories().map((each) => posix.join(each, "LOCK"))]);
    const locks = heldLocks().filter(isOwn).length;
    const locksOutside = holdersOf([...paths]).filter(isOwn).length < locks;
    const name = `process ${pid} (${ownerOf(pid) ?? "invisible"})`;
    return locks === 0 ? [] : [{ name, locksOutside, hasExtraFile }];
  }

  /** Finds out where an open or mapped file is, and whether it is replicated. */
  #identify(file: OpenFile, kind: "File" | "Mapping"): Promise<SyncedFile> {
    return this.#files.identify({ ...file, kind, isDeleted: false, born: 0n });
  }

  /**
   * Reads and caches the newest OPTIONS file of each database, and returns the risky options.
   * `locked` has the paths of the `LOCK` files that a process holds.
   */
  async #readOptions(
    directories: readonly string[],
    locked: ReadonlySet<string>,
  ): Promise<OptionFindings> {
    const { fs, dataDirectory } = this.#deps;
    const known = this.#options;
    this.#options = new Map();
    const manualWalFlush: string[] = [];
    let hasDatabase = false;

    const read = async (directory: string): Promise<void> => {
      if ((await fs.stat(`${directory}/CURRENT`)) === undefined) return;
      hasDatabase = true;
      const name = newestOptions(await fs.list(directory));
      if (name === undefined) return;

      const path = `${directory}/${name}`;
      const isManual =
        known.get(path) ?? flushesWalManually(await fs.readFile(path, OPTIONS_BYTES_MAX));
      this.#options.set(path, isManual);

      const database = posix.relative(dataDirectory, directory) || ".";
      // A database beside those that the master has open may be an old copy.
      const mayBeWritten = locked.size === 0 || locked.has(posix.join(directory, "LOCK"));
      if (isManual && mayBeWritten) manualWalFlush.push(database);
    };
    await pMap(directories, read, { concurrency: PARALLEL_DATABASES });
    return { hasDatabase, manualWalFlush: manualWalFlush.toSorted() };
  }
}

/** Returns false for tables, blob files and the sidecar's own folder, and true for other paths. */
function mayBeLockedOrMapped(path: string): boolean {
  return path !== ".metamaster" && !isTableOrBlob(path);
}
