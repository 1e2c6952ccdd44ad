/**
 * Keeps the kubelet's probes from failing only because the master waits for barriers or is paused.
 *
 * The kubelet gives a probe one second by default, and knows nothing of barriers. So while a probe
 * is queued in a master that waits for barriers, the sidecar excuses it: it tells the kubelet that
 * the probe has passed. The sidecar keeps track of how long the master really takes.
 */
import type { Clock } from "../../base/clock.ts";
import { CANCELLED, Scope } from "../../base/concurrency/scope.ts";
import type { Health, HealthProbe } from "../../member/health.ts";
import type { MasterClock } from "../../member/rules/master-clock.ts";
import type { Stopwatch } from "../../member/rules/stopwatch.ts";

/** When an unanswered probe may be excused. This is well within the kubelet's shortest timeout. */
const EXCUSE_AFTER_MS = 400;

/** The success that the kubelet gets while a probe must not fail yet. */
export const STARTING: Health = { ok: true, reason: "the master is not running or still starting" };
const EXCUSED: Health = { ok: true, reason: "the master is waiting for barriers" };
/** The success that the kubelet gets during a pause, because a restart would not end it. */
export const PAUSED: Health = { ok: true, reason: "the master is paused" };

/** What is needed to tell a slow master from one that waits for barriers. */
export interface PatienceDeps {
  readonly clock: Clock;
  readonly masterClock: Pick<MasterClock, "monotonicMs" | "isPaused">;
  readonly stopwatch: () => Stopwatch;
  /** How long the master may take to answer, not counting its waits for barriers. */
  readonly timeoutMs: number;
  /** Returns when the master last passed a check that barriers had delayed, by `masterClock`. */
  readonly lateAnswerMs: () => number;
}

/** A probe request that the master has not answered yet. */
interface PendingProbe {
  readonly answer: Promise<Health>;
  readonly stopwatch: Stopwatch;
  readonly scope: Scope;
}

/** An HTTP or TCP probe whose request to the master stays open after the kubelet's call ends. */
export class PatientProbe {
  /** The master has passed this probe, even if only after the kubelet got an excuse. */
  hasPassed = false;
  readonly #probe: HealthProbe;
  readonly #deps: PatienceDeps;
  #pending: PendingProbe | undefined;
  /** The last request failed or timed out. Nothing is excused until a request really succeeds. */
  #isFailing = false;

  constructor(probe: HealthProbe, deps: PatienceDeps) {
    this.#probe = probe;
    this.#deps = deps;
  }

  /**
   * Answers one call of the kubelet. Probes the master, or keeps waiting for an earlier request
   * that has not timed out, and returns the master's answer.
   *
   * After 400 ms without an answer, returns a success if the master `isStarting` or is paused, or
   * if it has mostly waited for barriers and the previous request didn't fail. Rejects when
   * `signal` aborts.
   */
  async check(signal: AbortSignal, isStarting = false): Promise<Health> {
    const { clock, masterClock, timeoutMs } = this.#deps;
    if ((this.#pending?.stopwatch.ownMs ?? 0) >= timeoutMs) {
      this.#isFailing = true;
      this.close();
    }
    this.#pending ??= this.#sendProbe();
    const { answer, stopwatch } = this.#pending;

    const call = new Scope(signal);
    try {
      for (;;) {
        const health = await Promise.race([answer, clock.sleep(EXCUSE_AFTER_MS, call.signal)]);
        if (health !== undefined) return health;
        if (isStarting) return STARTING;
        if (masterClock.isPaused) return PAUSED;
        if (!this.#isFailing && stopwatch.wasMostlyHeld && stopwatch.ownMs < timeoutMs) {
          return EXCUSED;
        }
      }
    } finally {
      call.abort(CANCELLED);
    }
  }

  /** Cancels the pending request to the master, if there is one. */
  close(): void {
    this.#pending?.scope.abort(CANCELLED);
    this.#pending = undefined;
  }

  /**
   * Sends a new probe request. Its answer updates `hasPassed` and `#isFailing`, unless it is
   * canceled.
   */
  #sendProbe(): PendingProbe {
    const scope = new Scope();
    const stopwatch = this.#deps.stopwatch();
    const answer = this.#probe(scope.signal).then((health) => {
      if (scope.signal.aborted) return health;
      this.#pending = undefined;
      this.#isFailing = !health.ok;
      this.hasPassed ||= health.ok;
      return health;
    });
    return { answer, stopwatch, scope };
  }
}

/**
 * Decides whether a slow exec probe counts as passed because the master waits for barriers. Unlike
 * a `PatientProbe`, it can't wait for the real answer, because the command runs in the master's
 * container and stops with the kubelet's call.
 */
export class PatientCommand {
  readonly #deps: PatienceDeps;
  /** Times the latest run of the command. */
  #run: Stopwatch | undefined;
  /** Times how long the probe has not succeeded, from the first run after the last success. */
  #silence: Stopwatch | undefined;

  constructor(deps: PatienceDeps) {
    this.#deps = deps;
  }

  /**
   * Records that the kubelet has started the probe's command, and begins to time this run. It first
   * calls `recordSuccess` if the master has meanwhile passed a health check that barriers had
   * delayed.
   */
  recordStart(): void {
    const { masterClock, lateAnswerMs, stopwatch } = this.#deps;
    // A command that was cut short never shows whether the master would have answered. So a delayed
    // health check that has passed in the meantime counts as a success.
    const silenceMs = this.#silence?.elapsedMs ?? 0;
    if (masterClock.monotonicMs() - lateAnswerMs() < silenceMs) this.recordSuccess();

    this.#run = stopwatch();
    this.#silence ??= this.#run;
  }

  /**
   * Records that the master has answered, which resets the limit on how long slow commands may
   * count as passed.
   */
  recordSuccess(): void {
    this.#silence = undefined;
  }

  /**
   * Returns whether the running command may be stopped and count as passed. The master must have
   * waited for barriers during at least half of this run, and a real success must not be overdue.
   */
  get isExcused(): boolean {
    return this.#run?.wasMostlyHeld === true && this.#silence?.isOverdue !== true;
  }
}
