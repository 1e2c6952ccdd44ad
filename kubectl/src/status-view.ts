/**
 * Decides what `kubectl metamaster status` reports. It combines two statuses. `observation.status`
 * was computed just now from the members' answers. `cluster.status` is what the operator last
 * wrote: it may be out of date, but it has facts that only the operator can see.
 */
import { describeAwaitedFile } from "../../api/src/awaited-file.ts";
import type { V1Pod } from "@kubernetes/client-node";
import {
  findCondition,
  SIDECAR_CONTAINER,
  type MemberStatus,
  type Reason,
  type Status,
} from "../../crds/src/index.ts";
import { secondsOf } from "../../operator/src/base/duration.ts";
import { isCausedByBucket, independentWarnings } from "../../api/src/problems.ts";
import {
  explainMemberState,
  hasKnownFailure,
  whyCannotTakeOver,
} from "../../operator/src/controller/conditions/member-text.ts";
import { runReason } from "../../operator/src/controller/backups/run-state.ts";
import { isPrimaryLost } from "../../operator/src/controller/conditions/outage.ts";
import {
  hasHealthCheck,
  isReady,
  isStarting,
} from "../../operator/src/controller/conditions/ready.ts";
import { unfinishedCommand } from "../../operator/src/controller/conditions/unfinished-command.ts";
import { causeText } from "../../operator/src/controller/failover.ts";
import {
  isFollowing,
  isMasterStarting,
  primaryOf,
  type Member,
} from "../../operator/src/members/member.ts";
import { podFailure } from "../../operator/src/members/pod-failure.ts";
import { sumRequests, type ClusterRequests } from "../../sidecar/src/tools/cli/requests-text.ts";
import {
  isLossOver,
  quarantinesText,
  verificationRows,
} from "../../sidecar/src/tools/cli/status-text.ts";
import type { Observation } from "./observe.ts";
import { runViews, type RunView } from "./run-view.ts";

/**
 * The overall state of a cluster.
 *
 * - `Ready`: clients can write, and all members are ready.
 * - `Starting`: clients can write, and some members are still starting.
 * - `Degraded`: clients can write, but something is wrong.
 * - `NotDurable`: the primary's writes reach neither the bucket nor the tails, so barriers fail.
 * - `Down`: clients can't write.
 * - `Unknown`: a member that may be primary doesn't answer.
 * - `AwaitingCutover`: no member runs yet, because the StatefulSet that is to be adopted does.
 */
export type Health =
  | "Ready"
  | "Starting"
  | "Degraded"
  | "NotDurable"
  | "Down"
  | "Unknown"
  | "AwaitingCutover";

interface Problem {
  readonly reason: string;
  readonly message: string;
}

interface MemberView extends MemberStatus {
  readonly node?: string | undefined;
  readonly restarts: number;
}

/** Everything that `status` shows. With `--output json`, this object is the output. */
export interface StatusView {
  readonly name: string;
  readonly namespace: string;
  readonly health: Health;
  readonly summary: string;
  readonly problems: readonly Problem[];
  /** What the operator is doing. */
  readonly progress: string | undefined;
  readonly primary: string | undefined;
  readonly epoch: number | undefined;
  readonly members: readonly MemberView[];
  readonly masterStart: Status["masterStart"];
  /** Whether the master has a health check. Without one, a hang may go unnoticed. */
  readonly hasHealthCheck: boolean;
  /**
   * `status.successor`, plus the reason and the message of the condition SuccessorReady, and how
   * far the successor may be behind the master.
   */
  readonly successor: Partial<Status["successor"] & Problem & { lagSeconds: number | undefined }>;
  readonly durability: {
    readonly mode: string;
    readonly isInForce: boolean;
    /** The message of AcknowledgedWritesDurable: what was observed, and what is assumed. */
    readonly message: string | undefined;
    readonly cautions: readonly string[];
  };
  readonly bucket: {
    readonly url: string;
    /** The age of the oldest write that is not in the bucket yet, if known. */
    readonly lagSeconds: number | undefined;
    /** The progress of the upload while the bucket has no database yet. `share` is from 0 to 1. */
    readonly firstUpload?: { readonly share: number; readonly secondsLeft: number | undefined };
    /** Members that report an error of the bucket. */
    readonly unreachableFrom: readonly string[];
  };
  /** The estimated bucket requests per month. Undefined until a member has measured them. */
  readonly requests: ClusterRequests | undefined;
  /** What can be restored. Undefined if no member can read the bucket or reports a snapshot. */
  readonly restorable:
    | {
        /** The earliest time, in ISO 8601. Undefined until the primary has read its snapshots. */
        readonly from: string | undefined;
        readonly lastSnapshot: NonNullable<Status["lastSnapshot"]>;
      }
    | undefined;
  /** One line for each member that has writes in quarantine. */
  readonly quarantines: readonly string[];
  /** The backups and drills that the spec asks for. */
  readonly runs: readonly RunView[];
  readonly lastFailover:
    | (NonNullable<Status["lastFailover"]> & { readonly because: string })
    | undefined;
  readonly lastUndo: Status["lastUndo"];
}

/** Problems that only the operator can see. */
const OPERATOR_ONLY: ReadonlySet<string> = new Set<Reason>([
  "SpecNotApplied",
  "TooLarge",
  "RolloutFailed",
  "ResourceRefused",
  "ChangeBlocked",
]);
/** How long a member may be starting before that counts as a problem. */
const STARTING_MS_MAX = 5 * 60_000;
/** The operator has at least this long to notice a new primary. */
const OPERATOR_MS_MAX = 60_000;

/** Builds everything that `status` shows from an observation: health, problems and details. */
export function statusView(observation: Observation): StatusView {
  const { cluster, members, status } = observation;
  const { name, namespace = "default" } = cluster.metadata;
  const { spec, status: reported } = cluster;
  const health = healthOf(observation);
  const summary = summaryOf(observation, health);
  const problems = problemsOf(observation);
  const { lastFailover } = status;
  const successor = findCondition(status, "SuccessorReady");
  const ship = primaryOf(members)?.report?.ship;
  const unreachableFrom = members
    .filter(({ report }) => report?.problems?.some(isCausedByBucket))
    .map((member) => member.name);

  return {
    name,
    namespace,
    health: ["Ready", "Starting"].includes(health) && problems.length > 0 ? "Degraded" : health,
    summary,
    problems,
    progress: progressOf(reported),
    primary: status.primary,
    epoch: status.epoch,
    members: (status.members ?? []).map((member, index) => ({
      ...member,
      node: members[index]?.pod.spec?.nodeName,
      restarts: restartsOf(members[index]?.pod),
    })),
    masterStart: status.masterStart,
    hasHealthCheck: hasHealthCheck(spec),
    successor: {
      ...status.successor,
      reason: successor?.reason ?? "",
      message: successor?.message ?? "",
      lagSeconds: ship?.successorLagSeconds,
    },
    durability: {
      mode: spec.durability,
      isInForce: findCondition(status, "AcknowledgedWritesDurable")?.status === "True",
      message: findCondition(status, "AcknowledgedWritesDurable")?.message,
      cautions: observation.members.flatMap(
        ({ report }) => report?.acknowledgedWrites?.cautions ?? [],
      ),
    },
    bucket: {
      url: spec.bucket.url,
      lagSeconds: ship?.durableLagSeconds,
      unreachableFrom,
      ...(ship?.firstUpload && {
        firstUpload: {
          share: ship.firstUpload.doneBytes / ship.firstUpload.totalBytes,
          secondsLeft: ship.tableSecondsLeft,
        },
      }),
    },
    requests: sumRequests(members.map(({ report }) => report?.requests)),
    restorable: restorableOf(observation),
    quarantines: members.flatMap(quarantineLines),
    runs: runViews(observation),
    lastFailover: lastFailover && { ...lastFailover, because: causeText(lastFailover) },
    lastUndo: status.lastUndo,
  };
}

/**
 * Returns the cluster's overall state, from the freshly computed condition Ready and the number of
 * ready members. It is `Unknown` if the primary may only be cut off from the plugin, or if the
 * operator doubts that other pods reach it. `statusView` may still lower it to `Degraded` because
 * of other problems.
 */
function healthOf(observation: Observation): Health {
  const { members, status, cluster } = observation;
  const ready = findCondition(status, "Ready");
  if (status.preflight !== undefined && members.length === 0) {
    return ready?.reason === "NoPrimary" ? "Down" : "AwaitingCutover";
  }
  if (ready?.reason === "WritesNotDurable") return "NotDurable";
  if (ready?.reason === "NoPrimary" && mayOnlyBeCutOff(observation)) return "Unknown";
  if (ready?.status !== "True") return ready?.status === "False" ? "Down" : "Unknown";
  if (isHiddenFromPods(observation)) return "Unknown";

  const missing = cluster.spec.replicas - members.filter(isReady).length;
  if (missing <= 0) return "Ready";
  return startingMembers(observation).length >= missing ? "Starting" : "Degraded";
}

/**
 * Returns whether a primary that looks lost may only be cut off from the control plane, and still
 * serve clients. The plugin can't tell, because it reaches members through the control plane.
 * Returns false if no silent member is still an endpoint of the Service, and once a standby is
 * taking over, or the operator, which asks the members directly, confirms the outage.
 */
function mayOnlyBeCutOff({ cluster, members }: Observation): boolean {
  const isServed = members.some(({ serving, report }) => serving && report === undefined);
  const isConfirmed = findCondition(cluster.status, "Ready")?.status === "False";
  return isPrimaryLost(members) && isServed && !isConfirmed && !members.some(isPromoting);
}

/**
 * Returns whether the operator's status suggests that other pods can't reach the primary, although
 * the plugin can. Only the operator uses the same network as clients. It has this doubt if the
 * primary doesn't answer it, or if it shares the primary's node and gets no answer from other
 * nodes.
 */
function isHiddenFromPods({ cluster, members }: Observation): boolean {
  const seen = cluster.status?.members?.find(({ name }) => name === primaryOf(members)?.name);
  const isDoubted = findCondition(cluster.status, "Ready")?.reason === "NotObserved";
  return isDoubted && (seen?.role === "Unknown" || seen?.role === "Primary");
}

function isPromoting({ role }: Member): boolean {
  return role === "Promoting";
}

/**
 * Returns the members that are starting normally and only need time: they began less than five
 * minutes ago, or their master is still starting. Leaves out members that are being deleted or
 * removed by a scale-in.
 */
function startingMembers({ cluster, members, silent, nowMs }: Observation): readonly Member[] {
  return members.filter((member) => {
    const { name, ordinal, pod, report, deleting } = member;
    if (deleting || ordinal >= cluster.spec.replicas) return false;
    // Ignore a failed status request, because a new sidecar may not be listening yet.
    const failure = silent.has(name) ? podFailure(pod) : member.podFailure;
    const since = report?.since ?? pod.status?.startTime ?? pod.metadata?.creationTimestamp;
    const isNew = nowMs - Date.parse(String(since)) < STARTING_MS_MAX;
    return (isNew || isMasterStarting(member)) && isStarting({ ...member, podFailure: failure });
  });
}

/**
 * Returns the sentences below the headline of `status`: who is primary and how many members are
 * ready, or else why writes fail or the state is unknown.
 */
function summaryOf(observation: Observation, health: Health): string {
  const { members, status, cluster } = observation;
  const primary = primaryOf(members)?.name;
  const { replicas } = cluster.spec;

  if (health === "Unknown") {
    const last = findCondition(cluster.status, "Ready")?.message ?? "nothing";
    const state = isHiddenFromPods(observation)
      ? `${primary} is primary, but other pods may not reach it`
      : "No member that may be primary answers";
    return `${state}. The operator last reported: ${last}`;
  }
  if (health === "AwaitingCutover") {
    return `No member runs until the StatefulSet ${cluster.metadata.name} is replaced.`;
  }
  if (health === "Down") return outageSummary(observation);
  if (health === "NotDurable") {
    const summary = `${primary} is primary, but its writes don't reach the bucket, so barriers fail.`;
    const file = primaryOf(members)?.report?.ship?.awaitedFile;
    return file === undefined ? summary : `${summary} ${describeAwaitedFile(file)}`;
  }

  if (primaryOf(members)?.report?.successor?.backlog !== undefined) {
    return `${primary} is primary and serves, but its newest writes are on two disks only.`;
  }

  const count = Math.min(status.readyReplicas ?? 0, replicas);
  const starting = startingMembers(observation).map(({ name }) => ` ${name} is starting.`);
  return `${primary} is primary. ${count} of ${replicas} members are ready.${starting.join("")}`;
}

/** Returns the summary for a cluster whose clients can't write. */
function outageSummary({ cluster, members, status }: Observation): string {
  const { reason, message = "" } = findCondition(status, "Ready") ?? {};
  if (reason === "LedElsewhere") {
    return "The members here follow a primary outside of this MetaMasterCluster.";
  }

  const isUnfounded = message === status.founding?.message;
  if (reason !== "NoPrimary" || isPrimaryLost(members) || isUnfounded) return message;
  if (status.preflight !== undefined || unfinishedCommand(cluster) === "leave") return message;

  const next = members.find(isPromoting);
  if (next === undefined) return "There is no primary.";
  return `There is no primary. ${next.name} tries to take over.`;
}

/**
 * Lists the problems that `status` shows below its summary: those of the members, the bucket,
 * durability, backups and the operator. They come from the members' current reports and from the
 * conditions that only the operator can compute. The condition Ready is left to the summary.
 */
function problemsOf(observation: Observation): Problem[] {
  const { cluster, status } = observation;
  const fromOperator = (["Degraded", "Progressing"] as const)
    .map((type) => findCondition(cluster.status, type))
    .filter((each) => OPERATOR_ONLY.has(each?.reason ?? ""));
  const memory = findCondition(status, "Degraded");
  const bucket = findCondition(status, "BucketReachable");
  const replicating = findCondition(status, "Replicating");
  const durable = findCondition(status, "AcknowledgedWritesDurable");
  // Unlike the other reasons for unconfirmed durability, these two may hide acknowledged writes
  // that would be lost with the primary's machine.
  const writes = primaryOf(observation.members)?.report?.acknowledgedWrites;
  const isDoubtful = writes?.reason === "RepliesOnly" || writes?.reason === "NotInspected";
  const isUnproven = isDoubtful && writes.state !== "Idle";
  const successor = findCondition(status, "SuccessorReady");

  const conditions = [
    ...fromOperator,
    ...(bucket?.status === "False" ? [bucket] : []),
    ...(replicating?.reason === "StandbyLagging" ? [replicating] : []),
    ...(durable?.reason === "WritesUnprotected" || isUnproven ? [durable] : []),
    ...(successor?.reason === "SuccessorImpaired" ? [successor] : []),
    ...(memory?.reason === "OutOfMemory" ? [memory] : []),
  ].flatMap((each): Problem[] =>
    each === undefined ? [] : [{ reason: each.reason, message: each.message }],
  );

  return [
    ...conditions,
    ...memberProblems(observation).filter(
      ({ cause }) => !conditions.some(({ message }) => message.includes(cause)),
    ),
    ...observation.members.flatMap((member) => damageProblems(member, observation.nowMs)),
    ...warnings(observation.members),
    ...runViews(observation).flatMap(({ kind, state, message }) =>
      message === undefined ? [] : { reason: runReason(kind, state), message },
    ),
    ...operatorProblems(observation),
  ].map(({ reason, message }) => ({ reason, message }));
}

/**
 * Lists the problems of members that report an error or are not ready, except those that are
 * starting or being scaled in. Members with the same cause share one problem, because its text may
 * be long.
 */
function memberProblems(observation: Observation): (Problem & { readonly cause: string })[] {
  const { members, cluster } = observation;
  const starting = startingMembers(observation);
  const bad = members.filter((member) => {
    const isPlanned = member.deleting && member.ordinal >= cluster.spec.replicas;
    return (
      !isPlanned && !starting.includes(member) && (!isReady(member) || hasKnownFailure(member))
    );
  });
  return [...new Set(bad.map(causeOf))].map((cause) => {
    const same = bad.filter((member) => causeOf(member) === cause);
    const message = [`${whoseProblem(same)}: ${cause}`, ...same.flatMap(resumeText)].join(" ");
    return { reason: same[0]?.role ?? "Unknown", message, cause };
  });
}

/**
 * Lists the members' warnings, but only the first for each source and code, because members often
 * warn about the same thing, such as the same files. It leaves out warnings that may only be
 * effects of the member's error.
 */
function warnings(members: readonly Member[]): Problem[] {
  const byKind = new Map<string, Problem>();
  for (const { name, report } of members) {
    for (const { source, code, message } of independentWarnings(report?.problems)) {
      const kind = `${source} ${code}`;
      if (!byKind.has(kind)) {
        byKind.set(kind, { reason: "MemberFailing", message: `${name}: ${message}` });
      }
    }
  }
  return [...byKind.values()];
}

/**
 * Lists a member's problems with damaged tables and lost objects, as `metamaster status` words
 * them. It leaves out a loss that is repaired and was noticed more than a day ago.
 */
function damageProblems({ name, report }: Member, nowMs: number): Problem[] {
  const verification = report?.["verification"];
  const isOver = isLossOver(verification, nowMs);
  return verificationRows(verification)
    .filter(([label]) => label === "DAMAGED" || (label === "LOST" && !isOver))
    .map(([label, text]) => ({ reason: label, message: `${name}: ${label}: ${text}` }));
}

/** Returns one line about the member's quarantines, or no line if it reports none. */
function quarantineLines({ name, report }: Member): string[] {
  const text = quarantinesText(report?.["quarantines"]);
  return text === undefined ? [] : [`${name}: ${text}`];
}

/** Returns a text that explains the member's error, or why it is not ready. */
function causeOf(member: Member): string {
  return isFollowing(member) && !hasKnownFailure(member)
    ? whyCannotTakeOver(member)
    : explainMemberState(member);
}

/**
 * Returns a sentence with the command that resumes this member, or an empty list if it has not
 * halted. Each halted member must be resumed separately.
 */
function resumeText({ name, report }: Member): string[] {
  if (report?.halt === undefined) return [];
  const command = `kubectl exec ${name} -c ${SIDECAR_CONTAINER} -- metamaster resume --reason ${report.halt.reason}`;
  return [`To resume ${name}, run: ${command}.`];
}

/**
 * Returns the start of a problem's message: the members' names, with unusual roles in parentheses.
 * If none of them answers, the text begins with "No answer from".
 */
function whoseProblem(members: readonly Member[]): string {
  const names = members.map(({ name, role }) =>
    ["Primary", "Standby", "Unknown"].includes(role) ? name : `${name} (${role})`,
  );
  const isSilent = members.every(({ role }) => role === "Unknown");
  const list = names.join(", ");
  return isSilent ? `No answer from ${list}` : list;
}

/**
 * Returns a problem if the operator seems not to update the resource: it has missed a new cluster
 * or a failover for a minute, or it still reports Ready during an outage. Failover works without
 * the operator, but its part of the status may then be out of date.
 */
function operatorProblems(observation: Observation): Problem[] {
  const { cluster, status, nowMs } = observation;
  const { metadata, status: reported } = cluster;
  const sinceMs = nowMs - Date.parse(status.lastFailover?.time ?? metadata.creationTimestamp ?? "");
  // The API server gives a new resource a status of generation 0.
  const isUnseen = reported === undefined || reported.observedGeneration === 0;
  const missed = isUnseen || (reported.epoch ?? 0) < (status.epoch ?? 0);
  const check = "kubectl get pods -A -l app.kubernetes.io/name=metamaster-operator";
  if (missed && sinceMs >= OPERATOR_MS_MAX && !isHiddenFromPods(observation)) {
    const message = `The operator doesn't update this cluster. Failover works without it, but changes are not applied. Check it with: ${check}`;
    return [{ reason: "OperatorSilent", message }];
  }

  const shown = findCondition(reported, "Ready")?.status;
  const actual = findCondition(status, "Ready")?.status;
  if (shown !== "True" || actual !== "False" || healthOf(observation) === "Unknown") return [];
  const message = `The resource still shows Ready, so no alert fires. If that lasts for more than 10 s, check the operator with: ${check}`;
  return [{ reason: "StatusOutdated", message }];
}

/**
 * Returns the operator's message about the change in progress. Returns undefined if there is no
 * change, or if the message is shown as a problem instead.
 */
function progressOf(reported: Status | undefined): string | undefined {
  const progressing = findCondition(reported, "Progressing");
  return progressing?.status === "True" && !OPERATOR_ONLY.has(progressing.reason)
    ? progressing.message
    : undefined;
}

/**
 * Returns the earliest time to which the cluster can be restored, and its last snapshot. That time
 * is no earlier than the start of the retention window, if one is set, and is undefined until the
 * primary reports its oldest snapshot. Returns undefined if no snapshot is known or the bucket is
 * not known to be reachable.
 */
function restorableOf({ cluster, members, status, nowMs }: Observation): StatusView["restorable"] {
  const { lastSnapshot } = status;
  const isReadable = findCondition(status, "BucketReachable")?.status === "True";
  if (lastSnapshot === undefined || !isReadable) return undefined;

  const windowMs = secondsOf(cluster.spec.retention.window) * 1000;
  const oldestMs = primaryOf(members)?.report?.oldestSnapshotWallMs;
  if (oldestMs === undefined) return { from: undefined, lastSnapshot };
  // Don't promise more than the retention window, because older data may be deleted at any moment.
  const fromMs = windowMs === 0 ? oldestMs : Math.max(oldestMs, nowMs - windowMs);
  return { from: new Date(fromMs).toISOString(), lastSnapshot };
}

/** Returns the total number of restarts of a pod's containers, including init containers. */
function restartsOf(pod: V1Pod | undefined): number {
  const { containerStatuses = [], initContainerStatuses = [] } = pod?.status ?? {};
  return [...containerStatuses, ...initContainerStatuses].reduce(
    (sum, { restartCount }) => sum + restartCount,
    0,
  );
}
