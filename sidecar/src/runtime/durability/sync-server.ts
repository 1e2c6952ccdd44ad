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
import type { AdoptionPhase } from "../../member/term/adoption.ts";
import { BARRIER_RETRY } from "../../member/term/barrier.ts";
import { BarrierRetry } from "./barrier-retry.ts";
import type { LibraryServer } from "./library-server.ts";
import { FileChanges } from "./file-changes.ts";
import type { Verdict } from "./protection.ts";
import { SyncEvidence, TICK_MS, tickMsFor } from "./sync-evidence.ts";
import { syncListener, type Sync } from "./sync-listener.ts";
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
  readonly whileMasterWaits: (wait: Promise<void>) => Promise<void>;
  /** A replicated file is synced, perhaps through a mapping. Called before the barrier. */
  readonly onFileSynced: (inode: bigint | "All", isMapping: boolean) => void;
  /** The directories of the databases, absolute. */
  readonly directories: () => readonly string[];
  /** The MANIFEST that the database in a directory uses; undefined: there is none. */
  readonly manifestOf: (directory: string) => Promise<ManifestFile | undefined>;
  /** Undefined unless databases from before the cluster are being uploaded for the first time. */
  readonly adoption: () => AdoptionPhase | undefined;
  /** Takes the place of the barrier during that upload: `Member.checkDatabases`. */
  readonly checkDatabases: (signal: AbortSignal) => Promise<void>;
  /** The master's health check has succeeded. */
  readonly isServing: () => boolean;
  /** The member is a standby, so no master that was started by a primary runs any more. */
  readonly isStandby: () => boolean;
}

/**
 * Answers the syncs of the master: that of a WAL, a MANIFEST or an extra file returns once
 * everything that the master had written is durable.
 */
export class SyncServer {
  readonly #server: LibraryServer;
  readonly #deps: SyncServerDeps;
  #evidence = new SyncEvidence();
  /** Undefined until the master serves. */
  #changes: FileChanges | undefined;
  readonly #retry: BarrierRetry;
  /** Directories in which the master has synced a file that only databases have. */
  readonly #databases = new Set<string>();
  /** Those of them that had an extra file at or since their last sync. Each look sets a new value. */
  readonly #withExtraFile = new Map<string, symbol>();
  /** Those of them whose next sync is RocksDB's own, for a new CURRENT or IDENTITY. */
  readonly #renaming = new Set<string>();
  /** Directories whose database this run of the master has opened. */
  readonly #opened = new Set<string>();
  /** By directory: the new MANIFEST of an open database, until CURRENT names it and is durable. */
  readonly #replaced = new Map<string, string>();
  /** The result of `#manifests` before the master started. */
  #manifestsAtStart: Promise<readonly (ManifestFile | undefined)[]> | undefined;

  constructor(socket: string, deps: SyncServerDeps) {
    this.#deps = deps;
    this.#retry = new BarrierRetry(deps, {
      waits: "The master's syncs wait",
      continues: "The master's syncs return again",
    });
    this.#server = syncListener(socket, {
      ...deps,
      onSync: (sync, signal) => {
        const returned = this.#evidence.began(sync);
        return this.#synced(sync, signal).finally(returned);
      },
    });
  }

  /** `OnSync` if the master's syncs wait for the bucket, otherwise the reason why they don't. */
  get verdict(): Verdict {
    if (this.#deps.adoption() !== undefined) return { reason: "Adopting" };
    return this.#evidence.verdict;
  }

  /**
   * `isShipped`: everything that the last run wrote is durable. Otherwise the master can't open its
   * databases before that: it would serve writes that can still be lost.
   */
  masterStarting(isShipped: boolean): void {
    if (isShipped) this.#opened.clear();
    this.#replaced.clear();
    this.#renaming.clear();
    this.#evidence = new SyncEvidence();
    this.#changes = undefined;
    this.#manifestsAtStart = this.#manifests();
  }

  /**
   * Throws `SyncSocketInvalid`. Call it before the master starts, and then `run`. `url`: the
   * master's METAMASTER_URL.
   */
  async listen(url?: string): Promise<void> {
    await this.#server.listen();
    if (url !== undefined) await this.#server.listenAbstract(url);
  }

  /** Serves until `signal` aborts, and checks once per second which changes were synced. */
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

  async #tick(): Promise<void> {
    const { isServing } = this.#deps;
    const evidence = this.#evidence;
    if (evidence.takeIsStalled()) return;
    const hasServed = this.#changes !== undefined;
    this.#changes = isServing() ? (this.#changes ?? new FileChanges(this.#deps)) : undefined;
    const changes = (await this.#changes?.next()) ?? [];
    const isOpening = isServing() && (await this.#isOpening());
    evidence.tick({ changes, isServing: hasServed && isServing(), isOpening });
  }

  async #isOpening(): Promise<boolean> {
    if (this.#evidence.hasSynced) return false;
    return isDeepStrictEqual(await this.#manifestsAtStart, await this.#manifests());
  }

  /** The current MANIFEST of each directory. The shipper reports if one can't be read. */
  #manifests(): Promise<readonly (ManifestFile | undefined)[]> {
    const { directories, manifestOf } = this.#deps;
    return Promise.all(directories().map((each) => manifestOf(each).catch(() => undefined)));
  }

  /** Resolves when the sync of this file may return. Rejects only with `signal`. */
  async #synced(sync: Sync | undefined, signal: AbortSignal): Promise<void> {
    if (sync === undefined) {
      this.#deps.onFileSynced("All", false);
      return await this.#syncedExtra(signal);
    }
    switch (sync.place) {
      case "Replicated":
        this.#deps.onFileSynced(sync.inode, sync.kind === "Mapping");
        return await this.#syncedReplicated(sync.path, sync.kind === "Directory", signal);
      case "Displaced":
        return await this.#durable(signal);
      case "Outside":
        if (!sync.isCertain) await this.#syncedExtra(signal);
        return;
      case "Excluded":
      case "Removed":
        return;
    }
  }

  async #syncedReplicated(path: string, isDirectory: boolean, signal: AbortSignal): Promise<void> {
    const local = posix.join(this.#deps.dataDirectory, path);
    if (isDirectory) return await this.#syncedDirectory(path, local, signal);
    const [directory, name] = [posix.dirname(local), posix.basename(local)];
    const type = parseFileName(name)?.type;
    if (type === undefined || (type !== "wal" && !(await this.#isOfDatabase(directory, name)))) {
      if (this.#databases.has(directory)) this.#withExtraFile.set(directory, Symbol());
      return await this.#syncedExtra(signal);
    }
    if (type !== "wal") this.#databases.add(directory);
    if (type === "temporary" && !name.startsWith("OPTIONS-")) this.#renaming.add(directory);
    else this.#renaming.delete(directory);
    if (type === "wal") await this.#durable(signal);
    // On btrfs RocksDB syncs CURRENT and OPTIONS in place of the directory.
    else if (type === "manifest" || type === "current" || type === "options")
      await this.#syncedManifest(directory, name, signal);
  }

  /** RocksDB creates LOCK before it writes. A checkpoint has none, so its files are extra files. */
  async #isOfDatabase(directory: string, name: string): Promise<boolean> {
    const has = async (file: string): Promise<boolean> =>
      (await this.#deps.fs.stat(`${directory}/${file}`)) !== undefined;
    if (await has("LOCK"))
      return !isTableOrBlob(name) || this.#databases.has(directory) || (await has("CURRENT"));
    this.#databases.delete(directory);
    return false;
  }

  /** A database's directory may also have extra files, whose names this sync makes durable. */
  async #syncedDirectory(path: string, local: string, signal: AbortSignal): Promise<void> {
    if (!this.#databases.has(local)) return await this.#syncedExtra(signal);
    const isRenaming = this.#renaming.delete(local);
    await this.#syncedManifest(local, "", signal);
    const { fs, isReplicated } = this.#deps;
    // In doubt the sync waits.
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
    await this.#syncedExtra(signal);
    if (!hasExtraFile && this.#withExtraFile.get(local) === seen) this.#withExtraFile.delete(local);
  }

  /**
   * The sync of a MANIFEST, or of the directory (no name), waits if it makes a change of the
   * database durable. A new MANIFEST takes effect with CURRENT, and RocksDB syncs the directory
   * after that. When it opens a database the master has acknowledged nothing yet, so that doesn't
   * wait.
   *
   * A flush syncs the directory, too, at any time. So each sync after the change of CURRENT waits,
   * until one of them has returned.
   */
  async #syncedManifest(directory: string, name: string, signal: AbortSignal): Promise<void> {
    const isManifest = name.startsWith("MANIFEST-");
    const changed = isManifest ? name : this.#replaced.get(directory);
    if (changed === undefined) return;
    const { clock } = this.#deps;
    const current = await retry(
      { clock, signal, pauseMs: BARRIER_RETRY, onError: (error) => this.#retry.failed(error) },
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
      await this.#durable(signal);
      if (this.#replaced.get(directory) === changed) this.#replaced.delete(directory);
    } else if (isManifest) {
      if (this.#opened.has(directory)) this.#replaced.set(directory, name);
      this.#opened.add(directory);
    }
  }

  /** A standby's extra files are not replicated, and a barrier would never succeed. */
  #syncedExtra(signal: AbortSignal): Promise<void> {
    const { isStandby, barrier } = this.#deps;
    return this.#durable(signal, async () => isStandby() || (await barrier(signal)));
  }

  async #durable(
    signal: AbortSignal,
    barrier = (): Promise<unknown> => this.#deps.barrier(signal),
  ): Promise<void> {
    const { adoption, checkDatabases, whileMasterWaits } = this.#deps;
    const attempt = adoption() === "Uploading" ? () => checkDatabases(signal) : barrier;
    await whileMasterWaits(this.#retry.until(attempt, signal));
  }
}
