import type { Health } from "./status-view.ts";

/**
 * The plugin's exit codes. Scripts depend on them
 * (docs/operations/monitoring.md#the-kubectl-plugin).
 */
export const exitCodes = { ok: 0, failure: 1, usage: 2, paused: 3, interrupted: 130 } as const;

/** The exit code of `status` for each state of the cluster. */
export const healthCodes: Readonly<Record<Health, number>> = {
  Ready: exitCodes.ok,
  Starting: exitCodes.ok,
  Degraded: 3,
  NotDurable: 4,
  Down: 4,
  Unknown: 5,
  // The old StatefulSet may well serve, but nothing here observes it.
  AwaitingCutover: 5,
};
