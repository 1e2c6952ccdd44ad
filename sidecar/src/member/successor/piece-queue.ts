import type { Clock, Timer } from "../../base/clock.ts";
import { RecentMaximum } from "../../base/recent-maximum.ts";
import type { Successor } from "../../log/format/entry.ts";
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
} from "./piece.ts";
import type { Piece } from "./tail.ts";

/**
 * A piece is late, and the bucket may be faster, after twice the longest time that the tails have
 * needed recently. Each put costs money, so tails that are often slow must not cause one each
 * time.
 */
const LATE_FACTOR = 2;
const LATE_MS_MIN = 20;
const LATE_MS_MAX = 400;
/** Bounds what `accept-loss` can lose. */
const OUTSIDE_LOG_MS_MAX = 10_000;

export interface PieceQueueConfig {
  /** The pieces that the log lacks always fit into one entry. */
  readonly bodyBytesMax: number;
  /** `wal.maxDelay`. */
  readonly maxDelayMs: number;
}

export interface PieceQueueDeps {
  readonly clock: Clock;
  /** Hands an entry to the log writer, until the end of the term. */
  readonly append: (draft: Draft) => Promise<Appended>;
  readonly writer: Pick<LogWriter, "bodyBytesTarget">;
}

/** Resolves when both tails have synced the piece. Otherwise it never settles. */
export type SendPiece = (piece: Piece, logged: number) => Promise<void>;

/** Consecutive pieces that become one entry. */
interface Batch {
  readonly contents: PieceContent[];
  readonly entry: PromiseWithResolvers<StoredDraft>;
  readonly sinceMs: number;
  readonly timer: Timer;
  cost: number;
  isDue: boolean;
}

/** From the entry that names a successor to the next `successor` or `release` entry. */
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
   * Set until the log says that both tails have synced a piece. Before that, a tail that was rolled
   * back to any earlier time would look like one without pieces, so no piece counts.
   */
  unwitnessed: PromiseWithResolvers<void> | undefined;
}

/**
 * Keeps the pieces and the entries of one epoch in one order. No entry overtakes a piece, and no
 * piece overtakes an entry with data. So the rest of a tail always continues the log.
 */
export class PieceQueue implements PieceWriter {
  readonly #config: PieceQueueConfig;
  readonly #deps: PieceQueueDeps;
  #naming: Naming | undefined;
  /** The batches that the log lacks, oldest first. */
  readonly #outside: Batch[] = [];
  /** The last of them, until it goes to the log writer. */
  #open: Batch | undefined;
  /** Those with pieces since the log last had all. */
  readonly #databases = new Set<string>();
  /** Entries with data that aren't durable and aren't made of pieces. A failed one counts forever. */
  #entriesAhead = 0;
  #isGroupOpen = false;

  constructor(config: PieceQueueConfig, deps: PieceQueueDeps) {
    this.#config = config;
    this.#deps = deps;
  }

  /**
   * Call it for each other entry of the epoch, and append the result at once. The draft of a
   * `successor` entry has the new successor, if there is one.
   */
  follow(draft: Draft): Draft {
    this.flush();
    const { kind, successor } = draft;
    if (kind === "successor" || kind === "release")
      this.#naming = successor && newNaming(successor);
    if (hasData(draft)) {
      this.#entriesAhead++;
      this.#isGroupOpen = draft.more;
    }
    return this.#named(draft);
  }

  /** An entry for which `follow` was called is durable. */
  followed(draft: Draft): void {
    if (hasData(draft)) this.#entriesAhead--;
  }

  /** The entry that names the tails is durable. Pieces are sent until the next such entry. */
  begin(send: SendPiece): void {
    if (this.#naming?.successor.tails !== undefined) this.#naming.send = send;
  }

  accepts(draft: Draft): boolean {
    return this.#costOf(draft) !== undefined;
  }

  offer(draft: Draft): SentPiece | undefined {
    const naming = this.#naming;
    const cost = this.#costOf(draft);
    if (naming?.send === undefined || cost === undefined || this.#entriesAhead > 0)
      return undefined;
    const piece = { number: naming.sent + 1, bytes: encodePiece(draft) };
    // So that no tail gets what its owner would refuse.
    const content = decodePiece(piece.bytes);
    draft.release?.();
    // On a slow link a batch would grow until its put outlasts the lease.
    if ((this.#open?.cost ?? 0) + cost > (this.#deps.writer.bodyBytesTarget ?? Infinity))
      this.flush();
    naming.sent = piece.number;
    const batch = (this.#open ??= this.#newBatch());
    batch.contents.push(content);
    batch.cost += cost;
    for (const { database } of draft.sequences) this.#databases.add(database);
    const { clock } = this.#deps;
    const sentMs = clock.monotonicMs();
    const late = clock.after(lateMsOf(naming, sentMs), () => this.#due(batch));
    const synced = naming.send(piece, naming.logged).then(() => {
      late.cancel();
      naming.synced = Math.max(naming.synced, piece.number);
      const ms = clock.monotonicMs() - sentMs;
      naming.syncMs.add(ms, sentMs + ms);
      if (naming.unwitnessed === undefined) return ms;
      this.#due(batch);
      return naming.unwitnessed.promise.then(() => ms);
    });
    return { synced, entry: batch.entry.promise };
  }

  flush(): void {
    const [batch, naming] = [this.#open, this.#naming];
    if (batch === undefined || naming === undefined) return;
    this.#open = undefined;
    batch.timer.cancel();
    void this.#put(batch, naming);
  }

  /** Undefined: the draft goes to the bucket alone, and its barriers wait for that. */
  #costOf(draft: Draft): number | undefined {
    if (this.#naming?.send === undefined || this.#isGroupOpen) return undefined;
    const cost = pieceCost(draft);
    if (cost === undefined) return undefined;
    const nowMs = this.#deps.clock.monotonicMs();
    const outside = this.#outside.reduce((sum, batch) => sum + batch.cost, cost);
    const fits =
      outside <= this.#config.bodyBytesMax &&
      this.#databases.size + draft.sequences.length <= PIECE_DATABASES_MAX &&
      nowMs - (this.#outside[0]?.sinceMs ?? nowMs) < OUTSIDE_LOG_MS_MAX;
    return fits ? cost : undefined;
  }

  #newBatch(): Batch {
    const { clock } = this.#deps;
    const batch: Batch = {
      contents: [],
      entry: Promise.withResolvers(),
      sinceMs: clock.monotonicMs(),
      timer: clock.after(Math.min(this.#config.maxDelayMs, OUTSIDE_LOG_MS_MAX), () =>
        this.#due(batch),
      ),
      cost: 0,
      isDue: false,
    };
    this.#outside.push(batch);
    return batch;
  }

  /** Behind another put the batch would only wait, so it stays open for more pieces. */
  #due(batch: Batch): void {
    batch.isDue = true;
    if (batch === this.#open && batch === this.#outside[0]) this.flush();
  }

  /** Never rejects. After a failure the log writer takes no more entries. */
  async #put(batch: Batch, naming: Naming): Promise<void> {
    const { sent, synced } = naming;
    try {
      const draft = this.#named({ ...mergePieces(batch.contents), isAcknowledged: true });
      batch.entry.resolve({ draft, appended: await this.#deps.append(draft) });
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
    if (this.#outside.length === 0) this.#databases.clear();
    if (this.#open?.isDue === true) this.#due(this.#open);
  }

  #named(draft: Draft): Draft {
    if (this.#naming === undefined) return draft;
    const { successor, sent, synced } = this.#naming;
    const tails = successor.tails && { ...successor.tails, logged: sent, synced };
    return { ...draft, successor: { ...successor, tails } };
  }
}

function newNaming(successor: Successor): Naming {
  const unwitnessed = Promise.withResolvers<void>();
  const syncMs = new RecentMaximum();
  return { successor, send: undefined, sent: 0, synced: 0, logged: 0, syncMs, unwitnessed };
}

function lateMsOf({ syncMs }: Naming, nowMs: number): number {
  return Math.min(LATE_MS_MAX, Math.max(LATE_MS_MIN, LATE_FACTOR * (syncMs.at(nowMs) ?? 0)));
}

function hasData({ kind }: Draft): boolean {
  return kind === "wal" || kind === "checkpoint";
}
