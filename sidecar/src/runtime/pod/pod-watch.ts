import { hasCode } from "../../base/errors.ts";
import type { OwnPod, PodView } from "./own-pod.ts";
import { Notify } from "../../base/concurrency/notify.ts";
import { runTask, type Task, type TaskDeps } from "../../base/concurrency/run-task.ts";
import { pause } from "../../base/concurrency/scope.ts";
import type { Timer } from "../../base/clock.ts";

/**
 * The backoff after a failed watch. The pauses exceed `PAUSE_MS_MAX` only if access is denied,
 * which only a person can fix.
 */
const RETRY = { minMs: 500, maxMs: 60_000 };
const PAUSE_MS_MAX = 10_000;
/** How long a watch must last before it counts as working. */
const SETTLE_MS = 2000;
/**
 * The duration of a watch request. If its connection dies silently, changes are missed this long.
 */
const WATCH_MS = 60_000;
/** The pause between the two reads that must both find the pod gone. */
const GONE_CHECK_MS = 2000;

interface PodWatchDeps extends TaskDeps {
  readonly pod: Pick<OwnPod, "changes">;
  /** Called when the pod no longer exists, which means that two reads in a row did not find it. */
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

  /** Returns the last known state of the pod, or undefined before the first read. */
  get view(): PodView | undefined {
    return this.#view;
  }

  /**
   * Yields the pod's current state, and then each new one. A slow reader skips to the latest state.
   * Rejects with the signal's reason.
   */
  async *views(signal: AbortSignal): AsyncGenerator<PodView> {
    for (;;) {
      const since = this.changed.count;
      if (this.#view !== undefined) yield this.#view;
      await this.changed.wait(signal, since);
    }
  }

  /**
   * Resolves as soon as the pod is being deleted or is missing, as after a deletion without a grace
   * period. Rejects with the signal's reason.
   */
  async untilTerminating(signal: AbortSignal): Promise<void> {
    for (;;) {
      const since = this.changed.count;
      if (this.#isMissing || this.#view?.isTerminating === true) return;
      await this.changed.wait(signal, since);
    }
  }

  /**
   * Watches the pod and keeps `view` up to date until `signal` aborts. If two reads in a row don't
   * find the pod, calls `onGone` and returns. Never rejects: if the API server is unavailable or
   * denies access, it retries.
   */
  run(signal: AbortSignal): Promise<void> {
    const { clock, onGone } = this.#deps;
    let isMissed = false;
    const task: Task = {
      source: "Pod",
      name: "watch this pod",
      work: async ({ succeeded }) => {
        const wasMissed = isMissed;
        isMissed = false;
        const wasThere = await this.#follow(succeeded, signal);
        isMissed = true;
        if (wasThere || !wasMissed) return undefined;
        onGone();
        return "Done";
      },
      pause: GONE_CHECK_MS,
      retry: RETRY,
      sleep: (ms, error) =>
        pause(
          clock,
          hasCode(error, "KubeAccessDenied", "KubeTokenRejected") ? ms : Math.min(ms, PAUSE_MS_MAX),
          signal,
        ),
      stalledMs: Infinity,
    };
    return runTask(task, this.#deps, signal);
  }

  /**
   * Stores each new state of the pod and notifies the readers, until the pod is gone. Returns false
   * if it was gone from the start. Calls `succeeded` two seconds after the first state.
   */
  async #follow(succeeded: () => void, signal: AbortSignal): Promise<boolean> {
    const { pod, clock } = this.#deps;
    let wasThere = false;
    let timer: Timer | undefined;
    try {
      for await (const view of pod.changes(WATCH_MS, signal)) {
        // The first view comes from a read, after which the watch may still be refused.
        timer ??= clock.after(SETTLE_MS, succeeded);
        this.#isMissing = view === undefined;
        if (view !== undefined) {
          wasThere = true;
          this.#view = view;
        }
        this.changed.notify();
      }
      return wasThere;
    } finally {
      timer?.cancel();
    }
  }
}
