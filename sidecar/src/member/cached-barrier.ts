import type { ChangingFile } from "../replica/ship/source/cut.ts";

/**
 * The conditions under which a caller may reuse a successful barrier instead of calling it again.
 */
export interface CachedBarrier {
  /**
   * The files and directories to watch. While none of them has changed since before the barrier,
   * the next barrier has nothing to wait for. Empty if the result must not be reused.
   */
  readonly files: readonly ChangingFile[];
  /** How long the result may be reused. It is never longer than this member's leadership. */
  readonly leadershipMs: number;
}
