import { basename, dirname, join } from "node:path";
import { parseFileName } from "../../rocksdb/file-names.ts";
import { databasesIn, isDatabaseFile, type Survey } from "./survey.ts";

export interface FileChanges {
  /** Relative to the data directory. `*.log` stands for the WALs of a directory. */
  readonly path: string;
  /** Samples that found the file changed. */
  readonly changes: number;
  /** Those after which no sync came until the next sample. */
  readonly unsynced: number;
}

/** A master that has listened for this many samples has finished its start. */
const STARTED_SAMPLES = 5;

export interface Traffic {
  readonly isListening: boolean;
  readonly hasClients: boolean;
}

/** Counts how often each file changes, and how often a sync follows at once. */
export class FileActivity {
  #previous: Survey;
  readonly #counts = new Map<string, { changes: number; unsynced: number }>();
  /** Versions of files at their syncs, by name, since the last sample and in the interval before. */
  #synced = new Set<string>();
  #syncedVersions = new Set<string>();
  #earlierVersions = new Set<string>();
  /** Names that had changed at the last sample and were not synced yet. */
  #pending: string[] = [];
  #listeningSamples = 0;
  #hadClients = false;

  constructor(first: Survey) {
    this.#previous = first;
  }

  get files(): FileChanges[] {
    return [...this.#counts].map(([path, counts]) => ({ path, ...counts }));
  }

  /** `version`: that of the survey. With it a file counts as synced after a rename, too. */
  synced(path: string, version: string | undefined): void {
    this.#synced.add(nameOf(path));
    if (version !== undefined) this.#syncedVersions.add(version);
  }

  /** What a master writes before its first client is no answer to one, and is forgotten. */
  sample(entries: Survey, { isListening, hasClients }: Traffic): void {
    const isFirst = hasClients && !this.#hadClients;
    if (isFirst) this.#reset();
    this.#compare(entries);
    // This sample may have both the first request and the end of the master's start.
    if (isFirst && this.#listeningSamples < STARTED_SAMPLES) this.#reset();
    this.#hadClients = hasClients;
    if (isListening) this.#listeningSamples++;
  }

  #reset(): void {
    this.#counts.clear();
    this.#pending = [];
  }

  #compare(entries: Survey): void {
    for (const name of this.#pending) this.#count(name, this.#synced.has(name));
    const databases = databasesIn(entries);
    const changed = new Map<string, boolean>();
    for (const [path, { kind, bytes, version }] of entries) {
      if (kind !== "file" || bytes === 0 || this.#previous.get(path)?.version === version) continue;
      const name = nameOf(path);
      // RocksDB syncs its other files itself.
      if (name === path && isDatabaseFile(path, databases)) continue;
      const isSynced = this.#syncedVersions.has(version) || this.#earlierVersions.has(version);
      changed.set(name, isSynced && changed.get(name) !== false);
    }
    for (const [name, isSynced] of changed) if (isSynced) this.#count(name, true);
    this.#pending = [...changed].flatMap(([name, isSynced]) => (isSynced ? [] : [name]));
    this.#previous = entries;
    this.#earlierVersions = this.#syncedVersions;
    this.#syncedVersions = new Set();
    this.#synced = new Set();
  }

  #count(name: string, isSynced: boolean): void {
    const { changes, unsynced } = this.#counts.get(name) ?? { changes: 0, unsynced: 0 };
    this.#counts.set(name, { changes: changes + 1, unsynced: unsynced + (isSynced ? 0 : 1) });
  }
}

function nameOf(path: string): string {
  return parseFileName(basename(path))?.type === "wal" ? join(dirname(path), "*.log") : path;
}
