import type { ImagePath } from "../../log/format/entry.ts";
import type { ImageState } from "../../log/format/image-state.ts";

/** A member's disk, as its current role uses it. */
export interface VerifiedDisk {
  /** The files that the disk must hold. */
  readonly image: Pick<ImageState, "files">;
  /**
   * A file differed from `image`. Finds out whether it has only changed in the meantime, and
   * reports it to `KnownDamage` if not.
   */
  confirm(path: ImagePath, signal: AbortSignal): Promise<void>;
}
