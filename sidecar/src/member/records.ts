import type { FailoverRecord } from "./status/failover-record.ts";
import type { Halt } from "./failures/halt-reasons.ts";

/** What the member keeps across restarts. */
export interface MemberRecords {
  /** The halt of an earlier run. */
  readHalt(): Promise<Halt | undefined>;
  writeHalt(halt: Halt): Promise<void>;
  clearHalt(): Promise<void>;
  /**
   * Records this run's nonce. Returns those of earlier runs in this data directory, newest first.
   */
  beginRun(nonce: string): Promise<readonly string[]>;
  /** Oldest first. */
  readFailovers(): Promise<readonly FailoverRecord[]>;
  writeFailovers(records: readonly FailoverRecord[]): Promise<void>;
}
