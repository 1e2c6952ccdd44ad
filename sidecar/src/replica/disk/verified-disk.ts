import type { ReplicatedPath } from "../../log/format/entry.ts";
import type { FileSet } from "../../log/format/file-set.ts";

/** What the verification of a member's disk needs from the member's current role. */
export interface VerifiedDisk {
  /** The files that the disk must hold. */
  readonly fileSet: Pick<FileSet, "files">;
  /**
   * Checks a file again that differed from `fileSet`, and reports it to `KnownDamage`, unless a
   * regular change in the meantime explains the difference.
   */
  confirm(path: ReplicatedPath, signal: AbortSignal): Promise<void>;
}
