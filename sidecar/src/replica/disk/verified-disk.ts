import type { ImagePath } from "../../log/format/entry.ts";
import type { ImageState } from "../../log/format/image-state.ts";

/** What the verification of a member's disk needs from the member's current role. */
export interface VerifiedDisk {
  /** The files that the disk must hold. */
  readonly image: Pick<ImageState, "files">;
  /**
   * Checks a file again that differed from `image`, and reports it to `KnownDamage`, unless a
   * regular change in the meantime explains the difference.
   */
  confirm(path: ImagePath, signal: AbortSignal): Promise<void>;
}
