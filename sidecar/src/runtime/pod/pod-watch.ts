import type { Clock } from "../../base/clock.ts";
import { hasCode, messageWithHint } from "../../base/errors.ts";
import type { Logger } from "../../base/logger.ts";
import type { OwnPod, PodView } from "./own-pod.ts";
import { Notify } from "../../base/concurrency/notify.ts";
import { codeOf } from "../../member/member-context.ts";

const PAUSE_MS_MIN = 500;
const PAUSE_MS_MAX = 10_000;
/** After a missing permission, which only a person can grant. */
const DENIED_MS_MAX = 60_000;
/** A watch whose connection died without a word reports nothing for this long. */
const WATCH_MS = 60_000;
/** Between the two reads that must both find the pod gone. */
const GONE_CHECK_MS = 2000;

interface PodWatchDeps {
  readonly pod: Pick<OwnPod, "changes">;
  readonly clock: Clock;
  readonly logger: Logger;
  /** The pod no longer exists: two reads in a row did not find it. */
  readonly onGone: () => void;
}

/** The last known state of this pod, from one Kubernetes watch that all its users share. */
export class PodWatch {
  readonly changed = new Notify();
  readonly #deps: PodWatchDeps;
  #view: PodView | undefined;
  /** The last read did not find the pod. */
  #isMissing = false;

  constructor(deps: PodWatchDeps) {
    this.#deps = deps;
  }

  /** Undefined: not read yet. */
  get view(): PodView | undefined {
    return this.#view;
  }

  /**
   * The current state, then each new one. A slow reader skips to the latest state. Rejects with the
   * signal's reason.
   */
  async *views(signal: AbortSignal): AsyncGenerator<PodView> {
    for (;;) {
      const since = this.changed.count;
      if (this.#view !== undefined) yield this.#view;
      await this.changed.wait(signal, since);
    }
  }

  /**
   * Resolves as soon as the pod is being deleted. A deletion without a grace period removes it at
   * once. Rejects with the signal's reason.
   */
  async terminating(signal: AbortSignal): Promise<void> {
    for (;;) {
      const since = this.changed.count;
      if (this.#isMissing || this.#view?.isTerminating === true) return;
      await this.changed.wait(signal, since);
    }
  }

  /**
   * Runs until `signal` aborts or the pod is gone, never rejects. An API server that is unavailable
   * or denies access does not mean that the pod is gone.
   */
  async run(signal: AbortSignal): Promise<void> {
    const { clock, logger, onGone } = this.#deps;
    let pauseMs = PAUSE_MS_MIN;
    let isMissed = false;
    let loggedCode: string | undefined;
    while (!signal.aborted) {
      const sinceMs = clock.monotonicMs();
      try {
        const wasThere = await this.#follow(signal);
        if (isMissed && !wasThere) {
          onGone();
          return;
        }
        isMissed = true;
        await clock.sleep(GONE_CHECK_MS, signal);
      } catch (error) {
        if (signal.aborted) return;
        isMissed = false;
        if (!hasCode(error, "KubeWatchExpired")) {
          const level = loggedCode === codeOf(error) ? "debug" : "warn";
          logger[level](
            { err: error },
            `Can't watch this pod, retrying: ${messageWithHint(error)}`,
          );
          loggedCode = codeOf(error);
        }
        if (clock.monotonicMs() - sinceMs > PAUSE_MS_MAX) pauseMs = PAUSE_MS_MIN;
        await clock.sleep(pauseMs, signal).catch(() => undefined);
        pauseMs = Math.min(
          hasCode(error, "KubeAccessDenied") ? DENIED_MS_MAX : PAUSE_MS_MAX,
          2 * pauseMs,
        );
      }
    }
  }

  /** Ends once the pod is gone. False: it was gone from the start. */
  async #follow(signal: AbortSignal): Promise<boolean> {
    let wasThere = false;
    for await (const view of this.#deps.pod.changes(WATCH_MS, signal)) {
      this.#isMissing = view === undefined;
      if (view !== undefined) {
        wasThere = true;
        this.#view = view;
      }
      this.changed.notify();
    }
    return wasThere;
  }
}
