import type { Clock } from "../clock.ts";

/** The part of the thread's time that all jobs together may take. */
const SHARE = 0.25;
/** Jobs run without a pause until they have used their share of this time. */
const BURST_MS = 10;
/** A job also causes work that comes later, such as its answer. */
const JOB_MS_MIN = 0.25;
/** A job that seems to take longer was interrupted, for example because the process was stopped. */
const JOB_MS_MAX = 10;

/** Returns false if there was nothing left to do. */
type Job = () => boolean;

/** Runs short jobs for callers, one address after the other, in a fixed share of the time. */
export class FairQueue {
  readonly #clock: Clock;
  /** In the order of their next turn. */
  readonly #jobs = new Map<string, Job[]>();
  /** The jobs so far have used their share of the time until then. */
  #usedUntilMs = -Infinity;
  #isActive = false;

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  /** Runs the job at once if no other one waits and time is left. */
  add(address: string, job: Job): void {
    const own = this.#jobs.get(address);
    if (own === undefined) this.#jobs.set(address, [job]);
    else own.push(job);
    if (!this.#isActive) this.#run();
  }

  #run(): void {
    this.#isActive = true;
    for (const [address, own] of this.#jobs) {
      const startMs = this.#clock.monotonicMs();
      const aheadMs = this.#usedUntilMs - startMs;
      if (aheadMs > BURST_MS) {
        this.#clock.after(aheadMs, () => this.#run());
        return;
      }
      while (own.shift()?.() === false);
      this.#jobs.delete(address);
      if (own.length > 0) this.#jobs.set(address, own);
      const tookMs = this.#clock.monotonicMs() - startMs;
      const countedMs = Math.min(JOB_MS_MAX, Math.max(JOB_MS_MIN, tookMs));
      this.#usedUntilMs = Math.max(this.#usedUntilMs, startMs) + countedMs / SHARE;
    }
    this.#isActive = false;
  }
}
