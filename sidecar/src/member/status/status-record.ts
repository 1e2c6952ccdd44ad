import type { MasterExit } from "../master.ts";
import { SILENT_MS_MAX } from "../rules/hot-standby-times.ts";
import type { FailoverRecord } from "./failover-record.ts";

/** What the roles report for the status and for the exit code. */
export class StatusRecord {
  failovers: readonly FailoverRecord[] = [];
  masterExit: MasterExit | undefined;
  /** How often the master was restarted in place, without a failover. */
  restarts = 0;
  /** How often the master was paused. */
  pauses = 0;
  /** How often this member has lost leadership. */
  fencedTotal = 0;
  /** The last epoch that this member has begun to end for a switchover or an undo. */
  handedOverEpoch: number | undefined;
  /** When this primary's master began to start (monotonic). Undefined unless it is starting. */
  startingSinceMs: number | undefined;
  /** How long the master's last start on this member took, until it was healthy. */
  lastStartMs: number | undefined;
  /** When a primary's master first and last said that it loads. Monotonic. */
  #load: { readonly sinceMs: number; readonly lastMs: number } | undefined;

  /**
   * Returns since when the primary's master has been saying that it is loading (monotonic), or
   * undefined if it no longer says so. A loading master may pass its health check, or have none.
   */
  loadingSinceMs(nowMs: number): number | undefined {
    return nowMs - (this.#load?.lastMs ?? -Infinity) < SILENT_MS_MAX
      ? this.#load?.sinceMs
      : undefined;
  }

  /** Records whether the master said, when it asked for its role, that it is loading as primary. */
  recordRoleRequest(loadsAsPrimary: boolean, nowMs: number): void {
    const sinceMs = this.loadingSinceMs(nowMs) ?? nowMs;
    this.#load = loadsAsPrimary ? { sinceMs, lastMs: nowMs } : undefined;
  }
}
