/**
 * The rule: any two of primary, successor and bucket keep the service going, and no third fault
 * loses an acknowledged write. Scenario `LongOutage` takes the bucket away, and adds one further
 * fault in each cell.
 */
import { cellsOf, type CellOf } from "../cells.ts";

/** The faults that end by themselves, with their lengths in ms. The same primary continues. */
export const hiccups = {
  None: 0,
  SuccessorFreezes: 2000,
  SuccessorFreezesLong: 30_000,
  SuccessorCrashes: 3000,
  SuccessorRestarts: 3000,
  ConnectionIsReset: 0,
  PairIsPartitioned: 20_000,
  SidecarFreezes: 4000,
  PrimaryFreezes: 20_000,
  MasterCrashes: 3000,
  /** Three failed checks, the grace period, and a start. */
  MasterHangs: 20_000,
  ThirdIsLost: 0,
  ApiServerFails: 0,
  BucketFlaps: 0,
} as const;

/** The faults that leave only one of the three. Writes continue when the bucket is back. */
export const losses = [
  "PrimaryIsLost",
  "SuccessorIsLost",
  "SidecarCrashes",
  "SuccessorReboots",
  "BothReboot",
  "PrimaryIsOlderCopy",
  "SuccessorIsOlderCopy",
  "OlderCopyIsFull",
  "OlderCopySeesBucketBriefly",
  "SizeLimit",
  "AgeLimit",
] as const;

/** The bucket returns only for some members. None of them may replace a pair that serves. */
export const intruders = [
  "ThirdSeesBucket",
  "NewThirdSeesBucket",
  "CloneOfPrimary",
  "CloneOfSuccessor",
] as const;

/**
 * Only the primary lacks the bucket, and its successor can't take over. The primary stays until its
 * backlog is full, and then the third member takes over.
 */
export const unfitSuccessors = ["SuccessorHasNoMaster", "SuccessorDiskIsFull"] as const;

const dimensions = {
  /**
   * With `OnlyPrimaryIsCutOff`, the successor takes over after a minute. With
   * `RebootedSuccessorSeesBucket`, it does so although it can't resume. With `DropIsUnanswered`,
   * the third member takes over from a primary that doesn't know that its drop has landed. With
   * `ThirdIsOld`, a standby of version 0.4.0 may take the primary for dead, so grants are no
   * lease.
   */
  fault: [
    ...(Object.keys(hiccups) as (keyof typeof hiccups)[]),
    ...losses,
    ...intruders,
    ...unfitSuccessors,
    "OnlyPrimaryIsCutOff",
    "RebootedSuccessorSeesBucket",
    "DropIsUnanswered",
    "ThirdIsOld",
  ],
  /** With `ReadOnly`, only PUT requests fail. */
  outage: ["Refused", "Silent", "ReadOnly"],
  election: ["Log", "Lease"],
  /** How long the bucket is unavailable before the further fault. */
  length: ["Minute", "Hours"],
} as const;

export type LongOutageCell = CellOf<typeof dimensions>;

/** All cells. Those with `Hours` take minutes to simulate, so they run only on request. */
export const longOutageCells: readonly LongOutageCell[] = cellsOf(dimensions);

export const lengthsMs = { Minute: 40_000, Hours: 2 * 3_600_000 } as const;

/** The limits of the cells `SizeLimit` and `AgeLimit`. */
export const limits = { SizeLimit: { maxBytes: 40_000 }, AgeLimit: { maxAgeMs: 10_000 } } as const;

/**
 * The time in which a successor replaces a primary that alone lacks the bucket: the minute, one
 * more test of the bucket, the detection time, and the upload.
 */
export const REPLACEMENT_MS = 110_000;
