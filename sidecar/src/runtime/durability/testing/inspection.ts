import type { Inspection } from "../master-inspector.ts";

/** The inspection of a master that has a database open. */
export function inspection(findings: Partial<Inspection> = {}): Inspection {
  return {
    hasDatabase: true,
    manualWalFlush: [],
    outside: [],
    outsideDatabases: [],
    syncEachWrite: [],
    mapped: [],
    hasIoUring: false,
    hidden: [],
    ...findings,
  };
}
