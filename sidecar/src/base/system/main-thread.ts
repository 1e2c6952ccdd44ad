import { setImmediate } from "node:timers/promises";

const BUSY_MS_MAX = 10;

/** Since the first call in this turn of the event loop. */
let turn: { readonly sinceMs: number; readonly ended: Promise<void> } | undefined;

/**
 * Runs a short system call in the main thread. An `await` alone lets no timer and no socket run, so
 * a loop over thousands of files would hold up the pings. Such a loop waits here for the next
 * turn.
 */
export async function inMainThread<T>(call: () => T): Promise<T> {
  for (;;) {
    const nowMs = performance.now();
    turn ??= { sinceMs: nowMs, ended: setImmediate().then(() => (turn = undefined)) };
    if (nowMs - turn.sinceMs < BUSY_MS_MAX) return call();
    await turn.ended;
  }
}
