import type { Clock, Timer } from "../../../base/clock.ts";
import type { Operation, StoredPart } from "../../../log/format/entry.ts";
import type { LogWriter } from "../../../log/log-types.ts";

/** The most uploads, and the most discards, in one entry. This keeps it far below its limits. */
const OPERATIONS_MAX = 1000;
/**
 * The pause after an entry, as a multiple of the time that it took. The log takes one entry at a
 * time, so on a slow store these entries would otherwise delay every write.
 */
const PAUSE_FACTOR = 3;

interface UploadEntriesDeps {
  readonly writer: Pick<LogWriter, "append">;
  readonly clock: Clock;
  /** Aborts when the epoch ends. */
  readonly signal: AbortSignal;
}

/**
 * Writes the `upload` entries of one epoch, one at a time. They announce tables that are uploaded
 * but in no checkpoint yet. Standbys download those early, and a restarted primary doesn't upload
 * them again. Up to `backlogBytesMax` of uploads are not worth an entry.
 */
export class UploadEntries {
  readonly #writer: Pick<LogWriter, "append">;
  readonly #clock: Clock;
  readonly #backlogBytesMax: number;
  readonly #signal: AbortSignal;
  /** The uploads that no entry has announced yet, by key. */
  readonly #unannounced = new Map<string, StoredPart>();
  readonly #discarded: string[] = [];
  #writing: Promise<void> | undefined;
  /** Set during the pause after an entry. */
  #pause: Timer | undefined;
  #hasFailed = false;
  /** The slot of the last entry that has announced an upload, or -1. */
  #slot = -1;

  constructor({ writer, clock, signal }: UploadEntriesDeps, backlogBytesMax: number) {
    this.#clock = clock;
    this.#writer = writer;
    this.#backlogBytesMax = backlogBytesMax;
    this.#signal = signal;
  }

  /**
   * Queues an uploaded object to be announced in the log, and starts an entry if enough bytes are
   * queued.
   */
  recordUploaded(object: StoredPart): void {
    this.#unannounced.set(object.key, object);
    this.#write();
  }

  /**
   * Removes an object from the queue of announcements, because a file in the log now refers to it.
   */
  recordUsed(key: string): void {
    this.#unannounced.delete(key);
  }

  /**
   * Withdraws uploaded objects that no file will use. For those that were announced already, it
   * appends `discard` operations to the log in the background.
   */
  discard(keys: readonly string[]): void {
    for (const key of keys) {
      const wasQueued = this.#unannounced.delete(key);
      if (!wasQueued) this.#discarded.push(key);
    }
    this.#write();
  }

  /**
   * Waits for the `upload` entries that are due so far. Resolves with the slot of the last one that
   * has announced an upload, or -1 if none has. Never rejects.
   */
  async waitUntilWritten(): Promise<number> {
    // Wait for the entry in flight, and then for the one with what was queued in the meantime.
    await this.#writing;
    this.#endPause();
    await this.#writing;
    return this.#slot;
  }

  /** Ends the pause after an entry, and starts the next entry if one is due. */
  #endPause(): void {
    this.#pause?.cancel();
    this.#pause = undefined;
    this.#write();
  }

  /**
   * Starts to append an entry with the queued discards, and with the queued uploads if they exceed
   * `backlogBytesMax`. Does nothing while an entry is in flight, in the pause after it, or after
   * one has failed.
   */
  #write(): void {
    if (this.#writing !== undefined || this.#pause !== undefined || this.#hasFailed) return;

    const unnamed = [...this.#unannounced.values()];
    const bytes = unnamed.reduce((sum, { size }) => sum + size, 0);
    const named = bytes > this.#backlogBytesMax ? unnamed.slice(0, OPERATIONS_MAX) : [];
    for (const { key } of named) this.#unannounced.delete(key);

    const operations: Operation[] = [
      ...this.#discarded
        .splice(0, OPERATIONS_MAX)
        .map((key) => ({ type: "discard" as const, key })),
      ...named.map((object) => ({ type: "upload" as const, ...object })),
    ];
    if (operations.length > 0) this.#writing = this.#append(operations, named.length > 0);
  }

  /**
   * Appends one `upload` entry, remembers its slot if it announces uploads, and starts the pause
   * before the next one. It never rejects, but after a failure no more entries are written.
   */
  async #append(operations: readonly Operation[], namesUploads: boolean): Promise<void> {
    const draft = { kind: "upload", operations, sequences: [], more: false } as const;
    const startMs = this.#clock.monotonicMs();
    // The writer rejects only when the epoch is over, which the rounds report.
    const appended = await this.#writer.append(draft, this.#signal).catch(() => undefined);
    this.#hasFailed = appended === undefined;
    if (appended !== undefined && namesUploads) this.#slot = appended.position.slot;
    this.#writing = undefined;
    if (this.#hasFailed) return;
    const pauseMs = PAUSE_FACTOR * (this.#clock.monotonicMs() - startMs);
    this.#pause = this.#clock.after(pauseMs, () => this.#endPause());
  }
}
