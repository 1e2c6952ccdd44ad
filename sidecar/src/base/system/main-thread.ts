import { setImmediate } from "node:timers/promises";

const BUSY_MS_MAX = 10;

/** The current turn of the event loop: when its first call was made, and a promise of its end. */
let turn: { readonly sinceMs: number; readonly ended: Promise<void> } | undefined;

/**
 * Runs a short synchronous system call in the main thread. If such calls have kept the event loop
 * busy for 10 ms, it first lets the loop run. An `await` alone lets no timer and no socket run, so
 * a loop over thousands of files would hold up the pings.
 */
export async function inMainThread<T>(call: () => T): Promise<T> {
  for (;;) {
    const nowMs = performance.now();
    turn ??= { sinceMs: nowMs, ended: setImmediate().then(forgetTurn) };
    if (nowMs - turn.sinceMs < BUSY_MS_MAX) return call();
    await turn.ended;
  }
}

/** Resets the busy time, because the event loop has run. */
function forgetTurn(): void {
  turn = undefined;
}
