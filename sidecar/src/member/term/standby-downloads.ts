import type { Clock } from "../../base/clock.ts";
import type { Logger } from "../../base/logger.ts";
import type { UntilDownloaded } from "../../replica/ship/ship-types.ts";
import type { ConnectedStandby } from "../successor/connected-standby.ts";

const POLL_MS = 50;
/**
 * The longest wait, as a multiple of `stalledMs`. A standby that is slower than the compactions
 * must not block all checkpoints.
 */
const WAIT_MAX = 20;

type Standby = Pick<ConnectedStandby, "hello" | "downloads">;

interface StandbyDownloadsDeps {
  readonly clock: Clock;
  readonly logger: Logger;
  /**
   * Returns the connected standbys. If members don't connect to each other, this is undefined, and
   * the download time is estimated.
   */
  readonly standbys: (() => readonly Standby[]) | undefined;
}

/** Holds back a checkpoint of the primary while connected standbys download its tables. */
export class StandbyDownloads {
  readonly #stalledMs: number;
  readonly #deps: StandbyDownloadsDeps;
  /** The time waited so far. An aborted wait carries over, because a checkpoint may start again. */
  #waitedMs = 0;
  #waits = 0;

  constructor(stalledMs: number, deps: StandbyDownloadsDeps) {
    this.#stalledMs = stalledMs;
    this.#deps = deps;
  }

  /** Whether a call of `until` is running. */
  get isWaiting(): boolean {
    return this.#waits > 0;
  }

  /**
   * Waits until each standby has downloaded the tables up to `slot`, or has made no progress for
   * `stalledMs`. If members don't connect to each other, it waits until the time `expectedMs`
   * (monotonic) instead. The total wait is limited, and standbys that are still behind are logged.
   * Rejects with the signal's reason. Calls that overlap share the limit.
   */
  readonly until: UntilDownloaded = async ({ slot, expectedMs }, signal) => {
    const { clock, logger, standbys } = this.#deps;
    const sinceMs = clock.monotonicMs();
    const behind = (): readonly Standby[] =>
      standbys?.().filter(({ downloads }) => downloads.slot < slot) ?? [];
    const advances = ({ downloads }: Standby): boolean =>
      clock.monotonicMs() - Math.max(sinceMs, downloads.changedMs) < this.#stalledMs;
    const isDownloading = (): boolean =>
      standbys === undefined ? clock.monotonicMs() < expectedMs : behind().some(advances);

    this.#waits++;
    try {
      while (isDownloading() && this.#waitedMs < WAIT_MAX * this.#stalledMs) {
        await clock.sleep(POLL_MS, signal);
        this.#waitedMs += POLL_MS;
      }
    } finally {
      this.#waits--;
    }

    this.#waitedMs = 0;
    for (const { hello } of behind()) {
      logger.warn(
        { standby: hello.member },
        `${hello.member} downloads tables too slowly, so it can't take over at once after this checkpoint. Check its link to the bucket.`,
      );
    }
  };
}
