import pLimit from "p-limit";

/** Runs one piece of work at a time, in the order of the calls. */
export class Mutex {
  /** Runs `work` once all earlier work has succeeded or failed, and returns its result. */
  readonly runExclusive: <T>(work: () => Promise<T>) => Promise<T> = pLimit(1);
}
