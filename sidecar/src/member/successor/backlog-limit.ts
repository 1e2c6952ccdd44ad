/**
 * Decides how large the backlog may grow: the writes that both tails have, and the log lacks.
 *
 * While the bucket is unavailable, it grows up to the user's limits. While the bucket works, it
 * must not grow for long. A master that writes faster than the link would otherwise keep it full
 * for ever, and each failover would have to upload all of it. So the allowance is then what the
 * link takes in a few seconds. After an outage, it shrinks to that step by step, so that writes
 * continue during the upload.
 */
import type { Backlog } from "./backlog.ts";

/** The usual allowance, in entries. The size of an entry is what the link takes in about a second. */
const USUAL_ENTRIES = 8;
/** After an outage, new writes may take the place of this share of the uploaded bytes. */
const REFILL_SHARE = 3 / 4;

export interface BacklogConfig {
  /** The largest body of an entry. This much of the backlog also stays in memory. */
  readonly bodyBytesMax: number;
  /** `barrier.maxBacklog` and `barrier.maxBacklogAge`. They may change while the member runs. */
  readonly maxBytes: number;
  readonly maxAgeMs: number;
}

export interface BacklogLimitDeps {
  readonly backlog: Pick<Backlog, "bytes" | "ageMs">;
  /** Returns how many bytes the smaller of the two tails can hold. */
  readonly capacityBytes: () => number;
  /** Returns the size of an entry that the link takes in time, if it is known. */
  readonly bodyBytesTarget: () => number | undefined;
  /** Returns whether the bucket takes no entries. */
  readonly isStalled: () => boolean;
}

/** The limit for the backlog of one successor. */
export class BacklogLimit {
  readonly #config: BacklogConfig;
  readonly #deps: BacklogLimitDeps;
  /** What the last outage has added to the usual allowance. */
  #extraBytes = 0;

  constructor(config: BacklogConfig, deps: BacklogLimitDeps) {
    this.#config = config;
    this.#deps = deps;
  }

  /** Returns the most bytes that the backlog may ever have. */
  get maxBytes(): number {
    return Math.min(this.#config.maxBytes, this.#deps.capacityBytes());
  }

  /** Returns the size up to which a backlog is normal while the bucket works. */
  get usualBytes(): number {
    const entryBytes = Math.min(this.#config.bodyBytesMax, this.#deps.bodyBytesTarget() ?? 0);
    return Math.max(this.#config.bodyBytesMax, USUAL_ENTRIES * entryBytes);
  }

  /** Returns whether a piece of this size may be added now. */
  hasRoom(pieceBytes: number): boolean {
    const { backlog, isStalled } = this.#deps;
    const bytes = backlog.bytes + pieceBytes;
    if (bytes > this.maxBytes || backlog.ageMs >= this.#config.maxAgeMs) return false;
    return bytes <= this.usualBytes + this.#extraBytes || isStalled();
  }

  /** Records that a piece was added. During an outage, that raises the allowance for afterwards. */
  recordAdded(): void {
    const { backlog, isStalled } = this.#deps;
    if (isStalled()) this.#extraBytes = backlog.bytes;
  }

  /** Lowers the allowance after the log has got this many bytes of the backlog. */
  recordLogged(bytes: number): void {
    const lowered = this.#extraBytes - (1 - REFILL_SHARE) * bytes;
    this.#extraBytes = Math.max(0, Math.min(lowered, this.#deps.backlog.bytes));
  }
}
