// The vocabulary of the resource's status, which a person on call must know: conditions, phases and
// reasons. Alerts and scripts depend on these names. Two failures that call for the same action
// share a reason, and the condition's message gives the details.

/** What each condition says when it is `True`. */
export const conditionMeanings = {
  Ready: "A client can write through the Service.",
  PrimaryElected: "A member is primary.",
  Replicating: "All desired standbys are up to date and can take over.",
  BucketReachable:
    "The primary can use the bucket, and has no backlog for it. Without a primary, a standby can read it.",
  AcknowledgedWritesDurable:
    "`OnSync` or `OnReply` protects the master's writes, or it calls the barrier.",
  Progressing: "A change is in progress, or is waiting to continue.",
  Degraded: "The spec is not applied, or a member or its node has a problem.",
  Spread:
    "No two members share a node, one is in the preferred zone, and they use more than one zone if they can.",
  SuccessorReady: "The primary has a successor on another node, and `barrier.waitFor` is in force.",
  BackupsHealthy:
    "The last backup has succeeded in time, and no drill is failing. Present only if `spec.backup` is set.",
} as const;
/** The name of a condition, such as `Ready`. */
export type ConditionType = keyof typeof conditionMeanings;
/** The names of all conditions in `conditionMeanings`. */
export const conditionTypes = keysOf(conditionMeanings);

/** The meaning of each value of `status.phase`, which `kubectl get` shows in the column STATUS. */
export const phaseMeanings = {
  Healthy: "Clients can write, and the cluster is ready for a failover.",
  Starting: "The cluster is new, and not all members have been ready yet.",
  Updating: "A change is in progress.",
  SwitchingOver: "A planned change of the primary is in progress.",
  RecentFailover: "Clients can write again after a failover.",
  WaitingForUser: "A change waits for you, such as a paused rollout or the cutover of an adoption.",
  SpecNotApplied: "The cluster doesn't follow its spec.",
  BackupsFailing: "The backups or their drills fail, or are overdue.",
  StandbyNotReady: "Clients can write, but a failover would be slow or impossible.",
  MemberFailing: "A member or its node has a problem.",
  MemberHalted: "A member waits for your decision.",
  WritesUnprotected: "Clients can write, but acknowledged writes can be lost.",
  WritesNotDurable: "The primary's writes reach neither the bucket nor the successor.",
  BucketFailing:
    "The bucket can't be used, or is far behind. Clients can write if `Ready` is `True`, but their writes are on two disks only.",
  NotServing: "There is a primary, but clients don't reach its master.",
  NoPrimary: "Clients can't write, because there is no primary.",
  WaitingForTails:
    "Clients can't write until the lost primary or its successor returns with its volume.",
  HistoryLost: "Clients can't write, because the bucket no longer holds the cluster.",
  LedElsewhere: "The members follow a primary in another namespace or Kubernetes cluster.",
  Unknown: "The operator can't tell whether clients can write.",
  ScaledToZero: "The members are stopping or have stopped, because `replicas` is 0.",
  Deleting: "The resource is being deleted.",
} as const;
/** A value of `status.phase`. */
export type Phase = keyof typeof phaseMeanings;

interface ReasonRow {
  /** The conditions that can have this reason. A reason that reports a failure has only one. */
  readonly of: readonly ConditionType[];
  /** The value of STATUS for this reason. If unset, the reason doesn't affect STATUS. */
  readonly phase?: Phase;
  readonly meaning: string;
  /** What the user should do, in Markdown. Links are relative to docs/reference/. */
  readonly action: string;
}

/** Returns a Markdown sentence that links to the section about an alert in Troubleshooting. */
const runbook = (alert: string): string =>
  `Follow [${alert}](../runbooks/README.md#${alert.toLowerCase()}).`;

/** All reasons, the worst first. STATUS is the phase of the first reason that any condition has. */
const reasons = {
  Deleting: {
    of: ["Progressing"],
    phase: "Deleting",
    meaning: "The resource is being deleted.",
    action: "Wait.",
  },
  ScaledToZero: {
    of: ["Ready"],
    phase: "ScaledToZero",
    meaning: "`replicas` is 0. The message says whether pods still run, and where the data is.",
    action: "Raise `replicas` when you need the service.",
  },
  TooLarge: {
    of: ["Degraded"],
    phase: "Unknown",
    meaning: "The operator doesn't manage the cluster, because its objects are too large.",
    action: "Shrink or delete the objects mentioned in the message.",
  },
  BucketFailing: {
    of: ["BucketReachable"],
    phase: "BucketFailing",
    meaning:
      "The bucket can't be reached, rejects the credentials, or is far behind. If writes are on two disks only, the message says since when, and how long they can continue.",
    action: runbook("MetaMasterBucketFailing"),
  },
  HistoryLost: {
    of: ["Ready"],
    phase: "HistoryLost",
    meaning:
      "The prefix holds no cluster, but the backups, the Lease or a volume show that one existed.",
    action:
      "Check `bucket`. If it is right, [recover](../operations/backups.md#what-have-you-lost) as the message says.",
  },
  LedElsewhere: {
    of: ["Ready"],
    phase: "LedElsewhere",
    meaning: "The cluster belongs to another namespace or Kubernetes cluster.",
    action: "If it should run here, run the command in the message.",
  },
  WaitingForTails: {
    of: ["Ready"],
    phase: "WaitingForTails",
    meaning:
      "The primary and its successor are both lost, and the last acknowledged writes may exist only on their volumes.",
    action: runbook("MetaMasterWaitingForTails"),
  },
  NoPrimary: {
    of: ["Ready"],
    phase: "NoPrimary",
    meaning:
      "No member is primary, the primary's node has failed, or `cutover` or `leave` has stopped the master.",
    action: runbook("MetaMasterNoPrimary"),
  },
  NotObserved: {
    of: [
      "Ready",
      "BucketReachable",
      "AcknowledgedWritesDurable",
      "Spread",
      "SuccessorReady",
      "BackupsHealthy",
    ],
    phase: "Unknown",
    meaning:
      "The condition is `Unknown`, because the operator lacks the information. This changes STATUS only if the condition is `Ready`.",
    action: "If it persists, check what the message points to.",
  },
  MasterNotReady: {
    of: ["Ready"],
    phase: "NotServing",
    meaning:
      "The primary's master is not running, not listening, not accepting connections or not passing its checks, or its disk is failing.",
    action: "Correct the template, or switch over to another member.",
  },
  ServiceMisrouted: {
    of: ["Ready"],
    phase: "NotServing",
    meaning: "The Service is missing, lacks the primary or a port, or leads to another address.",
    action: runbook("MetaMasterServiceDown"),
  },
  WritesNotDurable: {
    of: ["Ready"],
    phase: "WritesNotDurable",
    meaning:
      "Writes reach neither the bucket nor the successor. `Ready` is `False` if writes wait for the bucket, and `Unknown` otherwise.",
    action: runbook("MetaMasterWritesNotDurable"),
  },
  WritesUnprotected: {
    of: ["AcknowledgedWritesDurable"],
    phase: "WritesUnprotected",
    meaning: "`durability` is `OnSync` or `OnReply`, but it doesn't protect the master's writes.",
    action: runbook("MetaMasterWritesUnprotected"),
  },
  MemberHalted: {
    of: ["Degraded"],
    phase: "MemberHalted",
    meaning: "A member can't continue safely on its own.",
    action: runbook("MetaMasterHalted"),
  },
  NodeFailing: {
    of: ["Degraded"],
    phase: "MemberFailing",
    meaning: "A member's node is not Ready, is gone, or no longer renews its Lease.",
    action: "Repair the node, or give the member a new volume.",
  },
  SpecNotApplied: {
    of: ["Degraded"],
    phase: "SpecNotApplied",
    meaning:
      "The spec is invalid, an object is rejected, a Service leads to a closed port, or a service mesh's rules may not cover the proxy's ports.",
    action: "Correct the field or the object mentioned in the message.",
  },
  RolloutFailed: {
    of: ["Degraded"],
    phase: "SpecNotApplied",
    meaning: "The new pod template has failed, and the members run the previous one.",
    action: "Correct the spec, or run `kubectl metamaster rollout undo`.",
  },
  ResourceRefused: {
    of: ["Degraded"],
    phase: "SpecNotApplied",
    meaning: "Kubernetes can't create a member's pod, or can't grow or change its volume.",
    action: "Change the quota, policy or class mentioned in the message.",
  },
  MemberFailing: {
    of: ["Degraded"],
    phase: "MemberFailing",
    meaning: "A member reports an error, or its containers don't start or keep crashing.",
    action: "Remove the cause mentioned in the message.",
  },
  MemberUnreachable: {
    of: ["Degraded"],
    phase: "MemberFailing",
    meaning: "A member runs as far as Kubernetes knows, but doesn't answer the operator.",
    action: "Check the NetworkPolicy or the certificate mentioned in the message.",
  },
  OutOfMemory: {
    of: ["Degraded"],
    phase: "MemberFailing",
    meaning: "A container ran out of memory in the last hour.",
    action: "Raise the limit mentioned in the message.",
  },
  StandbyLagging: {
    of: ["Replicating"],
    phase: "StandbyNotReady",
    meaning: "A standby is behind by more than `checkpoint.interval`.",
    action: runbook("MetaMasterStandbyBehind"),
  },
  DrainBlocked: {
    of: ["Progressing"],
    phase: "WaitingForUser",
    meaning:
      "A node drain is blocked, because no standby can take over, or an evicted standby has not returned yet.",
    action: "Make sure that a standby can run on a node that is not being drained.",
  },
  ChangeBlocked: {
    of: ["Progressing"],
    phase: "WaitingForUser",
    meaning:
      "A pod or volume can't be replaced safely, a switchover is refused or has failed, or the bucket lacks a backlog of writes.",
    action:
      "Remove the obstacle mentioned in the message. The operator retries everything except a failed switchover.",
  },
  UpdatePaused: {
    of: ["Progressing"],
    phase: "WaitingForUser",
    meaning: "A change waits for your approval.",
    action: "Continue as the message says.",
  },
  SwitchingOver: {
    of: ["Ready", "Progressing"],
    phase: "SwitchingOver",
    meaning:
      "A planned change of the primary is in progress. It counts as an outage if it takes longer than 30 s plus the master's startup time.",
    action: "Wait.",
  },
  Updating: {
    of: ["Progressing"],
    phase: "Updating",
    meaning: "Pods are being added, removed or replaced, or volumes are being expanded.",
    action: "Wait, unless the message asks you to delete pods.",
  },
  StandbyMissing: {
    of: ["Replicating"],
    phase: "StandbyNotReady",
    meaning: "Fewer standbys can take over than desired.",
    action: runbook("MetaMasterNoStandby"),
  },
  SuccessorImpaired: {
    of: ["SuccessorReady"],
    phase: "StandbyNotReady",
    meaning:
      "Port 8399 is blocked, `waitFor: Standby` is not in force, or the primary and its successor keep their tails in the same zone.",
    action: runbook("MetaMasterSuccessorNotReady"),
  },
  Reloading: {
    of: ["Progressing"],
    phase: "Updating",
    meaning: "A member has not reported yet that it uses the settings of the spec.",
    action: "Wait.",
  },
  BackupsFailing: {
    of: ["BackupsHealthy"],
    phase: "BackupsFailing",
    meaning:
      "A backup or a drill has failed, can't start or is overdue, or its settings are invalid.",
    action: runbook("MetaMasterBackupFailed"),
  },
  RecentFailover: {
    of: ["Degraded"],
    phase: "RecentFailover",
    meaning: "The primary failed in the last five minutes, and another member took over.",
    action: "Find the cause with `kubectl metamaster logs`.",
  },
  NoSuccessor: {
    of: ["SuccessorReady"],
    meaning:
      "The primary has no successor now, so after the loss of its node a failover waits for the lease to expire.",
    action: "If it persists, check the member mentioned in the message.",
  },
  PoorPlacement: {
    of: ["Spread"],
    meaning:
      "Members share a node, all are in one of several zones, or none is in `primaryPlacement.preferredZone`.",
    action: "[Move a standby](../operations/production.md#placement) to another node or zone.",
  },
  Consequence: {
    of: conditionTypes,
    meaning: "This condition is affected by a failure that another condition reports.",
    action: "Read the condition mentioned in the message.",
  },
  Disabled: {
    of: ["AcknowledgedWritesDurable", "SuccessorReady"],
    meaning:
      "For `AcknowledgedWritesDurable`: the spec has `durability: Async`, and the master doesn't call the barrier. For `SuccessorReady`: `failover.detection` is 0s, or there is only one member.",
    action: "None, if that is intended.",
  },
  AsExpected: {
    of: conditionTypes,
    meaning: "The condition has found nothing to report.",
    action: "None.",
  },
} as const satisfies Readonly<Record<string, ReasonRow>>;
/** The reason of any condition. */
export type Reason = keyof typeof reasons;

/** The reasons that a condition can have. */
export type ReasonOf<T extends ConditionType> = {
  [R in Reason]: T extends (typeof reasons)[R]["of"][number] ? R : never;
}[Reason];

/** All reasons with their descriptions, the worst first. */
export const reasonRows = keysOf(reasons).map((reason): readonly [Reason, ReasonRow] => [
  reason,
  reasons[reason],
]);

/** Returns `Object.keys(table)` with the precise type of the keys. */
function keysOf<K extends string>(table: Readonly<Record<K, unknown>>): readonly K[] {
  return Object.keys(table).filter((key): key is K => key in table);
}
