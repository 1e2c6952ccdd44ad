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

/** What standbys download before a checkpoint takes effect. */
interface NamedUploads {
  /** Of the last `upload` entry. */
  readonly slot: number;
  /** When a standby with the primary's link will have them, monotonic. */
  readonly expectedMs: number;
}

/** Resolves when the standbys have the uploads, or make no progress. */
export type UntilDownloaded = (uploads: NamedUploads, signal: AbortSignal) => Promise<void>;

export interface UploadStatus {
  /** Tables that are not uploaded. A write waits for these only if WAL can't replace it. */
  readonly tableLagBytes: number;
  /** How long they will take at the rate so far. */
  readonly tableSecondsLeft?: number | undefined;
  /** Set while the bucket has no database yet, so that no barrier returns. */
  readonly firstUpload?: { readonly doneBytes: number; readonly totalBytes: number } | undefined;
  /** Of files in this epoch, also of those that the bucket had already. It shows progress. */
  readonly uploadedBytes: number;
}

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
