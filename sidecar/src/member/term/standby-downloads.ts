import type { Clock } from "../../base/clock.ts";
import type { Logger } from "../../base/logger.ts";
import type { ConnectedStandby } from "../successor/connected-standby.ts";

const POLL_MS = 50;
/** In `stalledMs`. A standby that is slower than the compactions must not stop all checkpoints. */
const WAIT_MAX = 20;

interface StandbyDownloadsDeps {
  readonly clock: Clock;
  readonly logger: Logger;
  readonly standbys: () => readonly Pick<ConnectedStandby, "hello" | "downloads">[];
}

/** On the primary: holds a checkpoint back while connected standbys download its tables. */
export class StandbyDownloads {
  readonly #stalledMs: number;
  readonly #deps: StandbyDownloadsDeps;
  /** Of the waits since one has last ended by itself. A checkpoint may start again. */
  #waitedMs = 0;
  isWaiting = false;

  constructor(stalledMs: number, deps: StandbyDownloadsDeps) {
    this.#stalledMs = stalledMs;
    this.#deps = deps;
  }

  /**
   * Resolves when each standby has the uploads up to `slot`, or has made no progress for
   * `stalledMs`. Rejects with the signal's reason. One call at a time.
   */
  readonly until = async (slot: number, signal: AbortSignal): Promise<void> => {
    const { clock, logger, standbys } = this.#deps;
    const sinceMs = clock.monotonicMs();
    const behind = (): ReturnType<typeof standbys> =>
      standbys().filter(({ downloads }) => downloads.slot < slot);
    const advances = ({ downloads }: Pick<ConnectedStandby, "downloads">): boolean =>
      clock.monotonicMs() - Math.max(sinceMs, downloads.changedMs) < this.#stalledMs;
    this.isWaiting = true;
    try {
      while (behind().some(advances) && this.#waitedMs < WAIT_MAX * this.#stalledMs) {
        await clock.sleep(POLL_MS, signal);
        this.#waitedMs += POLL_MS;
      }
    } finally {
      this.isWaiting = false;
    }
    this.#waitedMs = 0;
    for (const { hello } of behind())
      logger.warn(
        { standby: hello.member },
        `${hello.member} downloads tables too slowly, so it can't take over at once after this checkpoint. Check its link to the bucket.`,
      );
  };
}
