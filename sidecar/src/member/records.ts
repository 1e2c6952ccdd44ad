import type { FailoverRecord } from "./status/failover-record.ts";
import type { Halt } from "./rules/halt-reasons.ts";

/** What the member keeps across restarts. */
export interface MemberRecords {
  /** Returns the stored halt of an earlier run, or undefined if there is none. */
  readHalt(): Promise<Halt | undefined>;
  /** Stores the halt, so that it survives a restart. */
  writeHalt(halt: Halt): Promise<void>;
  /** Deletes the stored halt. */
  clearHalt(): Promise<void>;
  /**
   * Records this run's nonce. Returns those of earlier runs in this data directory, newest first.
   */
  beginRun(nonce: string): Promise<readonly string[]>;
  /** Returns the stored failovers, oldest first. */
  readFailovers(): Promise<readonly FailoverRecord[]>;
  /** Replaces the stored failovers. */
  writeFailovers(records: readonly FailoverRecord[]): Promise<void>;
}
