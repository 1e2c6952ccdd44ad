import { posix } from "node:path";
import { FileChanges } from "../../runtime/durability/file-changes.ts";
import { SyncEvidence, TICK_MS, type SyncVerdict } from "../../runtime/durability/sync-evidence.ts";
import type { Sync } from "../../runtime/durability/sync-listener.ts";
import type { SyncedFilesDeps } from "../../runtime/durability/synced-files.ts";

/** How often `metamaster init` looks at the master's files and sockets. */
export const SAMPLE_MS = 200;
/** The name that stands for the WALs of a directory. */
export const ALL_WALS = "*.log";

interface ChangedFile {
  /** Relative to the data directory. */
  readonly path: string;
  /** The number of samples that found the file changed. */
  readonly changes: number;
}

/** Which files the master wrote during `metamaster init`, and whether it synced them. */
export interface Writes {
  /** Replicated files that changed while clients used the master. */
  readonly files: readonly ChangedFile[];
  /** What the status would find with `OnSync`. */
  readonly syncs: SyncVerdict;
  /**
   * Files that repeatedly had no sync within a sample of their change. This reveals a master that
   * syncs on a one-second timer, which the status would call protected.
   */
  readonly syncedLate: readonly string[];
}

/** Whether the master has listened on a TCP port so far, and whether a client has connected. */
export interface Traffic {
  readonly isListening: boolean;
  readonly hasClients: boolean;
}

interface Judge {
  readonly changes: FileChanges;
  readonly evidence: SyncEvidence;
}

/**
 * Observes for `metamaster init` which files the master writes, and whether it syncs them. It
 * judges the syncs twice: once per second, as a primary does, and at every sample, to find late
 * syncs.
 */
export class FileActivity {
  /** How often the evidence for `syncs` was judged. */
  ticks = 0;
  readonly #deps: SyncedFilesDeps;
  readonly #counts = new Map<string, number>();
  #byTick: Judge;
  #bySample: Judge;
  #tickMs = -Infinity;
  #hasServed = false;

  constructor(deps: SyncedFilesDeps) {
    this.#deps = deps;
    this.#byTick = this.#newJudge(false);
    this.#bySample = this.#newJudge(false);
  }

  /** Returns the files that have changed so far, and the verdict on their syncs. */
  get writes(): Writes {
    const { hasSynced, verdict } = this.#byTick.evidence;
    const late = this.#bySample.evidence.verdict;
    return {
      files: [...this.#counts].map(([path, changes]) => ({ path, changes })),
      // RocksDB syncs whenever it opens a database, so `init` need not wait as long as the status.
      syncs: hasSynced ? verdict : { reason: "LibraryNotLoaded", files: [] },
      syncedLate: late.reason === "NeverSyncs" ? late.files : [],
    };
  }

  /** Records a sync of the master. Undefined means a sync of all files. */
  recordSync(sync: Sync | undefined): void {
    for (const { evidence } of [this.#byTick, this.#bySample]) evidence.recordSync(sync)();
  }

  /**
   * Scans for changed files, and updates `writes`. Call it every `SAMPLE_MS`. Changes from before
   * the master listens are discarded, unless it never listens. Once it listens, `writes.files`
   * counts changes only if a client has connected.
   */
  async sample({ isListening, hasClients }: Traffic, nowMs: number): Promise<void> {
    if (!this.#hasServed && (isListening || hasClients)) this.#forgetStart();

    const changes = await tick(this.#bySample);
    const names = changes.map(({ path, isWal }) =>
      isWal ? posix.join(posix.dirname(path), ALL_WALS) : path,
    );
    if (hasClients || !this.#hasServed) {
      for (const name of new Set(names)) this.#counts.set(name, (this.#counts.get(name) ?? 0) + 1);
    }

    if (nowMs - this.#tickMs < TICK_MS) return;
    this.#tickMs = nowMs;
    await tick(this.#byTick);
    this.ticks++;
  }

  /** Discards the changes from before the master listened, because no client depends on them. */
  #forgetStart(): void {
    const { hasSynced } = this.#byTick.evidence;
    this.#byTick = this.#newJudge(hasSynced);
    this.#bySample = this.#newJudge(hasSynced);
    this.#counts.clear();
    this.#tickMs = -Infinity;
    this.#hasServed = true;
  }

  /** Creates a scanner for changed files, and empty evidence about their syncs. */
  #newJudge(hasSynced: boolean): Judge {
    return { changes: new FileChanges(this.#deps), evidence: new SyncEvidence(hasSynced) };
  }
}

/**
 * Scans for changed files and returns them. Also passes them to `judge.evidence`, which checks
 * whether the master syncs them.
 */
async function tick(judge: Judge): ReturnType<FileChanges["scan"]> {
  const changes = await judge.changes.scan();
  judge.evidence.tick({ changes, isServing: true, isOpening: false });
  return changes;
}
