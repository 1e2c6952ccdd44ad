import type { Operation, StoredPart } from "../../../log/format/entry.ts";
import type { LogWriter } from "../../../log/log-types.ts";

/** An entry stays far below its limits. */
const OPERATIONS_MAX = 1000;

/**
 * Writes the `upload` entries of one epoch, one at a time. Standbys download what they name, and a
 * restarted primary doesn't upload it again. Few bytes are not worth an entry.
 */
export class UploadEntries {
  readonly #writer: Pick<LogWriter, "append">;
  readonly #backlogBytesMax: number;
  readonly #signal: AbortSignal;
  /** By key. */
  readonly #unnamed = new Map<string, StoredPart>();
  readonly #discarded: string[] = [];
  #writing: Promise<void> | undefined;
  #hasFailed = false;
  /** The last entry that has named an upload; -1: none. */
  #slot = -1;

  /** `signal` aborts when the epoch ends. */
  constructor(writer: Pick<LogWriter, "append">, backlogBytesMax: number, signal: AbortSignal) {
    this.#writer = writer;
    this.#backlogBytesMax = backlogBytesMax;
    this.#signal = signal;
  }

  uploaded(object: StoredPart): void {
    this.#unnamed.set(object.key, object);
    this.#write();
  }

  /** A file uses the object. */
  used(key: string): void {
    this.#unnamed.delete(key);
  }

  /** No file will use these objects. */
  discard(keys: readonly string[]): void {
    for (const key of keys) if (!this.#unnamed.delete(key)) this.#discarded.push(key);
    this.#write();
  }

  /** Resolves with the slot that names the uploads so far, -1 if none does. Never rejects. */
  async written(): Promise<number> {
    // The entry in flight, and then the one with what came in the meantime.
    await this.#writing;
    await this.#writing;
    return this.#slot;
  }

  #write(): void {
    if (this.#writing !== undefined || this.#hasFailed) return;
    const unnamed = [...this.#unnamed.values()];
    const bytes = unnamed.reduce((sum, { size }) => sum + size, 0);
    const named = bytes > this.#backlogBytesMax ? unnamed.slice(0, OPERATIONS_MAX) : [];
    for (const { key } of named) this.#unnamed.delete(key);
    const operations: Operation[] = [
      ...this.#discarded
        .splice(0, OPERATIONS_MAX)
        .map((key) => ({ type: "discard" as const, key })),
      ...named.map((object) => ({ type: "upload" as const, ...object })),
    ];
    if (operations.length > 0) this.#writing = this.#append(operations, named.length > 0);
  }

  async #append(operations: readonly Operation[], namesUploads: boolean): Promise<void> {
    const draft = { kind: "upload", operations, sequences: [], more: false } as const;
    // The writer rejects only when the epoch is over, which the rounds report.
    const appended = await this.#writer.append(draft, this.#signal).catch(() => undefined);
    this.#hasFailed = appended === undefined;
    if (appended !== undefined && namesUploads) this.#slot = appended.position.slot;
    this.#writing = undefined;
    this.#write();
  }
}
