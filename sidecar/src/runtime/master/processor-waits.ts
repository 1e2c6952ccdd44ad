import { waitsByThread } from "../proc/processes.ts";

/** Counts the time in which processes were ready to run and got no processor. */
export class ProcessorWaits {
  #byThread = new Map<string, number>();
  #totalMs = 0;

  /**
   * A counter in ms. Each call adds the longest wait of one thread since the last call. A thread
   * takes its figure with it when it ends, so call it often.
   */
  sampleMs(pids: readonly number[]): number {
    const before = this.#byThread;
    this.#byThread = new Map(pids.flatMap(waitsByThread));
    const added = [...this.#byThread].map(([thread, ms]) => ms - (before.get(thread) ?? 0));
    this.#totalMs += Math.max(0, ...added);
    return this.#totalMs;
  }
}
