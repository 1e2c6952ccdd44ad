import type { Clock } from "../../../base/clock.ts";
import type { FileSystem } from "../../../base/file-system.ts";
import type { Logger } from "../../../base/logger.ts";
import type { Random } from "../../../base/random.ts";
import type { Problems } from "../../../base/problems.ts";
import type { Bucket } from "../../../bucket/bucket.ts";
import type { FileSet } from "../../../log/format/file-set.ts";
import type { LogWriter } from "../../../log/log-types.ts";
import type { Progress } from "../../disk/progress.ts";

/** Why a checkpoint is made, as log lines and metrics report it. */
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
export interface NamedUploads {
  /** The slot of the last `upload` entry that lists new objects. */
  readonly slot: number;
  /**
   * The monotonic time at which a standby with the primary's bandwidth will have downloaded them.
   */
  readonly expectedMs: number;
}

/** Waits until the standbys have downloaded the uploaded tables, or make no progress. */
export type UntilDownloaded = (uploads: NamedUploads, signal: AbortSignal) => Promise<void>;

/** The progress of the table uploads. */
export interface UploadStatus {
  /**
   * The size of the tables that are not uploaded yet. A write waits for them only if WAL can't
   * replace them.
   */
  readonly tableLagBytes: number;
  /** How long their upload will take at the rate so far. */
  readonly tableSecondsLeft?: number | undefined;
  /**
   * The progress of the upload while the bucket has no database yet. No barrier returns during it.
   */
  readonly firstUpload?: { readonly doneBytes: number; readonly totalBytes: number } | undefined;
  /**
   * The bytes of files uploaded in this epoch, including files that the bucket had already. Its
   * growth shows progress.
   */
  readonly uploadedBytes: number;
}

/** Receives the events of checkpoints that the metrics count. No method may block. */
export interface CheckpointMetrics {
  tableUploaded(bytes: number, reused: boolean): void;
  checkpointed(reason: CheckpointReason, tookMs: number): void;
}

/** Where snapshots go (log/snapshots). */
export interface SnapshotStore {
  put(fileSet: FileSet, signal: AbortSignal): Promise<void>;
}

/** The dependencies that the uploader and the snapshotter share. */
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
