import { posix } from "node:path";
import { FileChanges } from "../../runtime/durability/file-changes.ts";
import { SyncEvidence, TICK_MS, type SyncVerdict } from "../../runtime/durability/sync-evidence.ts";
import type { Sync } from "../../runtime/durability/sync-listener.ts";
import type { SyncedFilesDeps } from "../../runtime/durability/synced-files.ts";

export const SAMPLE_MS = 200;
/** The name that stands for the WALs of a directory. */
export const ALL_WALS = "*.log";

interface ChangedFile {
  /** Relative to the data directory. */
  readonly path: string;
  /** Samples that found the file changed. */
  readonly changes: number;
}

export interface Writes {
  /** Replicated files that changed while clients used the master. */
  readonly files: readonly ChangedFile[];
  /** What the status would find with `OnSync`. */
  readonly syncs: SyncVerdict;
  /**
   * Files with repeated lapses if each sample is a tick. A master that syncs them on a timer of a
   * second passes in the status, which assumes that it syncs before it answers.
   */
  readonly syncedLate: readonly string[];
}

export interface Traffic {
  readonly isListening: boolean;
  readonly hasClients: boolean;
}

interface Judge {
  readonly changes: FileChanges;
  readonly evidence: SyncEvidence;
}

/** Gives the master's changes and syncs to `SyncEvidence`, as a primary does. */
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

  synced(sync: Sync | undefined): void {
    for (const { evidence } of [this.#byTick, this.#bySample]) evidence.began(sync)();
  }

  /** Call it every `SAMPLE_MS`. A master that never listens counts as serving from its start. */
  async sample({ isListening, hasClients }: Traffic, nowMs: number): Promise<void> {
    if (!this.#hasServed && (isListening || hasClients)) this.#forgetStart();
    const changes = await tick(this.#bySample);
    const names = changes.map(({ path, isWal }) =>
      isWal ? posix.join(posix.dirname(path), ALL_WALS) : path,
    );
    if (hasClients || !this.#hasServed)
      for (const name of new Set(names)) this.#counts.set(name, (this.#counts.get(name) ?? 0) + 1);
    if (nowMs - this.#tickMs < TICK_MS) return;
    this.#tickMs = nowMs;
    await tick(this.#byTick);
    this.ticks++;
  }

  /** No client depends on what the master does before it listens. */
  #forgetStart(): void {
    const { hasSynced } = this.#byTick.evidence;
    this.#byTick = this.#newJudge(hasSynced);
    this.#bySample = this.#newJudge(hasSynced);
    this.#counts.clear();
    this.#tickMs = -Infinity;
    this.#hasServed = true;
  }

  #newJudge(hasSynced: boolean): Judge {
    return { changes: new FileChanges(this.#deps), evidence: new SyncEvidence(hasSynced) };
  }
}

async function tick(judge: Judge): ReturnType<FileChanges["next"]> {
  const changes = await judge.changes.next();
  judge.evidence.tick({ changes, isServing: true, isOpening: false });
  return changes;
}
