import { posix } from "node:path";
import { isDeepStrictEqual } from "node:util";
import type { Clock } from "../../base/clock.ts";
import { retry } from "../../base/concurrency/retry.ts";
import { pause } from "../../base/concurrency/scope.ts";
import { isKind } from "../../base/errors.ts";
import type { Logger } from "../../base/logger.ts";
import { runTask, type Task } from "../../base/concurrency/run-task.ts";
import type { Problems } from "../../base/problems.ts";
import { parseFileName } from "../../rocksdb/file-names.ts";
import { BARRIER_RETRY } from "../../member/term/barrier.ts";
import { BarrierRetry } from "./barrier-retry.ts";
import type { LibraryServer } from "./library-server.ts";
import { FileChanges } from "./file-changes.ts";
import type { Verdict } from "./protection.ts";
import { SyncEvidence, TICK_MS, tickMsFor } from "./sync-evidence.ts";
import { createSyncListener, type Sync } from "./sync-listener.ts";
import { isTableOrBlob, type SyncedFilesDeps } from "./synced-files.ts";

interface ManifestFile {
  readonly name: string;
  readonly size: number;
  readonly inode: bigint;
}

export interface SyncServerDeps extends SyncedFilesDeps {
  readonly clock: Clock;
  readonly logger: Logger;
  /** Resolves when everything that the master wrote before the call is durable. */
  readonly barrier: (signal: AbortSignal) => Promise<unknown>;
  /** Records that the master waits for us until `wait` ends: `Member.whileMasterWaits`. */
  readonly whileMasterWaits: (wait: Promise<unknown>) => Promise<unknown>;
  /** A replicated file is synced, perhaps through a mapping. Called before the barrier. */
  readonly onFileSynced: (inode: bigint | "All", isMapping: boolean) => void;
  /** The directories of the databases, absolute. */
  readonly directories: () => readonly string[];
  /** The MANIFEST that the database in a directory uses; undefined: there is none. */
  readonly manifestOf: (directory: string) => Promise<ManifestFile | undefined>;
  /** The master's health check has succeeded. */
  readonly isServing: () => boolean;
  /** The member is a standby, so no master that was started by a primary runs any more. */
  readonly isStandby: () => boolean;
}

/**
 * The sidecar's half of `durability: OnSync`. The library in the master reports each sync, and this
 * class decides when the sync may return.
 *
 * The sync of a WAL, of the current MANIFEST or of an extra file waits for a barrier. The syncs of
 * a database's tables don't wait, and neither do those with which RocksDB sets up a new MANIFEST
 * while it opens a database. To tell these cases apart, the class tracks what was synced in each
 * directory.
 *
 * On a standby, the syncs of extra files wait for no barrier.
 */
export class SyncServer {
  readonly #server: LibraryServer;
  readonly #deps: SyncServerDeps;
  #evidence = new SyncEvidence();
  /** Finds the files that the master has changed. Undefined while the master doesn't serve. */
  #changes: FileChanges | undefined;
  readonly #retry: BarrierRetry;
  /** Directories in which the master has synced a file that only databases have. */
  readonly #databases = new Set<string>();
  /**
   * The database directories that had an extra file at or since their last sync. Each sighting
   * stores a new symbol, so that a sync can tell whether another sighting came during its barrier.
   */
  readonly #withExtraFile = new Map<string, symbol>();
  /** The database directories whose next sync is RocksDB's own, for a new CURRENT or IDENTITY. */
  readonly #renaming = new Set<string>();
  /** Directories whose database this run of the master has opened. */
  readonly #opened = new Set<string>();
  /** By directory: the new MANIFEST of an open database, until CURRENT names it and is durable. */
  readonly #replaced = new Map<string, string>();
  /** The result of `#readManifests` before the master started. */
  #manifestsAtStart: Promise<readonly (ManifestFile | undefined)[]> | undefined;

  constructor(socket: string, deps: SyncServerDeps) {
    this.#deps = deps;
    this.#retry = new BarrierRetry(deps, {
      waits: "The master's syncs wait",
      continues: "The master's syncs return again",
    });
    this.#server = createSyncListener(socket, {
      ...deps,
      onSync: (sync, signal) => {
        const returned = this.#evidence.recordSync(sync);
        return this.#holdSync(sync, signal).finally(returned);
      },
    });
  }

  /**
   * Returns `OnSync` if the master's writes are seen to be protected, or else the reason why not.
   */
  get verdict(): Verdict {
    return this.#evidence.verdict;
  }

  /**
   * Resets what is known about the master's syncs, and notes the current MANIFESTs, before the
   * master starts.
   *
   * `isShipped` says that everything the previous process wrote is durable. If it is false, opening
   * a database that an earlier process had opened waits for a barrier, because the master would
   * otherwise serve writes that can still be lost.
   */
  recordMasterStart(isShipped: boolean): void {
    if (isShipped) this.#opened.clear();
    this.#replaced.clear();
    this.#renaming.clear();
    this.#evidence = new SyncEvidence();
    this.#changes = undefined;
    this.#manifestsAtStart = this.#readManifests();
  }

  /**
   * Listens at the Unix socket, and at an abstract socket named `url`, the master's METAMASTER_URL.
   * Call it before the master starts, and then call `run`. Throws `SyncSocketInvalid`.
   */
  async listen(url?: string): Promise<void> {
    await this.#server.listen();
    if (url !== undefined) await this.#server.listenAbstract(url);
  }

  /**
   * Serves until `signal` aborts, and recreates the socket if its file is removed. It also checks
   * which changes were synced, once per second, or less often if there are very many files.
   */
  async run(problems: Problems, signal: AbortSignal): Promise<void> {
    const ticking = new AbortController();
    const serving = this.#server.run(ticking.signal);

    const task: Task = {
      source: "Verification",
      name: "check which changes the master syncs",
      work: () => this.#tick(),
      pause: () => pause(this.#deps.clock, tickMsFor(this.#changes?.count ?? 0), signal),
      beginsWithPause: true,
    };
    const listening: Task = {
      source: "Master",
      name: "listen for the master's syncs",
      work: () => this.#server.listenAgainIfGone(),
      pause: TICK_MS,
      beginsWithPause: true,
    };

    const deps = { ...this.#deps, problems };
    await Promise.all([runTask(listening, deps, signal), runTask(task, deps, signal)]);
    ticking.abort();
    await serving;
  }

  /** Scans for changed files and updates the evidence for `verdict`, unless syncs are stalled. */
  async #tick(): Promise<void> {
    const { isServing } = this.#deps;
    const evidence = this.#evidence;
    if (evidence.takeIsStalled()) return;

    const hasServed = this.#changes !== undefined;
    this.#changes = isServing() ? (this.#changes ?? new FileChanges(this.#deps)) : undefined;
    const changes = (await this.#changes?.scan()) ?? [];
    const isOpening = isServing() && (await this.#isOpening());
    evidence.tick({ changes, isServing: hasServed && isServing(), isOpening });
  }

  /**
   * Returns whether, since the master's start, none of its syncs has reached the sidecar and no
   * database's MANIFEST has changed.
   */
  async #isOpening(): Promise<boolean> {
    if (this.#evidence.hasSynced) return false;
    return isDeepStrictEqual(await this.#manifestsAtStart, await this.#readManifests());
  }

  /**
   * Reads which MANIFEST each database uses. An entry is undefined if there is none or it can't be
   * read, which the code that uploads the database reports.
   */
  #readManifests(): Promise<readonly (ManifestFile | undefined)[]> {
    const { directories, manifestOf } = this.#deps;
    return Promise.all(directories().map((each) => manifestOf(each).catch(() => undefined)));
  }

  /**
   * Resolves when a sync may return to the master, after a barrier if its file needs one. Calls
   * `onFileSynced` for replicated files. Undefined means all files. Rejects if `signal` aborts.
   */
  async #holdSync(sync: Sync | undefined, signal: AbortSignal): Promise<void> {
    if (sync === undefined) {
      this.#deps.onFileSynced("All", false);
      return await this.#holdExtraFileSync(signal);
    }
    switch (sync.place) {
      case "Replicated":
        this.#deps.onFileSynced(sync.inode, sync.kind === "Mapping");
        return await this.#holdReplicatedSync(sync.path, sync.kind === "Directory", signal);
      case "Displaced":
        return await this.#waitUntilDurable(signal);
      case "Outside":
        if (!sync.isCertain) await this.#holdExtraFileSync(signal);
        return;
      case "Excluded":
      case "Removed":
        return;
    }
  }

  /**
   * Handles the sync of a replicated file or directory, and records what it shows about the
   * directory. WALs and extra files wait for a barrier, MANIFESTs may, and a database's tables
   * don't. On a standby, extra files wait for no barrier.
   */
  async #holdReplicatedSync(
    path: string,
    isDirectory: boolean,
    signal: AbortSignal,
  ): Promise<void> {
    const local = posix.join(this.#deps.dataDirectory, path);
    if (isDirectory) return await this.#holdDirectorySync(path, local, signal);

    const directory = posix.dirname(local);
    const name = posix.basename(local);
    const type = parseFileName(name)?.type;
    if (
      type === undefined ||
      (type !== "wal" && !(await this.#checkDatabaseFile(directory, name)))
    ) {
      if (this.#databases.has(directory)) this.#withExtraFile.set(directory, Symbol());
      return await this.#holdExtraFileSync(signal);
    }

    if (type !== "wal") this.#databases.add(directory);
    if (type === "temporary" && !name.startsWith("OPTIONS-")) this.#renaming.add(directory);
    else this.#renaming.delete(directory);

    if (type === "wal") {
      await this.#waitUntilDurable(signal);
    } else if (type === "manifest" || type === "current" || type === "options") {
      // On btrfs RocksDB syncs CURRENT and OPTIONS in place of the directory.
      await this.#holdManifestSync(directory, name, signal);
    }
  }

  /**
   * Returns whether a file with one of RocksDB's names belongs to a database, and removes a
   * directory without LOCK from `#databases`. RocksDB creates LOCK before it writes. A RocksDB
   * checkpoint has no LOCK, so its files are extra files. A table or blob file also needs a
   * directory that has CURRENT or is in `#databases`.
   */
  async #checkDatabaseFile(directory: string, name: string): Promise<boolean> {
    const has = async (file: string): Promise<boolean> =>
      (await this.#deps.fs.stat(`${directory}/${file}`)) !== undefined;
    if (await has("LOCK")) {
      return !isTableOrBlob(name) || this.#databases.has(directory) || (await has("CURRENT"));
    }
    this.#databases.delete(directory);
    return false;
  }

  /**
   * Resolves when the sync of a directory may return. An ordinary directory waits like an extra
   * file. That of a database waits only if the sync makes something durable: a new MANIFEST, the
   * names of extra files, or the removal of the database. RocksDB's own sync for a new CURRENT or
   * IDENTITY waits only for a new MANIFEST. `path` is relative to the data directory, and `local`
   * is absolute.
   *
   * On a standby, only a new MANIFEST waits.
   */
  async #holdDirectorySync(path: string, local: string, signal: AbortSignal): Promise<void> {
    if (!this.#databases.has(local)) return await this.#holdExtraFileSync(signal);

    const isRenaming = this.#renaming.delete(local);
    await this.#holdManifestSync(local, "", signal);

    const { fs, isReplicated } = this.#deps;
    // A directory that can't be listed counts as removed, so that the sync waits.
    const entries = await fs.list(local).catch(() => []);
    const others = entries.filter(({ name }) => parseFileName(name) === undefined);
    const hasExtraFile = others.some(
      ({ name, kind }) =>
        name !== "archive" && isReplicated(posix.join(path, name), kind === "directory"),
    );
    if (hasExtraFile) this.#withExtraFile.set(local, Symbol());

    const seen = this.#withExtraFile.get(local);
    const isRemoved = others.length === entries.length;
    // No barrier succeeds in the middle of a repair, or of the replacement of a database.
    if (isRenaming || (seen === undefined && !isRemoved)) return;
    await this.#holdExtraFileSync(signal);
    if (!hasExtraFile && this.#withExtraFile.get(local) === seen) this.#withExtraFile.delete(local);
  }

  /**
   * Waits for a barrier if a sync makes a change of the database's MANIFEST durable. `name` is the
   * synced file, or "" for the directory.
   *
   * The sync of the current MANIFEST always waits. A new MANIFEST is only remembered, because it
   * takes effect when CURRENT points to it, after which RocksDB syncs the directory. A flush can
   * sync the directory at any time, too, so every such sync waits until one of them has returned.
   * The new MANIFEST with which RocksDB opens a database causes no wait, since the master has
   * acknowledged nothing yet.
   */
  async #holdManifestSync(directory: string, name: string, signal: AbortSignal): Promise<void> {
    const isManifest = name.startsWith("MANIFEST-");
    const changed = isManifest ? name : this.#replaced.get(directory);
    if (changed === undefined) return;

    const { clock } = this.#deps;
    const current = await retry(
      { clock, signal, pauseMs: BARRIER_RETRY, onError: (error) => this.#retry.logFailure(error) },
      // `RepairDB` replaces a damaged CURRENT only after this sync.
      () =>
        this.#deps.manifestOf(directory).catch((error: unknown) => {
          if (isKind(error, "corrupt")) return undefined;
          throw error;
        }),
    );

    if (changed === current?.name) {
      // With `reuse_manifest_on_open`, the database was opened without a new MANIFEST.
      this.#opened.add(directory);
      await this.#waitUntilDurable(signal);
      if (this.#replaced.get(directory) === changed) this.#replaced.delete(directory);
    } else if (isManifest) {
      if (this.#opened.has(directory)) this.#replaced.set(directory, name);
      this.#opened.add(directory);
    }
  }

  /**
   * Waits for a barrier for the sync of an extra file. A standby skips the barrier, because its
   * extra files are not replicated and a barrier would never succeed there.
   */
  #holdExtraFileSync(signal: AbortSignal): Promise<void> {
    const { isStandby, barrier } = this.#deps;
    return this.#waitUntilDurable(signal, async () => isStandby() || (await barrier(signal)));
  }

  /**
   * Retries `barrier` until it succeeds, and records meanwhile that the master is waiting.
   */
  async #waitUntilDurable(
    signal: AbortSignal,
    barrier = (): Promise<unknown> => this.#deps.barrier(signal),
  ): Promise<void> {
    await this.#deps.whileMasterWaits(this.#retry.retryUntilSuccess(barrier, signal));
  }
}
