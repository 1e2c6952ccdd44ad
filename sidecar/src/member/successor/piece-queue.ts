/**
 * The primary's write path with `barrier.waitFor: Standby` (rules 25 to 28 in docs/protocol.md).
 *
 * A small write doesn't wait for the bucket. It goes to the tails of the primary and the successor
 * as a numbered "piece", and is durable once both have synced it. Consecutive pieces are collected
 * in a batch, which becomes one log entry a moment later. Other writes go directly to the log.
 */
import { assert } from "../../base/assert.ts";
import type { Clock, Timer } from "../../base/clock.ts";
import { RecentMaximum } from "../../base/recent-maximum.ts";
import { wallTimeMsOf, type Successor } from "../../log/format/entry.ts";
import type {
  Appended,
  Draft,
  LogWriter,
  PieceWriter,
  SentPiece,
  StoredDraft,
} from "../../log/log-types.ts";
import {
  decodePiece,
  encodePiece,
  mergePieces,
  PIECE_DATABASES_MAX,
  pieceCost,
  type PieceContent,
} from "../tail/piece.ts";
import type { Piece } from "../tail/tail.ts";

/**
 * A piece is late after this multiple of the longest time that the tails have needed recently. Its
 * batch then goes to the bucket, which may be faster. The limit adapts because each PUT request
 * costs money, so tails that are often slow must not cause one each time.
 */
const LATE_FACTOR = 2;
const LATE_MS_MIN = 20;
const LATE_MS_MAX = 400;
/**
 * No new piece is accepted once an earlier one has been outside the log for this long. This bounds
 * what `accept-loss` can lose.
 */
const OUTSIDE_LOG_MS_MAX = 10_000;
/** The longest wait of a batch. Its PUT request then has 2 s before new pieces are refused. */
const BATCH_WAIT_MS_MAX = OUTSIDE_LOG_MS_MAX - 2000;

export interface PieceQueueConfig {
  /** The largest body of an entry. The pieces that the log lacks must always fit into one entry. */
  readonly bodyBytesMax: number;
}

export interface PieceQueueDeps {
  readonly clock: Clock;
  /** Hands an entry to the log writer, until the end of the term. */
  readonly append: (draft: Draft) => Promise<Appended>;
  readonly writer: Pick<LogWriter, "bodyBytesTarget">;
}

/**
 * Sends a piece to both tails, and resolves when both have synced it. Otherwise it never settles.
 * `logged` is the number of the last piece that the log has.
 */
export type SendPiece = (piece: Piece, logged: number) => Promise<void>;

/** Consecutive pieces that become one entry. */
interface Batch {
  readonly contents: PieceContent[];
  /** The databases whose WAL is in these pieces. */
  readonly databases: Set<string>;
  readonly entry: PromiseWithResolvers<StoredDraft>;
  readonly sinceMs: number;
  readonly timer: Timer;
  cost: number;
  isDue: boolean;
}

/**
 * The state for one successor, from the entry that names it to the next `successor` or `release`
 * entry.
 */
interface Naming {
  readonly successor: Successor;
  send: SendPiece | undefined;
  /** The numbers of the newest piece that was sent, that both tails have, and that the log has. */
  sent: number;
  synced: number;
  logged: number;
  /** How long both tails took for a piece. */
  readonly syncMs: RecentMaximum;
  /**
   * Resolved and removed once the log says that both tails have synced a piece. Before that, no
   * piece counts as durable, because a tail that was rolled back to an earlier time would look like
   * one that never got a piece.
   */
  unwitnessed: PromiseWithResolvers<void> | undefined;
}

/**
 * Keeps the pieces and the entries of one epoch in one order. No entry overtakes a piece, and no
 * piece overtakes an entry with data. So the pieces that only a tail has can always be appended to
 * the end of the log.
 */
export class PieceQueue implements PieceWriter {
  readonly #config: PieceQueueConfig;
  readonly #deps: PieceQueueDeps;
  #naming: Naming | undefined;
  /** The batches that the log lacks, oldest first. */
  readonly #outside: Batch[] = [];
  /** The newest batch, which takes more pieces until it goes to the log writer. */
  #open: Batch | undefined;
  /**
   * The number of entries with data that aren't durable yet and aren't made of pieces. No piece is
   * sent while there are any. A failed entry counts forever.
   */
  #entriesAhead = 0;
  /** The last entry with data continues in a later entry, so no piece may come in between. */
  #isGroupOpen = false;

  constructor(config: PieceQueueConfig, deps: PieceQueueDeps) {
    this.#config = config;
    this.#deps = deps;
  }

  /**
   * Puts an entry that is not made of pieces into the order, and returns its draft with the current
   * successor added. Call it for each such entry, and append the result at once.
   *
   * It first flushes the waiting pieces. An entry with data then blocks new pieces until
   * `markDurable` is called. A `successor` or `release` entry replaces the successor with the one
   * in its draft, if any.
   */
  follow(draft: Draft): Draft {
    this.flush();
    const { kind, successor } = draft;
    if (kind === "successor" || kind === "release") {
      this.#naming = successor && newNaming(successor);
    }
    if (hasData(draft)) {
      this.#entriesAhead++;
      this.#isGroupOpen = draft.more;
    }
    return this.#withSuccessor(draft);
  }

  /**
   * Records that an entry that went through `follow` is durable, so that it no longer blocks
   * pieces.
   */
  markDurable(draft: Draft): void {
    if (!hasData(draft)) return;
    assert(this.#entriesAhead > 0, "an entry is durable that was not put into the order");
    this.#entriesAhead--;
  }

  /**
   * Enables sending pieces with `send` until the successor changes. Call it once the entry that
   * names the successor is durable. Does nothing if that entry lists no tails.
   */
  begin(send: SendPiece): void {
    if (this.#naming?.successor.tails !== undefined) this.#naming.send = send;
  }

  /** Whether pieces can be sent, which they can from `begin` until the successor changes. */
  get hasTails(): boolean {
    return this.#naming?.send !== undefined;
  }

  /**
   * Returns whether the draft qualifies to go to the tails as a piece. `offer` still refuses it
   * while an earlier entry with data is not durable.
   */
  accepts(draft: Draft): boolean {
    return this.#costOf(draft) !== undefined;
  }

  /**
   * Sends the draft to both tails as a piece, adds it to the next log entry, and releases its
   * buffers. Returns promises for the sync and for that entry. With a new successor, the first
   * promise also waits until the log records that both tails have synced a piece. Returns undefined
   * and changes nothing if the draft can't be a piece now.
   *
   * A batch is flushed at the monotonic time `dueMs` of its first piece, or earlier.
   */
  offer(draft: Draft, dueMs: number): SentPiece | undefined {
    const naming = this.#naming;
    const cost = this.#costOf(draft);
    if (naming?.send === undefined || cost === undefined || this.#entriesAhead > 0) {
      return undefined;
    }

    const { clock } = this.#deps;
    const bytes = encodePiece({ ...draft, wallTimeMs: wallTimeMsOf(clock) });
    const piece = { number: naming.sent + 1, bytes };
    // Decoding validates the piece, so that no tail gets what its owner would later refuse to read.
    const content = decodePiece(piece.bytes);
    draft.release?.();

    if ((this.#open?.cost ?? 0) + cost > this.#batchBytesMax) this.flush();
    naming.sent = piece.number;
    this.#open ??= this.#newBatch(dueMs);
    const batch = this.#open;
    batch.contents.push(content);
    batch.cost += cost;
    for (const { database } of draft.sequences) batch.databases.add(database);

    const sentMs = clock.monotonicMs();
    const late = clock.after(lateMsOf(naming, sentMs), () => this.#markDue(batch));
    const synced = naming.send(piece, naming.logged).then(() => {
      late.cancel();
      naming.synced = Math.max(naming.synced, piece.number);
      const ms = clock.monotonicMs() - sentMs;
      naming.syncMs.add(ms, sentMs + ms);
      if (naming.unwitnessed === undefined) return ms;
      this.#markDue(batch);
      return naming.unwitnessed.promise.then(() => ms);
    });
    return { synced, entry: batch.entry.promise };
  }

  /** Starts appending the open batch of pieces to the log, if there is one. Does not wait. */
  flush(): void {
    const batch = this.#open;
    const naming = this.#naming;
    if (batch === undefined || naming === undefined) return;
    this.#open = undefined;
    batch.timer.cancel();
    void this.#put(batch, naming);
  }

  /**
   * The size at which a batch is flushed early. It leaves half of the tails free for the pieces
   * that arrive during its PUT request. On a slow link it is smaller still, because that request
   * would otherwise outlast the lease.
   */
  get #batchBytesMax(): number {
    return Math.min(this.#config.bodyBytesMax / 2, this.#deps.writer.bodyBytesTarget ?? Infinity);
  }

  /**
   * Returns the draft's size as a piece, in bytes. Returns undefined if it can't be a piece, or if
   * too much is outside the log already. The draft then goes only to the bucket, and its barriers
   * wait for that.
   */
  #costOf(draft: Draft): number | undefined {
    if (this.#naming?.send === undefined || this.#isGroupOpen) return undefined;
    const cost = pieceCost(draft);
    if (cost === undefined) return undefined;

    const nowMs = this.#deps.clock.monotonicMs();
    const outside = this.#outside.reduce((sum, batch) => sum + batch.cost, cost);
    const databases = new Set([
      ...this.#outside.flatMap((batch) => [...batch.databases]),
      ...draft.sequences.map(({ database }) => database),
    ]);
    const fits =
      outside <= this.#config.bodyBytesMax &&
      databases.size <= PIECE_DATABASES_MAX &&
      nowMs - (this.#outside[0]?.sinceMs ?? nowMs) < OUTSIDE_LOG_MS_MAX;
    return fits ? cost : undefined;
  }

  /**
   * Creates an empty batch, adds it to those that the log lacks, and starts the timer for its
   * flush.
   */
  #newBatch(dueMs: number): Batch {
    const { clock } = this.#deps;
    const sinceMs = clock.monotonicMs();
    const waitMs = Math.min(Math.max(0, dueMs - sinceMs), BATCH_WAIT_MS_MAX);
    const batch: Batch = {
      contents: [],
      databases: new Set(),
      entry: Promise.withResolvers(),
      sinceMs,
      timer: clock.after(waitMs, () => this.#markDue(batch)),
      cost: 0,
      isDue: false,
    };
    this.#outside.push(batch);
    return batch;
  }

  /**
   * Marks the batch as due, and flushes it if no earlier batch is still being written. Otherwise it
   * would only wait, so it stays open for more pieces.
   */
  #markDue(batch: Batch): void {
    batch.isDue = true;
    if (batch === this.#open && batch === this.#outside[0]) this.flush();
  }

  /**
   * Appends the batch to the log as one entry, records its pieces as logged, and flushes the next
   * batch if that is due. Never rejects. A failure rejects `batch.entry` and blocks all further
   * pieces, because the log writer takes no more entries.
   */
  async #put(batch: Batch, naming: Naming): Promise<void> {
    const { sent, synced } = naming;
    try {
      const draft = this.#withSuccessor({ ...mergePieces(batch.contents), isAcknowledged: true });
      const appended = await this.#deps.append(draft);
      // A batch that has failed stays in the list.
      const isNext = batch === this.#outside[0] || this.#entriesAhead === Infinity;
      assert(isNext, "a batch of pieces reaches the log before an earlier one");
      batch.entry.resolve({ draft, appended });
    } catch (error) {
      this.#entriesAhead = Infinity;
      batch.entry.reject(error);
      return;
    }

    naming.logged = sent;
    if (synced > 0) {
      naming.unwitnessed?.resolve();
      naming.unwitnessed = undefined;
    }
    this.#outside.shift();
    if (this.#open?.isDue === true) this.#markDue(this.#open);
  }

  /**
   * Returns the draft with the current successor, if any, and the numbers of the last logged and
   * synced pieces.
   */
  #withSuccessor(draft: Draft): Draft {
    const naming = this.#naming;
    if (naming === undefined) return draft;
    const { successor, sent, synced } = naming;
    const tails = successor.tails && { ...successor.tails, logged: sent, synced };
    return { ...draft, successor: { ...successor, tails }, lastSyncedPiece: () => naming.synced };
  }
}

/** Returns the initial state for a newly named successor, to which no pieces are sent yet. */
function newNaming(successor: Successor): Naming {
  const unwitnessed = Promise.withResolvers<void>();
  const syncMs = new RecentMaximum();
  return { successor, send: undefined, sent: 0, synced: 0, logged: 0, syncMs, unwitnessed };
}

/**
 * Returns how long to wait for the tails before a piece counts as late and goes to the bucket
 * early.
 */
function lateMsOf({ syncMs }: Naming, nowMs: number): number {
  return Math.min(LATE_MS_MAX, Math.max(LATE_MS_MIN, LATE_FACTOR * (syncMs.at(nowMs) ?? 0)));
}

/** Returns whether the draft is a `wal` or `checkpoint` entry, the kinds that change files. */
function hasData({ kind }: Draft): boolean {
  return kind === "wal" || kind === "checkpoint";
}
