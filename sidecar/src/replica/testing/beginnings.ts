import type { Beginning } from "../reconcile/reconciled.ts";

/** What each `bootstrap.type` allows in a cluster without a founder. */
export const BEGINNINGS = {
  New: { mayBeEmpty: true, mayAdopt: false, mayPredate: false },
  Adopt: { mayBeEmpty: false, mayAdopt: true, mayPredate: true },
} as const satisfies Record<string, Beginning>;
