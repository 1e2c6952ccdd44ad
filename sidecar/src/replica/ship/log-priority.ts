import type { Clock } from "../../base/clock.ts";
import type { AppendQueue } from "./append/append-queue.ts";
import type { Lag } from "./lag.ts";

const CHECK_MS = 50;
/** The log is behind once a write has waited this much longer than `wal.maxDelay`. */
const BEHIND_MS = 500;
/**
 * While the log is behind, it sends so many bytes before each byte of a table. Four parts of tables
 * can wait at once, so the log gets about two thirds of the link, and tables are never starved.
 */
const LOG_BYTES_PER_BYTE = 8;

/** See `ShipConfig`. */
interface LogPriorityConfig {
  readonly wal: { readonly maxDelayMs: number };
  readonly backlogBytesMax: number;
}

interface LogPriorityDeps {
  readonly clock: Clock;
  readonly lag: Pick<Lag, "bytes" | "seconds" | "settledBytes">;
  readonly appendQueue: Pick<AppendQueue, "isUploading">;
}

/**
 * Lets the log go before tables on a narrow link. The log has one request in flight and tables have
 * four, so the log would otherwise get only a fifth of the link.
 */
export class LogPriority {
  readonly #config: LogPriorityConfig;
  readonly #deps: LogPriorityDeps;

  constructor(config: LogPriorityConfig, deps: LogPriorityDeps) {
    this.#config = config;
    this.#deps = deps;
  }

  /**
   * Waits until so many bytes of a table may be sent: the log has caught up, or has had its share.
   * Rejects if `signal` aborts.
   */
  async waitForTurn(bytes: number, signal: AbortSignal): Promise<void> {
    const { clock, lag } = this.#deps;
    const turnBytes = lag.settledBytes + LOG_BYTES_PER_BYTE * bytes;
    while (this.#isLogBehind && lag.settledBytes < turnBytes) await clock.sleep(CHECK_MS, signal);
  }

  /**
   * Whether the log lacks bandwidth. It doesn't if it has little to send, as on a store with a high
   * latency, or if it sends nothing, because it may be waiting for a table.
   */
  get #isLogBehind(): boolean {
    const { clock, lag, appendQueue } = this.#deps;
    const { wal, backlogBytesMax } = this.#config;
    if (!appendQueue.isUploading || lag.bytes <= backlogBytesMax) return false;
    return 1000 * lag.seconds(clock.monotonicMs()) > wal.maxDelayMs + BEHIND_MS;
  }
}
