export interface DatabaseConfig {
  readonly path: string;
  /** Equal to `path` without a separate WAL directory. */
  readonly walPath: string;
  readonly walDisabled: boolean;
  /** `Recycled`: old WAL files are overwritten under new numbers (`recycle_log_file_num`). */
  readonly walStyle: "Plain" | "Recycled" | "Compressed";
  /** Size at which a new MANIFEST starts. */
  readonly manifestBytesMax: number;
  /**
   * Whether recovery flushes memtables (RocksDB's default) or keeps the WALs
   * (`avoid_flush_during_recovery`).
   */
  readonly flushesOnOpen: boolean;
  readonly atomicFlush: boolean;
  /** Two-phase commit (`allow_2pc`). */
  readonly twoPhase: boolean;
  /** Each table has a blob file. */
  readonly blobs?: boolean;
  /** Share of writes that are visible half done for a moment. */
  readonly tornShare: number;
  /** Share of WAL writes that are followed by a sync. */
  readonly syncShare: number;
}
