import type { MasterExit } from "../master.ts";
import { SILENT_MS_MAX } from "../standby/role-aware.ts";
import type { FailoverRecord } from "./failover-record.ts";

/** What the roles report for the status and for the exit code. */
export class StatusRecord {
  failovers: readonly FailoverRecord[] = [];
  masterExit: MasterExit | undefined;
  /** Of the master in place. */
  restarts = 0;
  fencedTotal = 0;
  handedOverEpoch: number | undefined;
  /** Monotonic, while the master of this primary is starting. */
  startingSinceMs: number | undefined;
  /** How long the master last took on this member until it was healthy. */
  lastStartMs: number | undefined;
  /** When a primary's master first and last said that it loads. Monotonic. */
  #load: { readonly sinceMs: number; readonly lastMs: number } | undefined;

  /** A master can pass its health check, or have none, while it still loads as primary. */
  loadingSinceMs(nowMs: number): number | undefined {
    return nowMs - (this.#load?.lastMs ?? -Infinity) < SILENT_MS_MAX
      ? this.#load?.sinceMs
      : undefined;
  }

  roleAsked(loadsAsPrimary: boolean, nowMs: number): void {
    const sinceMs = this.loadingSinceMs(nowMs) ?? nowMs;
    this.#load = loadsAsPrimary ? { sinceMs, lastMs: nowMs } : undefined;
  }
}
