import type { Clock, Timer } from "../clock.ts";

/** A base class for clocks, which implements `sleep` with `after`. */
export abstract class TimerClock implements Clock {
  abstract monotonicMs(): number;
  abstract wallMs(): number;
  abstract after(ms: number, action: () => void): Timer;

  /** Resolves after `ms`, or rejects with the signal's reason as soon as it aborts. */
  sleep(ms: number, signal?: AbortSignal): Promise<void> {
    return new Promise((resolve, reject) => {
      if (signal?.aborted === true) throw signal.reason;
      const onAbort = (): void => {
        timer.cancel();
        reject(signal?.reason);
      };
      const timer = this.after(ms, () => {
        signal?.removeEventListener("abort", onAbort);
        resolve();
      });
      signal?.addEventListener("abort", onAbort, { once: true });
    });
  }
}
