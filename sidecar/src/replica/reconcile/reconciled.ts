import type { Position } from "../../log/format/entry.ts";
import type { FileSet } from "../../log/format/file-set.ts";

/** The ways in which this member may initialize the cluster, while the log has no files. */
export interface Beginning {
  /** Whether it may initialize the cluster without data. */
  readonly mayBeEmpty: boolean;
  /** Whether it may initialize the cluster with the data on its disk. */
  readonly mayAdopt: boolean;
  /**
   * Whether the data may be older than the cluster. A log without files must then not replace it.
   */
  readonly mayPredate: boolean;
}

/** The result of comparing this member's disk with the log. */
export type Reconciled =
  /** The log and the disk are empty. The member waits to be elected. */
  | { readonly state: "Empty" }
  /**
   * The log has no files, the disk has databases, and the member may adopt them. The next claim
   * ships them. `fileSet` is empty, or has only claims of this member.
   */
  | { readonly state: "Adoptable"; readonly fileSet: FileSet }
  /** The disk holds exactly `fileSet`. */
  | {
      readonly state: "Following";
      readonly fileSet: FileSet;
      readonly how: "Followed" | "Restored" | "Rewound" | "Repaired";
      readonly quarantine?: QuarantineReport;
    }
  /**
   * This member was the last primary, and its disk may have writes that the log lacks. `fileSet` is
   * the end of the log. After a new claim the member can ship these writes. If another member
   * claims first, reconcile again. `mayBeClone`: a reboot looks like a clone of the volume on
   * another machine, whose original may still be the primary.
   */
  | { readonly state: "Ahead"; readonly fileSet: FileSet; readonly mayBeClone?: boolean };

/** Where a quarantine is, and how much WAL it has of each database that never reached the log. */
export interface QuarantineReport {
  readonly directory: string;
  readonly epoch: number;
  /** The last position that this disk and the log have in common. */
  readonly forkedAt: Position;
  readonly databases: readonly {
    readonly database: string;
    readonly walBytes: number;
    readonly records: number;
    readonly firstSequence: string;
    readonly lastSequence: string;
  }[];
}
