import type { AwaitedFile } from "../../../../api/src/status.ts";
import type { MetaMasterError } from "../../base/errors.ts";
import type { ImageState } from "../../log/format/image-state.ts";
import type { ChangingFile } from "./source/cut.ts";
import type { UnprotectedFile } from "./source/shipped-extra-files.ts";
import type { Position } from "../../log/format/entry.ts";
import type { Appended, Draft, LogWriter } from "../../log/log-types.ts";
import type {
  CheckpointReason,
  UntilDownloaded,
  UploadStatus,
} from "./checkpoint/checkpoint-types.ts";
import type { DatabaseActivity, NewestFiles } from "./source/database-activity.ts";
import type { LocalFailure } from "./failed-rounds.ts";
import type { DatabaseUse } from "./source/database-use.ts";

export type { BackgroundError, InfoLogResult } from "../../rocksdb/info-log.ts";

export type { CheckpointReason, UntilDownloaded, NewestFiles };

export interface ShipStatus extends UploadStatus {
  readonly durable: Position;
  /** Age of the oldest byte seen on disk that is not yet durable; 0 if none. */
  readonly durableLagSeconds: number;
  /** All bytes that are not uploaded yet, including `tableLagBytes`. */
  readonly durableLagBytes: number;
  readonly awaitedFile?: AwaitedFile | undefined;
  readonly unprotectedFiles: readonly UnprotectedFile[];
  readonly retainedBytes: number;
  readonly lastCheckpointSlot: number | undefined;
  readonly lastCheckpointWallMs: number | undefined;
  readonly gaps: number;
}

/** Bytes of WALs and extra files that are not durable. */
export function writeLagBytes(status: ShipStatus | undefined): number {
  return status === undefined ? 0 : status.durableLagBytes - status.tableLagBytes;
}

/** The log has everything that was on the disk at one moment. */
export interface ShippedCut {
  readonly position: Position;
  /** There was no database yet, or not all that `databases` lists. */
  readonly absent: MetaMasterError | undefined;
  readonly waitedMs: number;
}

/** Ships the primary's files for one epoch. */
export interface Shipper {
  /**
   * Resolves when it is finished, rejects when the signal aborts or the writer is fenced. Retries
   * transient errors and reports them as problems. If it could not begin it may be run again; once
   * it has ended it rejects with the same error at once.
   */
  run(signal: AbortSignal): Promise<void>;
  /**
   * All whole WAL records (and dependent MANIFEST edits) on the disk at the call are durable.
   * Rejects with the reason. `barrierRefusal` decides whether they may be acknowledged.
   */
  barrier(signal: AbortSignal): Promise<ShippedCut>;
  /** Call it before the barrier of a sync: a modification time may not show mapped writes. */
  fileSynced(inode: bigint | "All", isMapping: boolean): void;
  /** The files of a `CachedBarrier` (member/cached-barrier.ts). */
  changingFiles(): readonly ChangingFile[];
  readonly activity: Pick<DatabaseActivity, "writes" | "backgroundErrors">;
  /** Which of its databases the master has opened, and whether it has a substitute for one. */
  readonly databaseUse: Omit<
    DatabaseUse,
    "admit" | "filesToDiscard" | "mayHaveCopied" | "keepsInLog" | "keepsDatabase"
  >;
  checkpoint(reason: CheckpointReason, signal: AbortSignal): Promise<Position>;
  /** Before the master first starts on a disk that is ahead: makes all of its writes durable. */
  catchUp(signal: AbortSignal): Promise<void>;
  /**
   * The master has ended and will start again: makes its last writes durable. If it then only
   * recovers its databases, new WAL need not wait for a checkpoint. Rejects like `barrier`.
   */
  beforeRestart(signal: AbortSignal): Promise<void>;
  /** The master is started: a checkpoint may be required before more WAL. */
  masterStarting(): void;
  /**
   * The master has ended: ships its last records, and a checkpoint unless that has many new tables.
   * Resolves with the last durable position. `wasStopped`: it has not crashed, so it may have
   * removed a database on its way out. If `databaseUse.mustDiscard`, it ships nothing more, and
   * removes the substitute from the disk and the log.
   */
  finish(signal: AbortSignal, wasStopped?: boolean): Promise<Position>;
  /**
   * Another part of the primary made an entry durable. Only trims matter: they change what is
   * garbage.
   */
  othersStored(draft: Draft, appended: Appended): void;
  /** The state at the last durable entry. */
  readonly image: ImageState;
  /** Nothing more can be shipped in this epoch. */
  readonly hasEnded: boolean;
  /** Set while rounds keep failing for a reason on this machine, such as an unreadable file. */
  readonly localFailure: LocalFailure | undefined;
  readonly status: ShipStatus;
  readonly writer: LogWriter;
}
