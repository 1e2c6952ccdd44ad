import type { Clock } from "../../../base/clock.ts";
import type { FileSystem } from "../../../base/file-system.ts";
import type { Logger } from "../../../base/logger.ts";
import type { Random } from "../../../base/random.ts";
import type { Problems } from "../../../base/problems.ts";
import type { Bucket } from "../../../bucket/bucket.ts";
import type { ImageState } from "../../../log/format/image-state.ts";
import type { LogWriter } from "../../../log/log-types.ts";
import type { Progress } from "../../disk/progress.ts";

export type CheckpointReason =
  | "Start"
  | "Reopen"
  | "Interval"
  | "Options"
  | "WalBytes"
  | "OnDemand"
  | "Gap"
  | "Repair"
  | "Stop";

/** Every method returns at once. */
export interface CheckpointMetrics {
  tableUploaded(bytes: number, reused: boolean): void;
  checkpointed(reason: CheckpointReason, tookMs: number): void;
}

/** Where snapshots go (log/snapshots). */
export interface SnapshotStore {
  put(image: ImageState, signal: AbortSignal): Promise<void>;
}

/** What uploads and snapshots are made with. */
export interface TransferDeps {
  readonly fs: FileSystem;
  readonly clock: Clock;
  readonly random: Random;
  readonly bucket: Bucket;
  readonly writer: LogWriter;
  readonly logger: Logger;
  readonly problems: Problems;
  readonly progress: Progress;
  readonly metrics: CheckpointMetrics;
}
