import { readdirSync } from "node:fs";
import { readProcFile } from "../../base/system/proc-file.ts";

/**
 * Counts the time in which processes were ready to run and got no processor. A kernel without these
 * figures gives 0 (Documentation/scheduler/sched-stats.rst).
 */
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

function waitsByThread(pid: number): [thread: string, ms: number][] {
  return (unlessEnded(() => readdirSync(`/proc/${pid}/task`)) ?? []).flatMap((thread) => {
    const line = unlessEnded(() => readProcFile(`/proc/${pid}/task/${thread}/schedstat`));
    const waitedNs = /^\d+ (\d+)/.exec(line ?? "")?.[1];
    return waitedNs === undefined ? [] : [[thread, Number(waitedNs) / 1e6]];
  });
}

function unlessEnded<T>(read: () => T): T | undefined {
  try {
    return read();
  } catch {
    return undefined;
  }
}
