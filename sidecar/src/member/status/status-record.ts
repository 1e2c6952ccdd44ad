import type { SuccessorStatus } from "../successor/successor-status.ts";
import type { LogWriter } from "../../log/log-types.ts";
import type { MasterExit } from "../master.ts";
import type { FailoverRecord } from "./failover-record.ts";

/** What the roles report for the status. No decision reads it. */
export class StatusRecord {
  /** The last error, while the member retries. */
  lastError: string | undefined;
  /** This standby takes part in the election. */
  canTakeOver = false;
  /** When the last successful poll of the log was sent, monotonic. */
  polledMs: number | undefined;
  /** Set on a standby. */
  successor: (() => SuccessorStatus) | undefined;
  /**
   * While this member appends without a term: after a late claim, or to release another run's
   * epoch.
   */
  writer: Pick<LogWriter, "position" | "lastError"> | undefined;
  failovers: readonly FailoverRecord[] = [];
  masterExit: MasterExit | undefined;
  /** Of the master in place. */
  restarts = 0;
  fencedTotal = 0;
}
