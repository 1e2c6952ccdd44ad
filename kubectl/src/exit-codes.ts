import type { Health } from "./status-view.ts";

/** Scripts depend on them (docs/operations/kubectl.md). */
export const exitCodes = { ok: 0, failure: 1, usage: 2, paused: 3, interrupted: 130 } as const;

/** Exit codes of `status`. */
export const healthCodes: Readonly<Record<Health, number>> = {
  Ready: exitCodes.ok,
  Starting: exitCodes.ok,
  Degraded: 3,
  NotDurable: 4,
  Down: 4,
  Unknown: 5,
};
