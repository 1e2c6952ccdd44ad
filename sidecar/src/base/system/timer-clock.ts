import type { Clock, Timer } from "../clock.ts";

/** A clock that sleeps with its own timers. */
export abstract class TimerClock implements Clock {
  abstract monotonicMs(): number;
  abstract wallMs(): number;
  abstract after(ms: number, action: () => void): Timer;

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
