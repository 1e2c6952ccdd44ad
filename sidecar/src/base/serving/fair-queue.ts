import type { Clock } from "../clock.ts";

/** The part of the thread's time that all jobs together may take. */
const SHARE = 0.25;
/** Jobs run without a pause until they have used their share of this time. */
const BURST_MS = 10;
/** The least time that a job is charged, because it also causes later work, such as its answer. */
const JOB_MS_MIN = 0.25;
/**
 * The most time that a job is charged. A job that seems to take longer was interrupted, for example
 * because the process was stopped.
 */
const JOB_MS_MAX = 10;

/** A short piece of work. It returns false if it had nothing to do, and then uses up no turn. */
type Job = () => boolean;

/**
 * Runs short jobs for clients, whose addresses take turns. All jobs together get at most a quarter
 * of the thread's time.
 */
export class FairQueue {
  readonly #clock: Clock;
  /** The waiting jobs of each address. The addresses are in the order of their next turn. */
  readonly #jobs = new Map<string, Job[]>();
  /** The monotonic time up to which the jobs so far have used up their share. */
  #usedUntilMs = -Infinity;
  #isActive = false;

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  /**
   * Queues a job for a client address. Runs it synchronously if no other job waits and the share of
   * time is not used up.
   */
  add(address: string, job: Job): void {
    const own = this.#jobs.get(address);
    if (own === undefined) this.#jobs.set(address, [job]);
    else own.push(job);
    if (!this.#isActive) this.#run();
  }

  /**
   * Runs one job of each address in turn until the queue is empty. If the share of time is used up,
   * it sets a timer to continue later.
   */
  #run(): void {
    this.#isActive = true;
    for (const [address, own] of this.#jobs) {
      const startMs = this.#clock.monotonicMs();
      const aheadMs = this.#usedUntilMs - startMs;
      if (aheadMs > BURST_MS) {
        this.#clock.after(aheadMs, () => this.#run());
        return;
      }

      // Run jobs until one does some work, and then move the address to the back of the queue.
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
