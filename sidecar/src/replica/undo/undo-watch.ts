import type { Clock } from "../../base/clock.ts";
import type { Position, ReadEntry, UndoneTo } from "../../log/format/entry.ts";
import { EntryStream } from "../../log/entry-stream.ts";
import type { LogReader } from "../../log/log-types.ts";
import { isSameTarget, undoIn, type Undo } from "../../log/format/undos.ts";

/** An undo takes effect in this epoch or never. So a repeated request can't undo twice. */
export type UndoRequest = { readonly epoch: number } & (
  | { readonly slot: number; readonly staged?: undefined }
  /** The key of a backup's copy in the cluster's bucket. */
  | { readonly staged: string; readonly slot?: undefined }
);

type Wanted = UndoneTo & { readonly epoch: number };

/** What the log shows of the first master after an undo. */
export interface NextMaster {
  readonly primary: string;
  /**
   * `Running`: it has no health check. `Unknown`: its member won't report on it in the log.
   * `Serving`: only its member's status shows it.
   */
  readonly master: "Healthy" | "Running" | "Serving" | "Failed" | "Unknown";
  readonly reason?: string;
}

/**
 * Reads in the log what has become of a request for an undo. It doesn't rely on the member's
 * answer.
 */
export class UndoWatch {
  /** Set once the undo has taken effect. */
  undo: Undo | undefined;
  /** The epoch of the request has ended. Without `undo` the request can never take effect. */
  isOver = false;
  /** The member that has claimed after the epoch of the request. */
  starting: string | undefined;
  next: NextMaster | undefined;
  readonly #request: Wanted;
  readonly #stream: EntryStream;
  #target: string | undefined;

  /** `after`: a position from before the request was sent. */
  constructor(
    { reader, clock }: { readonly reader: LogReader; readonly clock: Clock },
    request: Wanted,
    after: Position,
  ) {
    this.#request = request;
    this.#stream = new EntryStream(reader, clock, after);
  }

  /** The last slot that was read. */
  get slot(): number {
    return this.#stream.position.slot;
  }

  /** Reads one entry. False at the end of the log. */
  async read(signal: AbortSignal): Promise<boolean> {
    const entry = await this.#stream.next(signal);
    if (entry !== undefined) this.#observe(entry);
    return entry !== undefined;
  }

  #observe(entry: ReadEntry): void {
    const { header, operations } = entry;
    const { kind, epoch } = header;
    if (epoch < this.#request.epoch) return;
    const undo = epoch === this.#request.epoch ? undoIn(entry) : undefined;
    if (undo !== undefined && isSameTarget(undo, this.#request)) this.undo = undo;
    this.isOver ||= epoch > this.#request.epoch || kind === "release" || undo !== undefined;
    if (epoch > this.#request.epoch) this.starting = header.writer.member;
    if (epoch > this.#request.epoch) this.next ??= this.#masterIn(entry);
    else if (kind === "release")
      this.#target = operations.find((each) => each.type === "handover")?.to;
  }

  #masterIn({ header, operations }: ReadEntry): NextMaster | undefined {
    const { kind, epoch, writer } = header;
    const primary = writer.member;
    if (kind === "healthy") return { primary, master: "Healthy" };
    if (kind === "running") return { primary, master: "Running" };
    const failure = operations.findLast((each) => each.type === "failure");
    if (failure !== undefined) return { primary, master: "Failed", reason: failure.reason };
    // Only the member that the release names reports on its master.
    const reports = epoch === this.#request.epoch + 1 && primary === this.#target;
    return reports ? undefined : { primary, master: "Unknown" };
  }
}
