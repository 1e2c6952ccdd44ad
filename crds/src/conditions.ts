// All words of the status that a person on call must know. Alerts and scripts depend on them. Two
// failures that call for the same action share a reason, and the message has the detail.

/** What each condition says when it is `True`. */
export const conditionMeanings = {
  Ready: "A client can write through the Service.",
  PrimaryElected: "A member is primary.",
  Replicating: "All desired standbys are up to date and can take over.",
  BucketReachable: "The primary can use the bucket. Without a primary, a standby can read it.",
  AcknowledgedWritesDurable:
    "`OnSync` or `OnReply` protects the master's writes, or it calls the barrier.",
  Progressing: "A change is in progress, or waits.",
  Degraded: "The spec is not applied, or a member or its node has a problem.",
  Spread: "No two members share a node, and one is in the preferred zone.",
  SuccessorReady: "The primary has a successor on another node, and `barrier.waitFor` is in force.",
  BackupsHealthy: "The last backup has succeeded in time, and no drill fails. Only with `backup`.",
} as const;
export type ConditionType = keyof typeof conditionMeanings;
export const conditionTypes = keysOf(conditionMeanings);

/** The values of the column STATUS. */
export const phaseMeanings = {
  Healthy: "Clients can write, and a failover is prepared.",
  Starting: "The cluster is new, and not all members have been ready yet.",
  Updating: "A change is in progress.",
  SwitchingOver: "The primary changes as planned.",
  RecentFailover: "Clients can write again after a failover.",
  WaitingForUser: "Clients can write, but a change waits for you.",
  SpecNotApplied: "The cluster doesn't follow its spec.",
  BackupsFailing: "The backups or their drills fail, or are overdue.",
  StandbyNotReady: "Clients can write, but a failover would be slow or impossible.",
  MemberFailing: "A member or its node has a problem.",
  MemberHalted: "A member waits for your decision.",
  WritesUnprotected: "Clients can write, but acknowledged writes can be lost.",
  WritesNotDurable: "The primary's writes don't reach the bucket.",
  BucketFailing: "The bucket can't be used, so new writes are not durable.",
  NotServing: "There is a primary, but clients don't reach its master.",
  NoPrimary: "Clients can't write, because there is no primary.",
  WaitingForTails: "Clients can't write until one of two members is back.",
  HistoryLost: "Clients can't write, because the bucket no longer holds the cluster.",
  LedElsewhere: "The members follow a primary in another namespace or Kubernetes cluster.",
  Unknown: "The operator can't tell whether clients can write.",
  ScaledToZero: "The members stop or have stopped, as the spec asks.",
  Deleting: "The resource is being deleted.",
} as const;
export type Phase = keyof typeof phaseMeanings;

interface ReasonRow {
  /** The conditions that can have the reason. A failure belongs to one. */
  readonly of: readonly ConditionType[];
  /** Without one, the reason doesn't change STATUS. */
  readonly phase?: Phase;
  readonly meaning: string;
  /** Links start at docs/reference/. */
  readonly action: string;
}

const runbook = (alert: string): string => `Follow [${alert}](../runbooks/${alert}.md).`;

/** The worst first: STATUS is the phase of the first reason that a condition has. */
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
    action: "Shrink or delete the objects that the message names.",
  },
  BucketFailing: {
    of: ["BucketReachable"],
    phase: "BucketFailing",
    meaning: "The bucket can't be reached, or it rejects the credentials.",
    action: runbook("MetaMasterBucketFailing"),
  },
  HistoryLost: {
    of: ["Ready"],
    phase: "HistoryLost",
    meaning:
      "The prefix holds no cluster, but the backups, the Lease or a volume show an earlier one.",
    action:
      "Check `bucket`. If it is right, [recover](../operations/recovery.md) as the message says.",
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
    meaning: "Only the volumes of two lost members may have the last acknowledged writes.",
    action: runbook("MetaMasterWaitingForTails"),
  },
  NoPrimary: {
    of: ["Ready"],
    phase: "NoPrimary",
    meaning: "No member is primary, or the primary's node has failed.",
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
      "The condition is `Unknown` for lack of evidence. Only that of `Ready` changes STATUS.",
    action: "If it lasts, check what the message names.",
  },
  MasterNotReady: {
    of: ["Ready"],
    phase: "NotServing",
    meaning:
      "The primary's master doesn't run, listen, accept or pass its checks, or its disk fails.",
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
      "Writes don't reach the bucket. `Ready` is `False` if they wait for it, else `Unknown`.",
    action: runbook("MetaMasterWritesNotDurable"),
  },
  WritesUnprotected: {
    of: ["AcknowledgedWritesDurable"],
    phase: "WritesUnprotected",
    meaning: "`durability` is `OnSync` or `OnReply`, but it is not in force.",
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
    meaning: "The spec is invalid, an object is rejected, or a Service leads to a closed port.",
    action: "Correct the field or the object that the message names.",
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
    action: "Change the quota, policy or class that the message names.",
  },
  MemberFailing: {
    of: ["Degraded"],
    phase: "MemberFailing",
    meaning: "A member reports an error, or its containers don't start or keep crashing.",
    action: "Remove the cause that the message names.",
  },
  MemberUnreachable: {
    of: ["Degraded"],
    phase: "MemberFailing",
    meaning: "A member runs as far as Kubernetes knows, but doesn't answer the operator.",
    action: "Check the NetworkPolicy or the certificate that the message names.",
  },
  OutOfMemory: {
    of: ["Degraded"],
    phase: "MemberFailing",
    meaning: "A container ran out of memory in the last hour.",
    action: "Raise the limit that the message names.",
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
    meaning: "A drain waits, because no standby can take over, or an evicted one isn't back.",
    action: "Give a standby a node that stays.",
  },
  ChangeBlocked: {
    of: ["Progressing"],
    phase: "WaitingForUser",
    meaning: "A pod or volume can't be replaced safely, or a switchover is refused or has failed.",
    action: "Remove the obstacle that the message names. Only a failed switchover is not retried.",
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
    meaning: "The primary changes as planned. After 30 s plus the start, that counts as an outage.",
    action: "Wait.",
  },
  Updating: {
    of: ["Progressing"],
    phase: "Updating",
    meaning: "Pods are being added, removed or replaced, or volumes grow.",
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
      "Port 8399 is blocked, `waitFor: Standby` is not in force, or both tails share a zone.",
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
    meaning: "The primary has no successor now, so a lost node costs a whole lease.",
    action: "If it lasts, check the member that the message names.",
  },
  PoorPlacement: {
    of: ["Spread"],
    meaning: "Members share a node, or none is in `primaryPlacement.preferredZone`.",
    action: "[Move a standby](../operations/placement.md) to another node.",
  },
  Consequence: {
    of: conditionTypes,
    meaning: "The status follows from a failure that another condition reports.",
    action: "Read the condition that the message names.",
  },
  Disabled: {
    of: ["AcknowledgedWritesDurable", "SuccessorReady"],
    meaning:
      "The spec has `durability: Async` and the master doesn't call the barrier. Or it has no `failover.detection`, or only one member.",
    action: "None, if that is intended.",
  },
  AsExpected: {
    of: conditionTypes,
    meaning: "The condition has found nothing to report.",
    action: "None.",
  },
} as const satisfies Readonly<Record<string, ReasonRow>>;
export type Reason = keyof typeof reasons;

/** The reasons that a condition can have. */
export type ReasonOf<T extends ConditionType> = {
  [R in Reason]: T extends (typeof reasons)[R]["of"][number] ? R : never;
}[Reason];

export const reasonRows = keysOf(reasons).map((reason): readonly [Reason, ReasonRow] => [
  reason,
  reasons[reason],
]);

function keysOf<K extends string>(table: Readonly<Record<K, unknown>>): readonly K[] {
  return Object.keys(table).filter((key): key is K => key in table);
}
