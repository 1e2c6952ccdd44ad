import type { ImagePath } from "../../log/format/entry.ts";
import type { ParsedManifests } from "../disk/database/parsed-manifests.ts";
import { KnownDamage } from "../disk/known-damage.ts";
import { PrimaryState } from "../disk/primary-state.ts";
import type { ImageState } from "../../log/format/image-state.ts";
import type { Layout } from "../disk/files/layout.ts";
import type {
  CheckpointMetrics,
  SnapshotStore,
  TransferDeps,
  UntilDownloaded,
} from "./checkpoint/checkpoint-types.ts";
import type { Identities } from "../disk/local-state.ts";

/** The user's configuration of shipping, validated. */
export interface ShipConfig {
  readonly layout: Layout;
  readonly wal: {
    /**
     * A WAL byte waits at most this long before its put begins.
     */
    readonly maxDelayMs: number;
    /** Past this, files that only our links retain are given up, and a checkpoint replaces them. */
    readonly maxRetainedBytes: number;
  };
  readonly checkpoint: {
    readonly intervalMs: number;
    /** A checkpoint is due once this much WAL was shipped since the last one. */
    readonly walBytes: number;
  };
  /** Tables uploaded at a time. */
  readonly transfer: { readonly parallel: number };
  /**
   * Writes may wait for so many bytes of new tables. More are uploaded before a checkpoint needs
   * them, and standbys download them before it takes effect (docs/decisions/0060).
   */
  readonly backlogBytesMax: number;
  /** The most bytes in an entry's body before compression, up to ENTRY_BODY_BYTES_MAX. */
  readonly entryBodyBytesMax: number;
  /** The size of the chunks of extra files, a multiple of 64. All their limits scale with it. */
  readonly chunkBytes: number;
  /** With `durability: OnSync`: where the library in the master lists its writes. */
  readonly writeListDirectory?: string | undefined;
  /**
   * The next snapshot stores a WAL or MANIFEST as a base object if it began more than this many
   * slots ago. Then the log can be trimmed.
   */
  readonly baseAfterSlots: number;
  /**
   * It also does if a restore would read this many bytes of the log for the file, and several times
   * its size.
   */
  readonly baseAfterBytes: number;
}

export const shipDefaults: Omit<ShipConfig, "layout"> = {
  wal: { maxDelayMs: 500, maxRetainedBytes: 8 * 1024 ** 3 },
  checkpoint: { intervalMs: 300_000, walBytes: 256 * 1024 ** 2 },
  transfer: { parallel: 4 },
  backlogBytesMax: 4 * 1024 ** 2,
  entryBodyBytesMax: 8 * 1024 ** 2,
  chunkBytes: 1024 ** 2,
  baseAfterSlots: 4096,
  baseAfterBytes: 16 * 1024 ** 2,
};

/** Every method returns at once. */
export interface ShipMetrics extends CheckpointMetrics {
  walShipped(database: string, bytes: number): void;
  gapFound(database: string): void;
  databaseRemoved(database: string): void;
}

export interface ShipDeps extends TransferDeps {
  readonly metrics: ShipMetrics;
  /** The state of the log at this epoch's claim. */
  readonly image: ImageState;
  /** A file that still has its identity has the content of `image`, so it is not read. */
  readonly identities: Identities;
  readonly snapshots: SnapshotStore;
  readonly state: Pick<PrimaryState, "save" | "saveCovered">;
  readonly damage: KnownDamage;
  readonly manifests: ParsedManifests;
  /** A file differs from the image, but the master may have replaced it. */
  readonly onDiffers: (file: ImagePath) => void;
  readonly untilDownloaded?: UntilDownloaded | undefined;
  /** Does a process hold RocksDB's lock on this file? */
  readonly isLocked: (path: string) => boolean;
  /** Returns the name of this member, and the names and addresses of its host. */
  readonly ownNames: () => readonly string[];
  /**
   * Called before a cut with a substitute is shipped (database-use.ts). It rejects to forbid that.
   */
  readonly untilWritesCount: (signal: AbortSignal) => Promise<void>;
  /** Whether a client may be waiting for the barrier of the current cut. */
  readonly mayHaveClient: (signal: AbortSignal) => Promise<boolean>;
  /** Moves files and directories to quarantine. `why` ends the sentence that is logged. */
  readonly quarantine: (paths: readonly string[], why: string) => Promise<void>;
}
