import type { MasterExit } from "../master.ts";
import type { FailoverRecord } from "./failover-record.ts";

/** What the roles report for the status and for the exit code. No decision reads it. */
export class StatusRecord {
  failovers: readonly FailoverRecord[] = [];
  masterExit: MasterExit | undefined;
  /** Of the master in place. */
  restarts = 0;
  fencedTotal = 0;
}
