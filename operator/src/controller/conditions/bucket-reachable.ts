import { describeBacklog, tailsTakeWrites } from "../../../../api/src/backlog.ts";
import {
  bucketFailure,
  errorApartFromBucket,
  firstError,
  isCausedByBucket,
  type Problem,
} from "../../../../api/src/problems.ts";
import type { MetaMasterCluster } from "../../../../crds/src/index.ts";
import { secondsOf } from "../../base/duration.ts";
import { primaryOf, uploadProblem, type Member } from "../../members/member.ts";
import { hasExitedForBucket } from "../../members/pod-failure.ts";
import type { ClusterState } from "../cluster-state.ts";
import type { ConditionValue } from "./condition.ts";
import { explainMemberState, hasKnownFailure, sentences } from "./member-text.ts";

/** The fraction of the lease duration within which an idle standby reads the log at least twice. */
const RECENT_READ_LEASE_SHARE = 1 / 3;

type BucketError = Pick<Problem, "code" | "message"> & Partial<Pick<Problem, "since">>;

type Value = ConditionValue<"BucketReachable">;

/**
 * Computes the condition `BucketReachable`: whether requests to the bucket succeed. It uses the
 * primary's report. If an idle primary has not noticed an outage yet, the standbys' reports count.
 * Without a primary, any member's report counts. It stays False until the bucket has the backlog.
 */
export function bucketReachable(state: ClusterState): Value {
  const value = withBacklog(conditionFromReports(state), primaryOf(state.members));
  if (value.status !== "False") return value;
  const affected = state.members.filter((member) => hasOnlyBucketError(member));
  return { ...value, explains: affected.map(({ ordinal }) => ordinal) };
}

/** Makes the condition False if the primary reports a backlog, and describes that first. */
function withBacklog(value: Value, primary: Member | undefined): Value {
  const backlog = describeBacklog(primary?.report);
  if (backlog === undefined) return value;
  const message = value.status === "False" ? `${backlog} ${value.message}` : backlog;
  return { status: "False", reason: "BucketFailing", message };
}

/** Derives the status, reason and message of `BucketReachable` from the members' reports. */
function conditionFromReports(state: ClusterState): Value {
  const { members } = state;
  const primary = primaryOf(members);
  const reporter = primary ?? members.find((member) => bucketErrorOf(member) !== undefined);
  const error = reporter && bucketErrorOf(reporter);
  if (reporter !== undefined && error !== undefined) {
    return bucketFailingCondition(state, reporter, error);
  }

  if (primary !== undefined) {
    const outage = outageBeforeNextUpload(state, primary);
    if (outage !== undefined) return outage;
    const otherError = uploadProblem(primary.report)?.message;
    const message =
      otherError === undefined
        ? `${primary.name} can read and write the bucket.`
        : `${primary.name} can reach the bucket, but can't upload for another reason: ${otherError}`;
    return { status: "True", reason: "AsExpected", message };
  }

  const reader = members.find(canRead);
  if (reader !== undefined) {
    const message = `${reader.name} can read the bucket. There is no primary to write to it.`;
    return { status: "True", reason: "AsExpected", message };
  }

  const message = "No member reports whether it can reach the bucket.";
  return { status: "Unknown", reason: "NotObserved", message };
}

/**
 * Detects a bucket outage that an idle primary has not noticed yet. Returns a False condition if
 * all other members (at least two) report a bucket error, and otherwise undefined.
 *
 * It also returns undefined if the primary has uploaded entries that no standby has, because the
 * primary can then still reach the bucket.
 */
function outageBeforeNextUpload(state: ClusterState, primary: Member): Value | undefined {
  const others = state.members.filter((member) => member !== primary);
  const [reporter] = others;
  const error = reporter && requestErrorOf(reporter);
  const isOutage =
    others.length > 1 &&
    others.every((member) => requestErrorOf(member) !== undefined) &&
    others.some(({ slot }) => slot >= primary.slot);
  if (reporter === undefined || error === undefined || !isOutage) return undefined;

  const value = bucketFailingCondition(state, reporter, error);
  const names = others.map(({ name }) => name).join(" and ");
  const message = `${sentences([value.message])} ${names} can't reach the bucket. The primary ${primary.name} reports no error yet, because it has uploaded nothing since.`;
  return { ...value, message };
}

/**
 * Returns the error with which the member's requests to the bucket fail now, if any. For a member
 * that doesn't answer, that is the bucket error with which its sidecar exited.
 */
function requestErrorOf(member: Member): BucketError | undefined {
  const { report } = member;
  return report === undefined ? bucketExitError(member) : bucketFailure(report.problems);
}

/**
 * Returns an error if the member's sidecar has exited because it couldn't use the bucket at
 * startup.
 */
function bucketExitError(member: Member): BucketError | undefined {
  if (!hasKnownFailure(member) || !hasExitedForBucket(member.pod)) return undefined;
  return { code: "", message: explainMemberState(member) };
}

/** Returns the member's failing bucket request, or else any other error that the bucket causes. */
function bucketErrorOf(member: Member): BucketError | undefined {
  return requestErrorOf(member) ?? member.report?.problems?.find(isCausedByBucket);
}

/** Whether the member has a bucket error and no other failure that needs its own report. */
function hasOnlyBucketError(member: Member): boolean {
  const { report, podFailure, nodeFailure } = member;
  if (bucketErrorOf(member) === undefined) return false;
  if (report === undefined) return true;
  const other = errorApartFromBucket(report.problems);
  return (other ?? report.halt ?? podFailure ?? nodeFailure) === undefined;
}

/** Whether the member is a standby without an error, and so can presumably read the bucket. */
function canRead({ role, report }: Member): boolean {
  return role === "Standby" && firstError(report?.problems) === undefined;
}

/** Returns the seconds since the member last read the log, or Infinity if it reports no read. */
export function secondsSinceLogRead({ report }: Member): number {
  return report?.logReadSecondsAgo ?? Infinity;
}

/**
 * Whether the member has read the log within the last third of the lease duration, and so is known
 * to reach the bucket. The absence of an error doesn't prove that, because a standby reports one
 * only after several timeouts.
 */
export function hasReadLogRecently(member: Member, { spec }: MetaMasterCluster): boolean {
  return (
    secondsSinceLogRead(member) <= secondsOf(spec.failover.leaseDuration) * RECENT_READ_LEASE_SHARE
  );
}

/**
 * Builds the False condition for the bucket error of `reporter`. The message adds advice if the
 * credentials are refused, or if standbys can reach the bucket while the primary can't.
 */
function bucketFailingCondition(
  { cluster, members, nowMs }: ClusterState,
  reporter: Member,
  error: BucketError,
): Value {
  const { metadata, spec } = cluster;
  const { name, role, pod } = reporter;
  const message = `${name}: ${error.message}`;
  if (error.code === "BucketAccessDenied" || error.code === "BucketCredentialsExpired") {
    const secret = spec.bucket.credentials?.secretRef.name;
    const remedy = `Check that Secret ${secret} exists in namespace ${metadata.namespace ?? "default"}, and has valid credentials`;
    return {
      status: "False",
      reason: "BucketFailing",
      message: secret === undefined ? message : sentences([message, remedy]),
    };
  }

  // A failover loses writes, so suggest one only if a standby has read the log since the primary's
  // error began.
  const failingSeconds = (nowMs - Date.parse(error.since ?? "")) / 1000;
  const readers = members
    .filter(({ report }) => report?.trialPut?.isOk !== false)
    .filter(
      (each) =>
        canRead(each) &&
        hasReadLogRecently(each, cluster) &&
        secondsSinceLogRead(each) < failingSeconds,
    );
  if (role !== "Primary" || readers.length === 0) {
    return { status: "False", reason: "BucketFailing", message };
  }

  const node = pod.spec?.nodeName;
  const network = node === undefined ? `the network of ${name}` : `the network of node ${node}`;
  const readerNames = readers.map((member) => member.name).join(" and ");
  return {
    status: "False",
    reason: "BucketFailing",
    message: `${message} ${readerNames} can reach the bucket, so check ${network}. ${cutOffAdvice(reporter)}`,
  };
}

/** Says what happens next to a primary that alone can't reach the bucket, or what to do about it. */
function cutOffAdvice(primary: Member): string {
  const { report } = primary;
  if (report?.successor?.backlog !== undefined) {
    return "The successor takes over without a loss once it has reached the bucket for a minute.";
  }
  return tailsTakeWrites(report)
    ? "New writes are durable on the disks of the primary and its successor."
    : `New writes are not durable. ${forcedFailoverText(primary)}`;
}

/**
 * Returns sentences that tell the user how to force a failover from this primary, and what that
 * costs. The command shortens the pod's grace period, because a primary that can't reach the bucket
 * keeps its Lease during that time and tries to upload.
 */
export function forcedFailoverText({ name }: Member): string {
  return `In a failover, writes that have not reached the bucket move to quarantine on the volume of ${name}. To fail over, run: kubectl delete pod ${name} --grace-period=1`;
}
