import { untilAborted } from "../../../base/concurrency/scope.ts";
import { withChecksum } from "../../../log/format/image.ts";
import type { Appended, Draft, LogWriter, SentPiece } from "../../../log/log-types.ts";
import type { ShippedImage } from "../source/shipped-image.ts";

/** Drafts that aren't acknowledged: one is being put, the next one is encoded in the meantime. */
const IN_FLIGHT_MAX = 2;

export interface AppendQueueDeps {
  /** Ends everything that is in flight: the epoch's own end, never one caller's. */
  readonly signal: AbortSignal;
  /**
   * Called in order, as soon as an entry is stored. The bytes of its append operations are released
   * by then; only their length counts.
   */
  readonly onStored: (draft: Draft, appended: Appended) => void;
  /** Both tails had a piece after so many milliseconds. */
  readonly onSynced?: (ms: number) => void;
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
  /** Those of `#inFlight` that aren't pieces. */
  #entries = 0;
  /** The entry of the newest piece, and when it was passed to `onStored` or has failed. */
  #pieces: { readonly entry: SentPiece["entry"]; readonly settled: Promise<void> } | undefined;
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

  get bodyBytesTarget(): number | undefined {
    return this.#writer.bodyBytesTarget;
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
    const { pieces } = this.#writer;
    const isPiece = pieces?.accepts(draft) === true;
    // Otherwise one entry in flight would send all later drafts the slow way too.
    if (isPiece && this.#entries > 0) await this.idle();
    for (const operation of draft.operations) this.#shipped.apply(operation);
    const piece = isPiece && !this.signal.aborted ? pieces.offer(draft) : undefined;
    this.#inFlight.push(
      piece === undefined
        ? this.#send({ ...draft, operations: draft.operations.map(withChecksum) })
        : this.#watch(piece),
    );
  }

  /**
   * Resolves when no failover can lose what was appended before the call: the bucket has it, or
   * both tails. Only barriers may rely on it.
   */
  async acknowledged(): Promise<void> {
    await Promise.all(this.#inFlight);
    this.check();
  }

  /**
   * Resolves when the bucket has everything appended before the call, rejects if it never will.
   * Checkpoints, the image and the links to WALs wait for this. `Eventually` hurries no piece.
   */
  async stored(when: "Soon" | "Eventually" = "Soon"): Promise<void> {
    if (when === "Soon") this.#writer.pieces?.flush();
    await Promise.all([...this.#inFlight, this.#pieces?.settled]);
    this.check();
  }

  /** Throws if an entry failed. */
  check(): void {
    if (this.#failure !== undefined) throw this.#failure.error;
  }

  /** Never rejects: the failure is kept for every later call. */
  async #send(draft: Draft): Promise<void> {
    this.#entries++;
    // Never settles before it is in the list.
    await Promise.resolve();
    try {
      const appended = await this.#writer.append(draft, this.#deps.signal);
      if (this.#failure === undefined) this.#deps.onStored(draft, appended);
    } catch (error) {
      this.#failure ??= { error };
    } finally {
      this.#entries--;
      void this.#inFlight.shift();
    }
  }

  /** Never rejects. */
  async #watch({ synced, entry }: SentPiece): Promise<void> {
    if (this.#pieces?.entry !== entry) {
      const stored = entry.then(({ draft, appended }) =>
        this.#failure === undefined ? this.#deps.onStored(draft, appended) : undefined,
      );
      // The entry continues without this queue, because its writes may be acknowledged.
      const settled = untilAborted(stored, this.signal).catch((error: unknown) => {
        this.#failure ??= { error };
      });
      this.#pieces = { entry, settled };
    }
    const ms = await Promise.race([synced, this.#pieces.settled]);
    if (typeof ms === "number") this.#deps.onSynced?.(ms);
    void this.#inFlight.shift();
  }
}
