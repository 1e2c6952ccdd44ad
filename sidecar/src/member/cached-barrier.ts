import type { ChangingFile } from "../replica/ship/source/cut.ts";

/** What a successful barrier says about the time after it. */
export interface CachedBarrier {
  /**
   * While none of these files and directories has changed since before the barrier, the next one
   * has nothing to wait for. Empty if that isn't certain.
   */
  readonly files: readonly ChangingFile[];
  /** How long this member can still prove that it is the primary. */
  readonly leadershipMs: number;
}
