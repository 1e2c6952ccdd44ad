/**
 * The schemas of what a sidecar reports about itself over HTTP. The sidecar builds its responses
 * with these types, and its clients parse the responses with these schemas.
 */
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
  earlierMs: z.number().optional(),
  stopMs: z.number().optional(),
  detectMs: z.number().optional(),
  leaseMs: z.number().optional(),
  drainMs: z.number().optional(),
  claimMs: z.number().optional(),
  openMs: z.number().optional(),
  serviceMs: z.number().optional(),
  firstWriteMs: z.number().optional(),
  firstReplyMs: z.number().optional(),
});

/** The newest restore in place. */
const lastUndo = z.object({
  time: z.string(),
  /** The slot of the state that the undo replaced. Restoring this slot reverts the undo. */
  fromSlot: z.number(),
  /** The target of the undo for people, such as "slot 717" or "the backup before-upgrade". */
  to: z.string(),
});

/** A `Problem`. Any source is accepted, because a later version may add sources. */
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

/** The primary's progress in uploading ("shipping") its master's writes to the bucket. */
export const shipSchema = z.object({
  durable: position.optional(),
  durableLagSeconds: z.number(),
  durableLagBytes: z.number().optional(),
  /** How far the successor's tail may be behind the master. Set only while there are tails. */
  successorLagSeconds: z.number().optional(),
  tableLagBytes: z.number().optional(),
  tableSecondsLeft: z.number().optional(),
  /** The progress of the first upload. Set while the bucket has no database, so barriers wait. */
  firstUpload: z.object({ doneBytes: z.number(), totalBytes: z.number() }).optional(),
  awaitedFile: awaitedFile.optional(),
  unprotectedFiles: z.array(z.unknown()).readonly().optional(),
  retainedBytes: z.number().optional(),
  lastCheckpointSlot: z.number().optional(),
  lastCheckpointWallMs: z.number().optional(),
  gaps: z.number().optional(),
  uploadedBytes: z.number().optional(),
});

/**
 * The acknowledged writes that only the primary and its successor have. The primary reports it
 * while the bucket is unavailable or far behind.
 */
const backlog = z.object({
  bytes: z.number(),
  /** The limit: `barrier.maxBacklog`, or less if a disk or the successor's setting allows no more. */
  maxBytes: z.number(),
  /** The age of the oldest of these writes. */
  ageSeconds: z.number(),
  /** True if the bucket takes entries, so that the backlog is being uploaded. */
  isUploading: z.boolean(),
  /** The time until writes must wait, at their present rate and without uploads. Missing if never. */
  roomSeconds: z.number().optional(),
});

/** Data on this disk that the log lacks. It stays until a person removes it. */
const quarantines = z.object({
  count: z.number(),
  /** The path of the newest quarantine's directory. */
  newest: z.string().optional(),
  /** True only on a standby. In other roles, the disk may hold more data that the log lacks. */
  isComplete: z.boolean(),
});

/**
 * The time from the master's start as primary to its first successful health check. `elapsedMs`
 * also counts until the pod is ready, and while a hot standby's master loads its state.
 */
const masterStart = z.object({
  /**
   * How long the current start has taken so far, if one is in progress. The member aborts a start
   * that makes no progress, so a program that waits for the master needs no timeout of its own
   * while this is set.
   */
  elapsedMs: z.number().optional(),
  /** How long the last complete start under this sidecar took. Missing without a health check. */
  lastMs: z.number().optional(),
});

/** What a client would find in the pod of a primary. */
const serving = z.object({
  /** The TCP ports on which other pods can reach this pod. */
  ports: z.array(z.number()).readonly().optional(),
  /** Ports on which a connection has waited for 3 s without being accepted. */
  hungPorts: z.array(z.number()).readonly().optional(),
  /**
   * Ports on which the master has accepted a connection since it started. This is checked only
   * while other connections wait.
   */
  usedPorts: z.array(z.number()).readonly().optional(),
  /** The time from the master's start until it served. Missing if it has not served yet. */
  startMs: z.number().optional(),
  /** Why the master doesn't serve. After the start, this is checked only on a canary. */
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

/** The number of bucket requests per month, extrapolated from the last minute. */
const requests = z.object({
  /** PUT and LIST requests, which have the same price. */
  puts: z.number(),
  gets: z.number(),
  /** On the primary: what causes its PUT requests. `Barriers`, `NoTails`, `Wal` or `Idle`. */
  cause: z.string().optional(),
});

/**
 * The response of `GET /v1/status` (docs/reference/http.md). Later versions only add fields, and
 * this schema requires as few as it can. Times in strings are ISO 8601.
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
  /** Everything that is wrong now. Likely causes come before their effects. */
  problems: z.array(problem).readonly().optional(),
  /**
   * On a standby: up to 20 files in the log that this member excludes, and would therefore remove
   * from the log as primary.
   */
  excludedFiles: names.optional(),
  /** On the primary, from a minute after its start: the time of the oldest retained snapshot. */
  oldestSnapshotWallMs: z.number().optional(),
  /** In a pod: the current values of the settings that can change without a restart. */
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
  /** The progress while this member downloads the target of a restore in place. */
  undoDownload: z.object({ doneBytes: z.number(), totalBytes: z.number() }).optional(),
  verification: verification.optional(),
  masterRunning: z.boolean().optional(),
  /** True while this primary is stopping its master, so that clients are not served. */
  isStopping: z.boolean().optional(),
  masterStart: masterStart.optional(),
  /** Whether the master has a health check. Without one, a hang may go unnoticed. */
  hasHealthCheck: z.boolean().optional(),
  /** True if this primary's Kubernetes Lease has expired, and it renews only through the log. */
  isWithoutLease: z.boolean().optional(),
  /** The standby that takes over within `failover.detection`, or why there is none. */
  successor: z
    .object({
      member: z.string().optional(),
      hasTails: z.boolean().optional(),
      backlog: backlog.optional(),
      problem: z
        .object({ reason: z.string(), message: z.string(), seconds: z.number().optional() })
        .optional(),
      slowsWrites: z.boolean().optional(),
      isInOtherZone: z.boolean().optional(),
      grantAgeSeconds: z.number().optional(),
      drops: z.number().optional(),
      waitsFor: names.optional(),
      tailOf: z.string().optional(),
    })
    .optional(),
  /** Whether this standby could become primary if the current primary failed now. */
  canTakeOver: z.boolean().optional(),
  /** The error code that explains why this standby can't take over. */
  ineligibleReason: z.string().optional(),
  /** On a standby: the size of the tables that it downloads in advance and doesn't have yet. */
  downloadLagBytes: z.number().optional(),
  logReadSecondsAgo: z.number().optional(),
  /**
   * In a pod: the result and age of the last test PUT that the operator has requested with
   * `TRY_PUT_ANNOTATION`. The object is empty until there is a result.
   */
  trialPut: z.object({ isOk: z.boolean(), secondsAgo: z.number() }).partial().optional(),
  /**
   * True while a switchover to this member may still be reverted, because its master is starting.
   */
  isCompletingSwitchover: z.boolean().optional(),
  /** The last epoch in which this member began to step down for a switchover or an undo. */
  handedOverEpoch: z.number().optional(),
  /** This member's proxies take clients for the next primary. */
  isPassingClients: z.boolean().optional(),
  /** The last canary failure that this member has read in the log. `cause` is a `FailureCause`. */
  failedCanary: z
    .object({ member: z.string(), epoch: z.number(), cause: z.string(), reason: z.string() })
    .optional(),
  /** Only for a primary in a pod. */
  serving: serving.optional(),
  /** Missing until the member has listed its quarantines. */
  quarantines: quarantines.optional(),
  /** This member's requests. Missing if the bucket is a folder, and until 20 s after the start. */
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
  /** True for a primary that reports an error, or whose master is starting. */
  isFailing: z.boolean().optional(),
  slot: z.number().optional(),
  requests: requests.optional(),
  ageSeconds: z.number(),
  /** True if the member's next record is overdue, so that the other fields may be out of date. */
  isSilent: z.boolean(),
});

/** The response of `GET /v1/members`. Empty on Kubernetes, where the resource lists the members. */
export const memberListSchema = z.object({
  members: z.array(clusterMember).readonly().optional(),
  /** Why the members can't be listed. */
  error: z.string().optional(),
});

type Status = z.output<typeof statusSchema>;
/** The fields that this version always sends, although readers accept a status without them. */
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

/** The response of `GET /v1/status` as a member of this version sends it. */
export type StatusDocument = Status & { [Name in AlwaysSent]: NonNullable<Status[Name]> };
/** The extra file whose upload keeps new writes from becoming durable. */
export type AwaitedFile = z.output<typeof awaitedFile>;
/** The acknowledged writes that only the two tails have, while the bucket lags behind them. */
export type BacklogStatus = z.output<typeof backlog>;
/** What a member last reported about itself, as an element of `MemberList`. */
export type ClusterMember = z.output<typeof clusterMember>;
/** The response of `GET /v1/members`. */
export type MemberList = z.output<typeof memberListSchema>;
/** A summary of the quarantines on a member's disk. */
export type Quarantines = z.output<typeof quarantines>;
/** The durations of the master's current and last start. */
export type MasterStart = z.output<typeof masterStart>;
/** A member's estimated number of bucket requests per month. */
export type Requests = z.output<typeof requests>;
/** The ports that a primary's master has open in its pod, and whether it serves. */
export type Serving = z.output<typeof serving>;
