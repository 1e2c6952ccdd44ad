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
import { isOfBucket, ownWarnings } from "../../api/src/problems.ts";
import {
  explain,
  reportsError,
  whyNotReady,
} from "../../operator/src/controller/conditions/member-text.ts";
import { runReason } from "../../operator/src/controller/backups/run-state.ts";
import { isPrimaryLost } from "../../operator/src/controller/conditions/outage.ts";
import {
  hasHealthCheck,
  isReady,
  isStarting,
} from "../../operator/src/controller/conditions/ready.ts";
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
 * `Starting`: takes writes, and some members have just started. `NotDurable`: the primary can't
 * upload its writes, so barriers fail. `Down`: clients can't write. `Unknown`: a member that may be
 * primary doesn't answer.
 */
export type Health = "Ready" | "Starting" | "Degraded" | "NotDurable" | "Down" | "Unknown";

interface Problem {
  readonly reason: string;
  readonly message: string;
}

interface MemberView extends MemberStatus {
  readonly node?: string | undefined;
  readonly restarts: number;
}

/** Everything that `status` shows, and its JSON. */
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
  /** Without one, a hang may go unnoticed. */
  readonly hasHealthCheck: boolean;
  /** With the reason and the message of the condition SuccessorReady. */
  readonly successor: Partial<Status["successor"] & Problem>;
  readonly durability: {
    readonly mode: string;
    readonly isInForce: boolean;
    /** What was observed, and what it assumes. */
    readonly message: string | undefined;
    readonly cautions: readonly string[];
  };
  /** The age of the oldest write that is not in the bucket yet; undefined: unknown. */
  readonly bucket: {
    readonly url: string;
    readonly lagSeconds: number | undefined;
    /** Set while it has no database yet. */
    readonly firstUpload?: { readonly share: number; readonly secondsLeft: number | undefined };
    /** Members that report an error of the bucket. */
    readonly unreachableFrom: readonly string[];
  };
  /** To the bucket, in a month. Undefined: no member has measured them yet. */
  readonly requests: ClusterRequests | undefined;
  /** Undefined: unknown, because no member can read the bucket, or none reports a snapshot. */
  readonly restorable:
    | {
        /** ISO 8601; undefined: the primary has not read its snapshots yet. */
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
/** A member that starts for longer is a problem. */
const STARTING_MS_MAX = 5 * 60_000;
/** The operator has at least this long to notice a new primary. */
const OPERATOR_MS_MAX = 60_000;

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
    .filter(({ report }) => report?.problems?.some(isOfBucket))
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

/** Follows from the condition Ready, which was computed from what the members report now. */
function healthOf(observation: Observation): Health {
  const { members, status, cluster } = observation;
  const ready = findCondition(status, "Ready");
  if (ready?.reason === "WritesNotDurable") return "NotDurable";
  if (ready?.reason === "NoPrimary" && isOnlyCutOff(observation)) return "Unknown";
  if (ready?.status !== "True") return ready?.status === "False" ? "Down" : "Unknown";
  if (isHiddenFromPods(observation)) return "Unknown";
  const missing = cluster.spec.replicas - members.filter(isReady).length;
  if (missing <= 0) return "Ready";
  return startingMembers(observation).length >= missing ? "Starting" : "Degraded";
}

/**
 * This program reaches members through the control plane. A node that is cut off from it looks
 * dead, but may still serve clients. The operator asks the members directly.
 */
function isOnlyCutOff({ cluster, members }: Observation): boolean {
  const isServed = members.some(({ serving, report }) => serving && report === undefined);
  const isConfirmed = findCondition(cluster.status, "Ready")?.status === "False";
  return isPrimaryLost(members) && isServed && !isConfirmed && !members.some(isPromoting);
}

/**
 * The reverse: only the operator uses the same network as clients. It gets no answer from the
 * primary, or shares its node and gets none from other nodes.
 */
function isHiddenFromPods({ cluster, members }: Observation): boolean {
  const seen = cluster.status?.members?.find(({ name }) => name === primaryOf(members)?.name);
  const isDoubted = findCondition(cluster.status, "Ready")?.reason === "NotObserved";
  return isDoubted && (seen?.role === "Unknown" || seen?.role === "Primary");
}

function isPromoting({ role }: Member): boolean {
  return role === "Promoting";
}

/** Members that need only time. A member that scaling in removes needs none. */
function startingMembers({ cluster, members, silent, nowMs }: Observation): readonly Member[] {
  return members.filter((member) => {
    const { name, ordinal, pod, report, deleting } = member;
    if (deleting || ordinal >= cluster.spec.replicas) return false;
    // A sidecar that doesn't listen yet is no failure of the pod.
    const failure = silent.has(name) ? podFailure(pod) : member.podFailure;
    const since = report?.since ?? pod.status?.startTime ?? pod.metadata?.creationTimestamp;
    const isNew = nowMs - Date.parse(String(since)) < STARTING_MS_MAX;
    return (isNew || isMasterStarting(member)) && isStarting({ ...member, podFailure: failure });
  });
}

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
  if (health === "Down") {
    const { reason, message = "" } = findCondition(status, "Ready") ?? {};
    if (reason === "LedElsewhere")
      return "The members here follow a primary outside of this MetaMasterCluster.";
    const isUnfounded = message === status.founding?.message;
    if (reason !== "NoPrimary" || isPrimaryLost(members) || isUnfounded) return message;
    const next = members.find(isPromoting);
    return `There is no primary.${next === undefined ? "" : ` ${next.name} tries to take over.`}`;
  }
  if (health === "NotDurable") {
    const summary = `${primary} is primary, but its writes don't reach the bucket, so barriers fail.`;
    const file = primaryOf(members)?.report?.ship?.awaitedFile;
    return file === undefined ? summary : `${summary} ${describeAwaitedFile(file)}`;
  }
  const count = Math.min(status.readyReplicas ?? 0, replicas);
  const starting = startingMembers(observation).map(({ name }) => ` ${name} is starting.`);
  return `${primary} is primary. ${count} of ${replicas} members are ready.${starting.join("")}`;
}

/** What the members report now, and what only the operator knows. */
function problemsOf(observation: Observation): Problem[] {
  const { cluster, status } = observation;
  const fromOperator = (["Degraded", "Progressing"] as const)
    .map((type) => findCondition(cluster.status, type))
    .filter((each) => OPERATOR_ONLY.has(each?.reason ?? ""));
  const memory = findCondition(status, "Degraded");
  const bucket = findCondition(status, "BucketReachable");
  const replicating = findCondition(status, "Replicating");
  const durable = findCondition(status, "AcknowledgedWritesDurable");
  // Unlike the other reasons without proof, these may hide writes that are lost with a machine.
  const writes = primaryOf(observation.members)?.report?.acknowledgedWrites;
  const isUnproven = writes?.reason === "RepliesOnly" || writes?.reason === "NotInspected";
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
    ...observation.members.flatMap((member) => damage(member, observation.nowMs)),
    ...warnings(observation.members),
    ...runViews(observation).flatMap(({ kind, state, message }) =>
      message === undefined ? [] : { reason: runReason(kind, state), message },
    ),
    ...operatorProblems(observation),
  ].map(({ reason, message }) => ({ reason, message }));
}

/** Members with the same error share one problem, because the error may be long. */
function memberProblems(observation: Observation): (Problem & { readonly cause: string })[] {
  const { members, cluster } = observation;
  const starting = startingMembers(observation);
  const bad = members.filter((member) => {
    const isPlanned = member.deleting && member.ordinal >= cluster.spec.replicas;
    return !isPlanned && !starting.includes(member) && (!isReady(member) || reportsError(member));
  });
  return [...new Set(bad.map(causeOf))].map((cause) => {
    const same = bad.filter((member) => causeOf(member) === cause);
    const message = [`${whoseProblem(same)}: ${cause}`, ...same.flatMap(resumeText)].join(" ");
    return { reason: same[0]?.role ?? "Unknown", message, cause };
  });
}

/** Members often have the same cause, such as the same files, so one warning stands for its kind. */
function warnings(members: readonly Member[]): Problem[] {
  const byKind = new Map<string, Problem>();
  for (const { name, report } of members)
    for (const { source, code, message } of ownWarnings(report?.problems)) {
      const kind = `${source} ${code}`;
      if (!byKind.has(kind))
        byKind.set(kind, { reason: "MemberFailing", message: `${name}: ${message}` });
    }
  return [...byKind.values()];
}

/** Damaged tables and lost objects, with the words of `metamaster status`. */
function damage({ name, report }: Member, nowMs: number): Problem[] {
  const verification = report?.["verification"];
  const isOver = isLossOver(verification, nowMs);
  return verificationRows(verification)
    .filter(([label]) => label === "DAMAGED" || (label === "LOST" && !isOver))
    .map(([label, text]) => ({ reason: label, message: `${name}: ${label}: ${text}` }));
}

function quarantineLines({ name, report }: Member): string[] {
  const text = quarantinesText(report?.["quarantines"]);
  return text === undefined ? [] : [`${name}: ${text}`];
}

function causeOf(member: Member): string {
  return isFollowing(member) && !reportsError(member) ? whyNotReady(member) : explain(member);
}

/** Each halted member must be resumed by itself. */
function resumeText({ name, report }: Member): string[] {
  if (report?.halt === undefined) return [];
  const command = `kubectl exec ${name} -c ${SIDECAR_CONTAINER} -- metamaster resume --reason ${report.halt.reason}`;
  return [`To resume ${name}, run: ${command}.`];
}

function whoseProblem(members: readonly Member[]): string {
  const names = members.map(({ name, role }) =>
    ["Primary", "Standby", "Unknown"].includes(role) ? name : `${name} (${role})`,
  );
  const isSilent = members.every(({ role }) => role === "Unknown");
  return `${isSilent ? "No answer from " : ""}${names.join(", ")}`;
}

/** Without the operator, failover still works, but its part of the status may be out of date. */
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
  const [shown, actual] = [reported, status].map((each) => findCondition(each, "Ready")?.status);
  if (shown !== "True" || actual !== "False" || healthOf(observation) === "Unknown") return [];
  const message = `The resource still shows Ready, so no alert fires. If that lasts for more than 10 s, check the operator with: ${check}`;
  return [{ reason: "StatusOutdated", message }];
}

function progressOf(reported: Status | undefined): string | undefined {
  const progressing = findCondition(reported, "Progressing");
  return progressing?.status === "True" && !OPERATOR_ONLY.has(progressing.reason)
    ? progressing.message
    : undefined;
}

function restorableOf({ cluster, members, status, nowMs }: Observation): StatusView["restorable"] {
  const { lastSnapshot } = status;
  const isReadable = findCondition(status, "BucketReachable")?.status === "True";
  if (lastSnapshot === undefined || !isReadable) return undefined;
  const windowMs = secondsOf(cluster.spec.retention.window) * 1000;
  const oldestMs = primaryOf(members)?.report?.oldestSnapshotWallMs;
  if (oldestMs === undefined) return { from: undefined, lastSnapshot };
  // What is before the window may be deleted at any moment.
  const fromMs = windowMs === 0 ? oldestMs : Math.max(oldestMs, nowMs - windowMs);
  return { from: new Date(fromMs).toISOString(), lastSnapshot };
}

function restartsOf(pod: V1Pod | undefined): number {
  const { containerStatuses = [], initContainerStatuses = [] } = pod?.status ?? {};
  return [...containerStatuses, ...initContainerStatuses].reduce(
    (sum, { restartCount }) => sum + restartCount,
    0,
  );
}
