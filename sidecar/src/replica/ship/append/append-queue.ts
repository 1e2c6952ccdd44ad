import { withChecksum } from "../../../formats/image.ts";
import type { Appended, Draft, LogWriter } from "../../../log/log-types.ts";
import type { ShippedImage } from "../source/shipped-image.ts";

/** Entries with the log writer: one is being put, the next one is encoded in the meantime. */
const IN_FLIGHT_MAX = 2;

export interface AppendQueueDeps {
  /** Ends everything that is in flight: the epoch's own end, never one caller's. */
  readonly signal: AbortSignal;
  /**
   * Called in order, as soon as an entry is stored. The bytes of its append operations are released
   * by then; only their length counts.
   */
  readonly onStored: (draft: Draft, appended: Appended) => void;
}

/**
 * Hands entries to the log writer in order, some ahead. Nothing can follow an entry that failed
 * (the epoch is fenced or over): every later call rejects with that error.
 */
export class AppendQueue {
  readonly #writer: LogWriter;
  readonly #shipped: ShippedImage;
  readonly #deps: AppendQueueDeps;
  readonly #inFlight: Promise<void>[] = [];
  #groups = 0;
  #failure: { readonly error: unknown } | undefined;

  constructor(writer: LogWriter, shipped: ShippedImage, deps: AppendQueueDeps) {
    this.#writer = writer;
    this.#shipped = shipped;
    this.#deps = deps;
  }

  get signal(): AbortSignal {
    return this.#deps.signal;
  }

  /** While a group is being appended the files that it is made of must stay. */
  get isGroupOpen(): boolean {
    return this.#groups > 0;
  }

  async group<T>(work: () => Promise<T>): Promise<T> {
    this.#groups++;
    try {
      return await work();
    } finally {
      this.#groups--;
    }
  }

  /** Resolves when the next entry does not have to wait: a cut taken then is the newest. */
  async ready(): Promise<void> {
    while (this.#inFlight.length >= IN_FLIGHT_MAX) await this.#inFlight[0];
    this.check();
  }

  get isBusy(): boolean {
    return this.#inFlight.length > 0;
  }

  /** Resolves when nothing is in flight. */
  async idle(): Promise<void> {
    while (this.isBusy) await this.#inFlight[0];
    this.check();
  }

  /** Resolves when the entry is with the writer, not when it is acknowledged. */
  async append(draft: Draft): Promise<void> {
    await this.ready();
    for (const operation of draft.operations) this.#shipped.apply(operation);
    this.#inFlight.push(this.#send({ ...draft, operations: draft.operations.map(withChecksum) }));
  }

  /**
   * Resolves when no failover can lose what was appended before the call. Only barriers may rely on
   * it. For now that needs the bucket.
   */
  acknowledged(): Promise<void> {
    return this.stored();
  }

  /**
   * Resolves when the bucket has everything appended before the call, rejects if it never will.
   * Checkpoints, the image and the links to WALs wait for this.
   */
  async stored(): Promise<void> {
    await Promise.all(this.#inFlight);
    this.check();
  }

  /** Throws if an entry failed. */
  check(): void {
    if (this.#failure !== undefined) throw this.#failure.error;
  }

  /** Never rejects: the failure is kept for every later call. */
  async #send(draft: Draft): Promise<void> {
    // Never settles before it is in the list.
    await Promise.resolve();
    try {
      const appended = await this.#writer.append(draft, this.#deps.signal);
      if (this.#failure === undefined) this.#deps.onStored(draft, appended);
    } catch (error) {
      this.#failure ??= { error };
    } finally {
      void this.#inFlight.shift();
    }
  }
}
