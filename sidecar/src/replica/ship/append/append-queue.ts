import { assert } from "../../../base/assert.ts";
import { untilAborted } from "../../../base/concurrency/scope.ts";
import { patchBytes } from "../../../log/format/chunks.ts";
import type { Operation } from "../../../log/format/entry.ts";
import { objectsIn, withChecksum } from "../../../log/format/mutable-file-set.ts";
import type { Appended, Draft, LogWriter } from "../../../log/log-types.ts";
import type { ShippedFileSet } from "../source/shipped-file-set.ts";

/**
 * The most drafts that may await their acknowledgement. One is uploaded while the next is encoded.
 */
const IN_FLIGHT_MAX = 2;

/** A summary of some `wal` drafts, which carry the master's new writes. */
export interface AppendedWrites {
  /** Whether there was any such draft. */
  readonly hasWrites: boolean;
  /** Whether one of them went straight to the bucket, and not to the tails first. */
  readonly hasBypassedTails: boolean;
  /** The bytes that the drafts carry for extra files, either as whole files or as patches. */
  readonly extraFileBytes: number;
}

const NO_WRITES: AppendedWrites = { hasWrites: false, hasBypassedTails: false, extraFileBytes: 0 };

export interface AppendQueueDeps {
  /** Cancels everything in flight. It aborts when the epoch ends, never for a single caller. */
  readonly signal: AbortSignal;
  /**
   * Called for each entry, in order, as soon as the bucket has it. The buffers of its append
   * operations have been released by then, so only their lengths may be used.
   */
  readonly onStored: (draft: Draft, appended: Appended) => void;
  /** Called with the milliseconds that it took to sync a piece to both tails. */
  readonly onSynced?: (ms: number) => void;
  /** Returns the monotonic time at which the upload of the data that is appended now must begin. */
  readonly uploadDueMs: () => number;
}

/**
 * Passes drafts (entries that have no slot yet) to the log writer in order, and lets the caller
 * prepare the next draft while earlier ones are in flight.
 *
 * With `barrier.waitFor: Standby`, a draft may be sent as a "piece". A piece is acknowledged once
 * the tails of the primary and the successor have it, and reaches the bucket later.
 *
 * An entry fails only if the epoch is fenced or over, or if an assertion fails. Nothing may follow
 * it, so every later call rejects with its error.
 */
export class AppendQueue {
  readonly #writer: LogWriter;
  readonly #shipped: ShippedFileSet;
  readonly #deps: AppendQueueDeps;
  readonly #inFlight: Promise<void>[] = [];
  /** How many drafts in `#inFlight` go straight to the bucket, and not as pieces. */
  #entries = 0;
  #writes = NO_WRITES;
  #groups = 0;
  /** The kind of the last draft, if it has announced that more of its group follows. */
  #openKind: Draft["kind"] | undefined;
  #failure: { readonly error: unknown } | undefined;

  constructor(writer: LogWriter, shipped: ShippedFileSet, deps: AppendQueueDeps) {
    this.#writer = writer;
    this.#shipped = shipped;
    this.#deps = deps;
    writer.pieces?.onLogged((draft, appended) => {
      if (this.#failure === undefined && !deps.signal.aborted) deps.onStored(draft, appended);
    });
  }

  /** Returns the signal that aborts when the epoch ends. */
  get signal(): AbortSignal {
    return this.#deps.signal;
  }

  /** Returns the size of an entry body that can be uploaded in time, if the writer estimates it. */
  get bodyBytesTarget(): number | undefined {
    return this.#writer.bodyBytesTarget;
  }

  /** Returns a summary of the `wal` drafts that were appended since the last call. */
  takeWrites(): AppendedWrites {
    const writes = this.#writes;
    this.#writes = NO_WRITES;
    return writes;
  }

  /** Returns true while a call of `group` runs. The files that it reads must be kept until then. */
  get isGroupOpen(): boolean {
    return this.#groups > 0;
  }

  /** Returns true if the last draft takes effect only together with a later one. */
  get isInsideGroup(): boolean {
    return this.#openKind !== undefined;
  }

  /**
   * Runs `work`, which appends a group of entries, and keeps `isGroupOpen` true in the meantime.
   */
  async group<T>(work: () => Promise<T>): Promise<T> {
    this.#groups++;
    try {
      return await work();
    } finally {
      this.#groups--;
    }
  }

  /**
   * Waits until the queue can accept another draft at once. A caller that measures the files only
   * then ships the newest data. Rejects if an entry has failed.
   */
  async ready(): Promise<void> {
    while (this.#inFlight.length >= IN_FLIGHT_MAX) await this.#inFlight[0];
    this.throwIfFailed();
  }

  /** Returns true while any draft awaits its acknowledgement. */
  get isBusy(): boolean {
    return this.#inFlight.length > 0;
  }

  /** Waits until no draft awaits its acknowledgement. Rejects if an entry has failed. */
  async idle(): Promise<void> {
    while (this.isBusy) await this.#inFlight[0];
    this.throwIfFailed();
  }

  /**
   * Waits for space in the queue, applies the draft's operations to the `ShippedFileSet`, and
   * passes the draft to the log writer. If possible, the draft goes to the tails of the primary and
   * the successor first, and to the bucket later. Does not wait for its acknowledgement.
   */
  async append(draft: Draft): Promise<void> {
    await this.ready();

    const { pieces } = this.#writer;
    const isPiece = isPlainWal(draft) && !this.isInsideGroup && pieces?.accepts(draft) === true;
    // Without this wait, one ordinary entry in flight would make all later drafts wait for the
    // bucket too.
    if (isPiece && this.#entries > 0) await this.idle();
    if (isPiece && !pieces.hasRoom(draft)) await pieces.untilRoom(draft, this.signal);

    this.#admit(draft, isPiece);
    const piece =
      isPiece && !this.signal.aborted ? pieces.offer(draft, this.#deps.uploadDueMs()) : undefined;
    if (draft.kind === "wal") this.#recordWrites(draft, piece !== undefined);
    this.#inFlight.push(
      piece === undefined
        ? this.#send({ ...draft, operations: draft.operations.map(withChecksum) })
        : this.#awaitPiece(piece),
    );
  }

  /**
   * Waits until no failover can lose what was appended before the call, because either the bucket
   * or both tails have it. Rejects if an entry has failed. Only barriers may rely on this.
   * Everything else needs `stored`.
   */
  async acknowledged(): Promise<void> {
    await Promise.all(this.#inFlight);
    this.throwIfFailed();
  }

  /**
   * Waits until the bucket has everything that was appended before the call, and rejects if it
   * never will. Checkpoints, the file set and the release of retained WALs wait for this.
   *
   * `Soon` tells the writer to upload at once what only the tails have. `Eventually` just waits.
   */
  async stored(when: "Soon" | "Eventually" = "Soon"): Promise<void> {
    if (when === "Soon") this.#writer.pieces?.flush();
    await Promise.all([...this.#inFlight, this.#untilPiecesLogged()]);
    this.throwIfFailed();
  }

  /** Throws the error of the first entry that has failed, if there is one. */
  throwIfFailed(): void {
    if (this.#failure !== undefined) throw this.#failure.error;
    this.#writer.pieces?.throwIfFailed();
  }

  /**
   * Asserts that the draft may follow the earlier ones, and applies it to the `ShippedFileSet`. A
   * failure may leave it partly applied, so nothing can be appended afterwards.
   */
  #admit({ kind, more, operations }: Draft, isPiece: boolean): void {
    try {
      assert(!isPiece || this.#entries === 0, "a piece overtakes an entry with data");
      assert(!isPiece || !this.isInsideGroup, "a piece is part of a group");
      assert((this.#openKind ?? kind) === kind, "a group has entries of two kinds");
      for (const operation of operations) this.#shipped.apply(operation);
    } catch (error) {
      this.#failure ??= { error };
      throw error;
    }
    this.#openKind = more ? kind : undefined;
  }

  #recordWrites({ operations }: Draft, isPiece: boolean): void {
    const { hasBypassedTails, extraFileBytes } = this.#writes;
    this.#writes = {
      hasWrites: true,
      hasBypassedTails: hasBypassedTails || !isPiece,
      extraFileBytes: operations.reduce((sum, each) => sum + extraBytesOf(each), extraFileBytes),
    };
  }

  /**
   * Appends the draft to the log in the bucket, calls `onStored`, and frees a place in the queue.
   * Never rejects, but records a failure, which every later call throws.
   */
  async #send(draft: Draft): Promise<void> {
    this.#entries++;
    // Yield, so that the caller adds this promise to `#inFlight` before it can settle.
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

  /**
   * Waits until a piece is durable, and then frees a place in the queue. Never rejects, but records
   * a failure, which every later call throws.
   */
  async #awaitPiece(durable: Promise<number | undefined>): Promise<void> {
    try {
      const ms = await untilAborted(durable, this.signal);
      if (ms !== undefined) this.#deps.onSynced?.(ms);
    } catch (error) {
      this.#failure ??= { error };
    }
    void this.#inFlight.shift();
  }

  /** Waits until the log has all pieces so far. Never rejects, but records a failure. */
  async #untilPiecesLogged(): Promise<void> {
    const { pieces } = this.#writer;
    try {
      // An abort ends only this wait. The upload continues, because clients may already have an
      // acknowledgement for these writes.
      if (pieces !== undefined) await untilAborted(pieces.untilLogged(), this.signal);
    } catch (error) {
      this.#failure ??= { error };
    }
  }
}

/** Returns whether the draft only changes the content of files, and takes effect by itself. */
function isPlainWal({ kind, more, operations }: Draft): boolean {
  const changesContent = (operation: Operation): boolean =>
    ["append", "write", "patch"].includes(operation.type) && objectsIn(operation).length === 0;
  return kind === "wal" && !more && operations.length > 0 && operations.every(changesContent);
}

function extraBytesOf(operation: Operation): number {
  if (operation.type === "write") return operation.bytes.length;
  if (operation.type !== "patch") return 0;
  return operation.changes.reduce((sum, change) => sum + patchBytes(change), 0);
}
