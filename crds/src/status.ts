import * as z from "zod";
import { time } from "./field-types.ts";
import { runStatus } from "./run-status.ts";

export const conditionTypes = [
  "Ready",
  "PrimaryElected",
  "Replicating",
  "BucketReachable",
  "AcknowledgedWritesDurable",
  "Progressing",
  "Degraded",
  "Spread",
  "SuccessorReady",
] as const;
export type ConditionType = (typeof conditionTypes)[number];

/** Part of the API: alerts and scripts depend on them. */
export const conditionReasons = {
  Ready: {
    AllMembersReady:
      "True: clients can write through the Service, and all other members follow the primary.",
    MembersMissing: "True: clients can write, but fewer members are ready than desired.",
    SwitchingOver: "The primary changes as planned. After 30 s this counts as an outage.",
    NoPrimary: "There is no primary, so the service is down.",
    WaitingForTails:
      "There is no primary, and none can take over before one of the members in the message is back.",
    PrimaryNodeLost: "The primary doesn't answer, and its node has failed. The message names it.",
    PrimaryUnreachable:
      "Unknown: the Service leads to a member that doesn't answer the operator. No failure of its node is known.",
    MasterNotReady:
      "There is a primary, but its master isn't running, fails its readiness probe, listens on none of its ports, or accepts no connections.",
    NoEndpoint: "The Service is missing, or doesn't lead to the primary on all of its ports.",
    WrongEndpoint: "The Service sends clients to another address than the primary's.",
    WritesNotDurable:
      "Writes don't reach the bucket. False if they are known to wait for it, as with `OnSync` and `OnReply`, and otherwise Unknown.",
    ScaledToZero: "replicas is 0 and no pod runs. The message says where the data is.",
    ScalingToZero: "replicas is 0 and some pods are still stopping.",
    SpecInvalid: "No pod can be created from this spec. The message names the field.",
    TooLarge:
      "The operator doesn't manage this cluster, and doesn't know its state. See `Degraded`.",
  },
  PrimaryElected: {
    Elected: "There is a primary.",
    Electing: "There is no primary yet. A member can become primary.",
    LedElsewhere:
      "The cluster belongs to another namespace or Kubernetes cluster. The members here only follow its log. The message says how to move it here.",
    WaitingForTails: "No member can become primary before one of those in the message is back.",
    NoCandidate: "There is no primary, and no member can become one.",
    PrimaryUnreachable: "There was a primary, and the operator can't reach it.",
    ScaledToZero: "replicas is 0 and no pod runs.",
  },
  Replicating: {
    Following: "All standbys are up to date, or none is desired.",
    NoStandby: "No standby follows the primary.",
    StandbyLagging: "A standby is behind by more than `checkpoint.interval`.",
    WritesNotDurable: "The primary can't upload its writes to the bucket.",
    NoPrimary: "There is no primary.",
    SwitchingOver: "The primary changes as planned.",
    PrimaryUnreachable: "The operator can't reach the primary.",
  },
  BucketReachable: {
    Reachable:
      "The primary can read and write the bucket. Without a primary: a standby can read it.",
    BucketUnreachable:
      "The bucket can't be reached, so new writes are not durable. The message says whether only the primary is affected, and what to do.",
    BucketAccessDenied: "The bucket rejects the credentials, or they are missing.",
    Unknown: "No member reports whether it can reach the bucket.",
  },
  AcknowledgedWritesDurable: {
    OnReply:
      "Clients get no reply before everything that the master has written is durable, as `barrier.waitFor` defines it. This assumes that it writes before it answers.",
    OnSync:
      "Each fsync of the master returns only when everything that it has written is durable, as `barrier.waitFor` defines it.",
    LibraryNotLoaded:
      "The master's syncs don't reach the sidecar: the master was started without LD_PRELOAD, has file capabilities, or is statically linked. The message says what to do.",
    NoSyncYet:
      "No synced write was seen since the master started, or since it last changed a file without a sync.",
    NoReplyYet: "No reply of the master has passed the sidecar yet.",
    NeverSyncs:
      "The master changes replicated files without a sync. The message names them, and says what to do.",
    WritesOutside: "The master keeps data outside the data directory. The message names the files.",
    MappedFile:
      "The master writes to a file through a mapping, where a held reply may miss a change. Use `OnSync`, or exclude the file.",
    FileTooLarge:
      "The master writes to a file above 128 MiB, which is too large to compare at each barrier. Use smaller files, or exclude the file.",
    ManualWalFlush:
      "With `manual_wal_flush`, the master may answer before it writes to the WAL, so its replies can't be held until a write is in the bucket. Use `OnSync`, with a dynamically linked master.",
    FileNameUnsupported: "A file is not replicated, because the log can't hold its name.",
    Adopting:
      "Existing databases, or writes made during their first upload, are not in the bucket yet.",
    Async: "With `durability: Async`, only writes for which the master calls the barrier are safe.",
    NotInForce:
      "`durability` is `OnSync` or `OnReply`, but the primary's pod is older than this setting.",
    MasterStarting:
      "The primary's master is starting, or has opened no database in the data directory.",
    NoPrimary: "There is no primary.",
    SwitchingOver: "The primary changes as planned.",
    PrimaryUnreachable: "The operator can't reach the primary.",
  },
  Progressing: {
    Stable: "Nothing is changing.",
    Scaling: "Members are being added or removed.",
    Updating: "Pods are being replaced, usually to apply a new pod template or new volumes.",
    Reloading: "A member has not reported yet that it uses the settings of the spec.",
    UpdatePaused: "A rollout waits for you. The message says how to continue.",
    VolumeReplacementStopped:
      "A member doesn't work with its new volume, or can't get one, or its volume may have data that the log lacks. The other volumes stay. The message says what to do.",
    Resizing: "Volumes are growing.",
    SwitchingOver: "The primary is about to change as planned.",
    SwitchoverRefused:
      "A planned switchover can't be made, because the primary refuses it or no pod has the requested name. The message says why. The operator keeps trying.",
    DrainBlocked:
      "A member's node is being drained, but no other member can take over, or an evicted one isn't back.",
    ReplacementBlocked:
      "A pod must be replaced, but its successor would be refused or would find no node. The pod stays, and the message says why.",
    Deleting: "The resource is being deleted.",
  },
  Degraded: {
    AsExpected: "No problem is known.",
    TooLarge:
      "The resource, one of its objects, or its whole namespace is too large for the operator, which has stopped managing the cluster. Running members continue, and fail over.",
    SpecInvalid: "The spec is invalid and not applied. The message names the field.",
    ApplyRejected:
      "An object of the cluster can't be created or updated: the API server rejects it, or an object with that name belongs to something else. The spec is not applied.",
    RolloutFailed:
      "The new pod template has failed, and the members run the previous one. The message says why.",
    ServicePortClosed:
      "The primary doesn't listen on a port of `primaryService`, so the Service keeps its previous ports.",
    MemberHalted: "A member has halted and needs a decision. The message says which one.",
    NodeFailing:
      "The node of a member is not Ready, is gone, or no longer renews its Lease. The message names it.",
    MemberFailing:
      "A member reports an error, or its containers don't start or keep crashing. The message says why.",
    OutOfMemory:
      "A container ran out of memory and was killed in the last hour. The message names the limit to raise.",
    MemberUnreachable:
      "The operator can't reach a member that is running as far as Kubernetes knows. The message says whether its node works.",
    PodCreationFailed: "Kubernetes can't create a member's pod. The message says why.",
    VolumeUpdateFailed:
      "A volume can't grow, or its claim can't be changed. Most often the StorageClass lacks `allowVolumeExpansion`.",
    RecentFailover: "The primary failed less than five minutes ago, and another member took over.",
  },
  Spread: {
    SeparateNodes: "No two members share a node.",
    SharedNode: "Members share a node, so they fail together.",
    NotInPreferredZone: "No member is known to be in `primaryPlacement.preferredZone`.",
    NotScheduled: "No member has a node.",
  },
  SuccessorReady: {
    Named: "True: the primary has a successor on another node, and `barrier.waitFor` is in force.",
    NotNeeded: "`failover.detection` is 0s, or fewer than two members are desired.",
    NoSuccessor: "The primary has no successor, so a lost node costs a whole lease.",
    PeerPortBlocked:
      "The same, because standbys can't connect to port 8399 of the primary. Check NetworkPolicies and service meshes.",
    BarriersWaitForBucket:
      "There is a successor, but barriers wait for the bucket although `barrier.waitFor` is `Standby`. The message says why.",
    SuccessorOnSameNode:
      "The successor runs on the primary's node, so the loss of that node costs a whole lease.",
    TailsInOneZone:
      "The newest writes are only on two volumes in one zone. If that zone fails, the cluster waits for it.",
    WaitingForTails:
      "The primary and its successor are gone, and their volumes may have the only copies of acknowledged writes. The message names both, and says what to do.",
    NotReported: "Unknown: no primary reports its successor.",
  },
} as const satisfies Readonly<Record<ConditionType, Readonly<Record<string, string>>>>;

const condition = z
  .object({
    type: z
      .string()
      .max(316)
      .meta({ description: `type is one of ${conditionTypes.join(", ")}.` }),
    status: z
      .enum(["True", "False", "Unknown"])
      .meta({ description: "status is True, False or Unknown." }),
    reason: z.string().min(1).max(1024).meta({
      description: "reason is the cause of the status in one word, for programs.",
    }),
    message: z.string().max(32_768).meta({
      description: "message explains the status and, if something is wrong, what to do.",
    }),
    lastTransitionTime: time("lastTransitionTime is when the status last changed."),
    observedGeneration: z.int().min(0).optional().meta({
      description: "observedGeneration is the generation of the spec that the condition is about.",
      format: "int64",
    }),
  })
  .meta({ description: "One condition of the cluster." });

const position = {
  slot: z.int().min(-1).meta({
    description: "slot is a position in the log. -1 is the position before the first entry.",
    format: "int64",
  }),
};

const member = z
  .object({
    name: z.string().max(63).meta({ description: "name is the name of the pod." }),
    role: z
      .enum(["Unknown", "Syncing", "Standby", "Promoting", "Primary", "Fencing", "Halted"])
      .meta({
        description:
          "role is the role that the member reports, or Unknown if the operator can't reach it.",
      }),
    ...position,
    lagSeconds: z.number().min(0).optional().meta({
      description: "lagSeconds is how far the member is behind the primary.",
    }),
    since: time("since is when the member took this role.").optional(),
    message: z.string().max(1024).optional().meta({
      description: "message is the member's current error and what to do about it.",
    }),
  })
  .meta({ description: "One member of the cluster." });

const names = (description: string) =>
  z.array(z.string().max(63)).max(2).optional().meta({ description });

const successor = z
  .object({
    summary: z.string().max(63).meta({
      description: "summary is the successor, or else the reason of the condition SuccessorReady.",
    }),
    member: z.string().max(63).optional().meta({
      description: "member is the standby that takes over after failover.detection.",
    }),
    tails: names(
      "tails lists the members whose volumes may have the only copies of the newest acknowledged writes. While no member answers, it keeps its last value.",
    ),
    waitsFor: names(
      "waitsFor is set while no member can take over. One of these members must come back with its volume. It is empty if no intact volume is known.",
    ),
  })
  .meta({ description: "successor describes the standby that is connected to the primary." });

const lastFailover = z
  .object({
    from: z.string().max(63).optional().meta({ description: "from is the previous primary." }),
    to: z.string().max(63).meta({ description: "to is the new primary." }),
    cause: z.string().max(256).meta({ description: "cause is why the primary changed." }),
    epoch: z.int().min(1).meta({
      description: "epoch is the new primary's epoch.",
      format: "int64",
    }),
    time: time("time is when the new primary was ready."),
    milliseconds: z.record(z.string(), z.number()).meta({
      description:
        "milliseconds is the duration of each phase: detect, lease, drain, claim, open, firstWrite.",
      maxProperties: 16,
    }),
  })
  .meta({ description: "lastFailover describes the latest change of the primary." });

const lastRebalance = z
  .object({
    target: z.string().max(63).meta({ description: "target is the member that was chosen." }),
    time: time("time is when the operator chose it."),
    epoch: z.int().min(0).meta({
      description: "epoch is the epoch of the primary at that time.",
      format: "int64",
    }),
    generation: z.int().min(0).meta({
      description: "generation is the generation of the spec at that time.",
      format: "int64",
    }),
  })
  .meta({
    description:
      "lastRebalance is the latest move for primaryPlacement.rebalance. If its target isn't primary, the next one waits for a day or for a change of the spec.",
  });

const count = (description: string) => z.int().min(0).meta({ description, format: "int64" });

const rollout = z
  .object({
    change: z
      .string()
      .max(64)
      .meta({ description: "change is a digest of the spec that is tried." }),
    state: z.enum(["Preparing", "Proving", "Failed"]).meta({
      description:
        "state is Preparing until the canary is primary, and then Proving. Failed lasts until the spec changes.",
    }),
    member: z.string().max(63).optional().meta({ description: "member is the canary." }),
    epoch: count("epoch is the latest epoch of a primary with another template."),
    interruptions: count("interruptions counts the canary's terms that ended without a verdict."),
    startMs: count(
      "startMs is how long the master of the previous template took until it served.",
    ).optional(),
    unreachedSince: time(
      "unreachedSince is since when the canary's master serves, but its pod is no ready endpoint.",
    ).optional(),
    servingSince: time("servingSince is since when the canary serves clients.").optional(),
    servingEpoch: count("servingEpoch is the epoch in which it does.").optional(),
    failedAt: time("failedAt is when the operator saw the failure.").optional(),
    reason: z
      .string()
      .max(1024)
      .optional()
      .meta({ description: "reason is why the canary failed." }),
    lastLines: z.string().max(2048).optional().meta({
      description:
        "lastLines is the end of the failed master's log. To keep it out of the status, set terminationMessagePolicy: File in the master's container.",
    }),
  })
  .meta({ description: "rollout is set while the pod template of the spec is not proven." });

export const status = z
  .object({
    conditions: z
      .array(condition)
      .max(16)
      .optional()
      .meta({
        description: "conditions describe the current state of the cluster.",
        "x-kubernetes-list-type": "map",
        "x-kubernetes-list-map-keys": ["type"],
      }),
    observedGeneration: z.int().min(0).optional().meta({
      description: "observedGeneration is the generation of the spec that the status is about.",
      format: "int64",
    }),
    phase: z.string().max(64).optional().meta({
      description:
        "phase is the worst problem, or else what is in progress, in one word. Most words are reasons of the conditions, which programs should read instead.",
    }),
    replicas: z.int().min(0).optional().meta({
      description: "replicas is the number of pods.",
      format: "int32",
    }),
    readyReplicas: z.int().min(0).optional().meta({
      description:
        "readyReplicas is the number of members that are the primary or can take over from it.",
      format: "int32",
    }),
    selector: z.string().max(1024).optional().meta({
      description: "selector is the label selector of the pods, for the scale subresource.",
    }),
    primary: z.string().max(63).optional().meta({
      description: "primary is the name of the primary's pod.",
    }),
    epoch: z.int().min(0).optional().meta({
      description: "epoch is the primary's epoch. It grows with every change of the primary.",
      format: "int64",
    }),
    durable: z.object(position).optional().meta({
      description: "durable is the position up to which the log is in the bucket.",
    }),
    lag: z.string().max(32).optional().meta({
      description: "lag is the age of the oldest write that is not in the bucket yet.",
    }),
    members: z
      .array(member)
      .max(128)
      .optional()
      .meta({
        description: "members lists the cluster's members.",
        "x-kubernetes-list-type": "map",
        "x-kubernetes-list-map-keys": ["name"],
      }),
    lastSnapshot: z
      .object({ ...position, time: time("time is when the snapshot was made.").optional() })
      .optional()
      .meta({ description: "lastSnapshot is the newest snapshot in the bucket." }),
    successor: successor.optional(),
    lastFailover: lastFailover.optional(),
    lastRebalance: lastRebalance.optional(),
    rollout: rollout.optional(),
    backup: runStatus.meta({ description: "backup describes the runs of spec.backup." }).optional(),
    drill: runStatus
      .meta({ description: "drill describes the runs of spec.backup.drill." })
      .optional(),
    switchover: z
      .object({
        target: z
          .string()
          .max(63)
          .meta({ description: "target is the target that was requested." }),
        requestedAt: z.string().max(64).optional().meta({
          description: "requestedAt is the value that was requested.",
        }),
        time: time("time is when the operator saw the result."),
        error: z.string().max(1024).optional().meta({
          description:
            "error is set if the old primary has stopped, but the target did not become primary. The operator does not try again.",
        }),
      })
      .optional()
      .meta({ description: "switchover is the result of the latest switchover of the spec." }),
  })
  .meta({ description: "status is the observed state of the cluster." });

export type Status = z.output<typeof status>;
export type Condition = z.output<typeof condition>;
export type MemberStatus = z.output<typeof member>;
export type RolloutStatus = z.output<typeof rollout>;
