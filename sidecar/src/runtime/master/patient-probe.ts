/**
 * The kubelet gives a probe one second by default, and knows nothing of barriers. So while a probe
 * stands in the queue of a master that waits for barriers, the kubelet is told that it has passed.
 * The sidecar keeps track of how long the master really takes.
 */
import type { Clock } from "../../base/clock.ts";
import { CANCELLED, Scope } from "../../base/concurrency/scope.ts";
import type { Health, HealthProbe } from "../../member/health.ts";
import type { Stopwatch } from "../../member/rules/stopwatch.ts";

/** The kubelet gets an excuse after this time, well within its shortest time limit. */
const EXCUSE_AFTER_MS = 400;

export const STARTING: Health = { ok: true, reason: "the master is not running or still starting" };
const EXCUSED: Health = { ok: true, reason: "the master is waiting for barriers" };

export interface PatienceDeps {
  readonly clock: Clock;
  readonly stopwatch: () => Stopwatch;
  /** How much of its own time the master gets for an answer. */
  readonly timeoutMs: number;
  /** `Member.lateAnswerMs` */
  readonly lateAnswerMs: () => number;
}

interface Question {
  readonly answer: Promise<Health>;
  readonly stopwatch: Stopwatch;
  readonly scope: Scope;
}

/** An HTTP or TCP probe that stays open after the kubelet's call has ended. */
export class PatientProbe {
  /** The master has passed this probe, even if only after the kubelet got an excuse. */
  hasPassed = false;
  readonly #probe: HealthProbe;
  readonly #deps: PatienceDeps;
  #question: Question | undefined;
  /** The last question got a failure or no answer. Only a success ends that, and no excuse does. */
  #isFailing = false;

  constructor(probe: HealthProbe, deps: PatienceDeps) {
    this.#probe = probe;
    this.#deps = deps;
  }

  /**
   * Answers one call of the kubelet. While the master `isStarting`, any late answer is excused.
   * Rejects when `signal` aborts.
   */
  async check(signal: AbortSignal, isStarting = false): Promise<Health> {
    const { clock, timeoutMs } = this.#deps;
    if ((this.#question?.stopwatch.ownMs ?? 0) >= timeoutMs) {
      this.#isFailing = true;
      this.close();
    }
    this.#question ??= this.#ask();
    const { answer, stopwatch } = this.#question;

    const call = new Scope(signal);
    try {
      for (;;) {
        const health = await Promise.race([answer, clock.sleep(EXCUSE_AFTER_MS, call.signal)]);
        if (health !== undefined) return health;
        if (isStarting) return STARTING;
        if (!this.#isFailing && stopwatch.wasMostlyHeld && stopwatch.ownMs < timeoutMs) {
          return EXCUSED;
        }
      }
    } finally {
      call.abort(CANCELLED);
    }
  }

  /** Gives up the open question, if there is one. */
  close(): void {
    this.#question?.scope.abort(CANCELLED);
    this.#question = undefined;
  }

  #ask(): Question {
    const scope = new Scope();
    const stopwatch = this.#deps.stopwatch();
    const answer = this.#probe(scope.signal).then((health) => {
      if (scope.signal.aborted) return health;
      this.#question = undefined;
      this.#isFailing = !health.ok;
      this.hasPassed ||= health.ok;
      return health;
    });
    return { answer, stopwatch, scope };
  }
}

/** An exec probe. Its command runs in the master's container, and ends with the kubelet's call. */
export class PatientCommand {
  readonly #deps: PatienceDeps;
  #run: Stopwatch | undefined;
  /** Since the first run after the last success. */
  #silence: Stopwatch | undefined;

  constructor(deps: PatienceDeps) {
    this.#deps = deps;
  }

  recordStart(): void {
    const { clock, lateAnswerMs, stopwatch } = this.#deps;
    // An ended command never shows whether the master would have answered. A health check does.
    const silenceMs = this.#silence?.elapsedMs ?? 0;
    if (clock.monotonicMs() - lateAnswerMs() < silenceMs) this.recordSuccess();

    this.#run = stopwatch();
    this.#silence ??= this.#run;
  }

  recordSuccess(): void {
    this.#silence = undefined;
  }

  /** Whether the command that is still running may be ended and count as passed. */
  get isExcused(): boolean {
    return this.#run?.wasMostlyHeld === true && this.#silence?.isOverdue !== true;
  }
}
