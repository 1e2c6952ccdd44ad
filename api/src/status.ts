import * as z from "zod";
import type { Problem } from "./problems.ts";

const names = z.array(z.string()).readonly();
const position = z.object({ slot: z.number(), chain: z.string().optional() });

/** How a member became primary, and how many milliseconds each part took. */
const failover = z.object({
  kind: z.string().optional(),
  cause: z.string(),
  from: z.string().optional(),
  to: z.string(),
  epoch: z.number(),
  slot: z.number().optional(),
  atWallMs: z.number(),
  detectMs: z.number().optional(),
  leaseMs: z.number().optional(),
  drainMs: z.number().optional(),
  claimMs: z.number().optional(),
  openMs: z.number().optional(),
  firstWriteMs: z.number().optional(),
});

/** The newest restore in place. */
const lastUndo = z.object({
  time: z.string(),
  /** The state that it has replaced, and so the slot that takes it back. */
  fromSlot: z.number(),
  /** For people, like "slot 717" or "the backup before-upgrade". */
  to: z.string(),
});

/** A later version may know more sources, so they are not checked. */
const problem = z
  .object({
    source: z.string(),
    severity: z.string(),
    code: z.string(),
    message: z.string(),
    since: z.string(),
  })
  .pipe(z.custom<Problem>());

/** The largest of the extra files that the primary must upload before new writes are durable. */
const awaitedFile = z.object({
  /** Relative to the data directory. */
  path: z.string(),
  /** The size of the whole file. */
  bytes: z.number(),
  /** How many more files the writes wait for. */
  otherFiles: z.number(),
  /** How long the writes have waited for extra files. */
  seconds: z.number(),
});

export const shipSchema = z.object({
  durable: position.optional(),
  durableLagSeconds: z.number(),
  durableLagBytes: z.number().optional(),
  tableLagBytes: z.number().optional(),
  tableSecondsLeft: z.number().optional(),
  /** Only while the bucket has no database yet, so that no barrier returns. */
  firstUpload: z.object({ doneBytes: z.number(), totalBytes: z.number() }).optional(),
  awaitedFile: awaitedFile.optional(),
  unprotectedFiles: z.array(z.unknown()).readonly().optional(),
  retainedBytes: z.number().optional(),
  lastCheckpointSlot: z.number().optional(),
  lastCheckpointWallMs: z.number().optional(),
  gaps: z.number().optional(),
  uploadedBytes: z.number().optional(),
});

/** Data on this disk that the log lacks. It stays until a person removes it. */
const quarantines = z.object({
  count: z.number(),
  /** The path of its directory. */
  newest: z.string().optional(),
  /** False unless the member is a standby: its disk may have more that the log lacks. */
  isComplete: z.boolean(),
});

/**
 * From the master's start as primary to its first successful health check. `elapsedMs` also counts
 * until a pod is ready, and while a role-aware master loads.
 */
const masterStart = z.object({
  /**
   * Only while a start runs. The member ends one that makes no progress, so a program that waits
   * for the master needs no time limit of its own while this is set.
   */
  elapsedMs: z.number().optional(),
  /** The last complete start in this run of the member. Missing without a health check. */
  lastMs: z.number().optional(),
});

/** What a client would find in the pod of a primary. */
const serving = z.object({
  /** The TCP ports on which other pods can reach this pod. */
  ports: z.array(z.number()).readonly().optional(),
  /** Ports on which a connection has waited for 3 s without being accepted. */
  hungPorts: z.array(z.number()).readonly().optional(),
  /** Ports on which this run has accepted a connection. It is checked only while others wait. */
  usedPorts: z.array(z.number()).readonly().optional(),
  /** The open databases, relative to the data directory. Missing: too many to report. */
  databases: names.optional(),
  /** From the master's start until it served. Missing: it has not served yet. */
  startMs: z.number().optional(),
  /** Why it doesn't serve. After the start, this is checked only on a canary. */
  problem: z.string().optional(),
});

/** The comparison of this disk's files with the log, which runs in the background. */
const verification = z.object({
  /** When the last complete pass ended. */
  completed: z.string().optional(),
  /** Tables that are damaged and not repaired yet. */
  damaged: names,
  /** Number of repaired files since the process started. */
  repaired: z.number(),
  /** Damaged tables in the bucket that this primary could not replace. */
  damagedObjects: names,
  /** The last time that this primary found objects missing in the bucket. */
  lastLoss: z
    .object({
      noticed: z.string(),
      objects: z.number(),
      isRepaired: z.boolean(),
      slots: z.object({ from: z.number(), through: z.number() }).optional(),
    })
    .optional(),
});

/** Requests to the bucket in a month, at the rate of the last minute. */
const requests = z.object({
  /** Includes listings, which have the same price. */
  puts: z.number(),
  gets: z.number(),
  /** On the primary, why it puts: `Barriers`, `NoTails`, `Wal` or `Idle`. */
  cause: z.string().optional(),
});

/**
 * The answer of `GET /v1/status` (docs/reference/http.md). Later versions only add fields, and a
 * reader requires as few as it can. Times in strings are ISO 8601.
 */
export const statusSchema = z.object({
  cluster: z.string().optional(),
  /** Missing until the bucket was reached. */
  clusterUid: z.string().optional(),
  member: z.string().optional(),
  role: z.enum(["Syncing", "Standby", "Promoting", "Primary", "Fencing", "Halted"]),
  roleVersion: z.number().optional(),
  reason: z.string(),
  /** The epoch of the newest claim that this member has seen; 0 if there is none. */
  epoch: z.number(),
  writable: z.boolean().optional(),
  /** When the member got its role. */
  since: z.string(),
  primary: z.string().optional(),
  position: position.optional(),
  ship: shipSchema.optional(),
  halt: z
    .object({
      reason: z.string(),
      message: z.string().optional(),
      code: z.string().optional(),
      hint: z.string().optional(),
      details: z.record(z.string(), z.unknown()).optional(),
      atWallMs: z.number().optional(),
      meaning: z.string().optional(),
      remedy: z.string(),
      advice: z.string().optional(),
    })
    .optional(),
  /** Everything that is wrong now. The first one explains most. */
  problems: z.array(problem).readonly().optional(),
  /** A standby: up to 20 files that the log has, and that it would remove from there as primary. */
  excludedFiles: names.optional(),
  /** The primary, a minute after its start: the time of the oldest snapshot that it keeps. */
  oldestSnapshotWallMs: z.number().optional(),
  /** In a pod: the values in use of the settings that change without a restart. */
  settings: z.record(z.string(), z.unknown()).optional(),
  /** Whether the writes that this primary's master acknowledges are durable. */
  acknowledgedWrites: z
    .object({
      /** True only with the state `Protected`. */
      durable: z.boolean(),
      /** `Protected`, `Unprotected`, `Async`, `Unknown` (no proof yet) or `Idle` (no write yet). */
      state: z.string().optional(),
      reason: z.string(),
      message: z.string().optional(),
      /** What a failover may lose or change, although it may be harmless. */
      cautions: names.optional(),
    })
    .optional(),
  lastFailover: failover.optional(),
  failovers: z.array(failover).readonly().optional(),
  /** Missing while the member syncs. */
  lastUndo: lastUndo.optional(),
  /** Only while this member downloads the target of a restore in place. */
  undoDownload: z.object({ doneBytes: z.number(), totalBytes: z.number() }).optional(),
  verification: verification.optional(),
  masterRunning: z.boolean().optional(),
  /** This primary stops its master, so clients are not served. */
  isStopping: z.boolean().optional(),
  masterStart: masterStart.optional(),
  /** Without one, a master that hangs may go unnoticed. */
  hasHealthCheck: z.boolean().optional(),
  /** This primary's Kubernetes Lease has run out, and only the log keeps it alive. */
  isWithoutLease: z.boolean().optional(),
  /** The standby that takes over within `failover.detection`, or why there is none. */
  successor: z
    .object({
      member: z.string().optional(),
      hasTails: z.boolean().optional(),
      problem: z.object({ reason: z.string(), message: z.string() }).optional(),
      isInOtherZone: z.boolean().optional(),
      grantAgeSeconds: z.number().optional(),
      drops: z.number().optional(),
      waitsFor: names.optional(),
      tailOf: z.string().optional(),
    })
    .optional(),
  /** This standby would become primary if the current one ended now. */
  canTakeOver: z.boolean().optional(),
  /** The code of the error that says why it would not. */
  ineligibleReason: z.string().optional(),
  /** A standby: the size of the tables that it downloads in advance, and doesn't have yet. */
  downloadLagBytes: z.number().optional(),
  logReadSecondsAgo: z.number().optional(),
  /** In a pod: the last put that the operator has asked for, and when it was sent. Empty: none. */
  trialPut: z.object({ isOk: z.boolean(), secondsAgo: z.number() }).partial().optional(),
  /** A switchover to this member may still go back, because its master is only starting. */
  isCompletingSwitchover: z.boolean().optional(),
  /** The last epoch that this member has begun to end for a switchover or an undo. */
  handedOverEpoch: z.number().optional(),
  /** The newest one that this member has read in the log. `cause` is a `FailureCause`. */
  failedCanary: z
    .object({ member: z.string(), epoch: z.number(), cause: z.string(), reason: z.string() })
    .optional(),
  /** Only for a primary in a pod. */
  serving: serving.optional(),
  /** Missing until they were listed. */
  quarantines: quarantines.optional(),
  /** This member's own. Missing with a folder as the bucket, and until 20 s after the start. */
  requests: requests.optional(),
  masterRestarts: z.number().optional(),
  fencedTotal: z.number().optional(),
  roleHistory: z
    .array(z.object({ role: z.string(), reason: z.string(), since: z.string() }))
    .readonly()
    .optional(),
  bucket: z.string().optional(),
  version: z.string().optional(),
  pid: z.number().optional(),
  started: z.string().optional(),
});

/** What a member last said about itself. */
const clusterMember = z.object({
  name: z.string(),
  /** As in the status, or `Stopped`. */
  role: z.string(),
  canTakeOver: z.boolean(),
  /** A primary that reports an error, or whose master is starting. */
  isFailing: z.boolean().optional(),
  slot: z.number().optional(),
  requests: requests.optional(),
  ageSeconds: z.number(),
  /** Its next record is overdue, so the other fields may be wrong. */
  isSilent: z.boolean(),
});

/** The answer of `GET /v1/members`. Empty on Kubernetes, where the resource lists them. */
export const memberListSchema = z.object({
  members: z.array(clusterMember).readonly().optional(),
  /** Why they can't be listed. */
  error: z.string().optional(),
});

type Status = z.output<typeof statusSchema>;
type AlwaysSent =
  | "cluster"
  | "member"
  | "roleVersion"
  | "writable"
  | "problems"
  | "failovers"
  | "masterRunning"
  | "isWithoutLease"
  | "canTakeOver"
  | "isCompletingSwitchover"
  | "masterRestarts"
  | "fencedTotal"
  | "roleHistory"
  | "bucket"
  | "version"
  | "pid"
  | "started";

/** What a member of this version answers. */
export type StatusDocument = Status & { [Name in AlwaysSent]: NonNullable<Status[Name]> };
export type AwaitedFile = z.output<typeof awaitedFile>;
export type ClusterMember = z.output<typeof clusterMember>;
export type MemberList = z.output<typeof memberListSchema>;
export type Quarantines = z.output<typeof quarantines>;
export type MasterStart = z.output<typeof masterStart>;
export type Requests = z.output<typeof requests>;
export type Serving = z.output<typeof serving>;
