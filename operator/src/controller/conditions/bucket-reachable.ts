import {
  bucketFailure,
  errorApartFromBucket,
  firstError,
  isOfBucket,
  type Problem,
} from "../../../../api/src/problems.ts";
import type { MetaMasterCluster } from "../../../../crds/src/index.ts";
import { secondsOf } from "../../base/duration.ts";
import { primaryOf, uploadProblem, type Member } from "../../members/member.ts";
import { hasExitedForBucket } from "../../members/pod-failure.ts";
import type { ClusterState } from "../cluster-state.ts";
import type { ConditionValue } from "./condition.ts";
import { explain, reportsError, sentences } from "./member-text.ts";

/** An idle standby reads the log at least twice in this part of a lease. */
const READ_OF_LEASE = 1 / 3;

type BucketError = Pick<Problem, "code" | "message"> & Partial<Pick<Problem, "since">>;

type Value = ConditionValue<"BucketReachable">;

/**
 * Computes the condition `BucketReachable`: whether requests to the bucket succeed. It uses the
 * primary's report. If an idle primary has not noticed an outage yet, the standbys' reports count.
 * Without a primary, any member's report counts.
 */
export function bucketReachable(state: ClusterState): Value {
  const value = reported(state);
  if (value.status !== "False") return value;
  const affected = state.members.filter((member) => lacksOnlyBucket(member));
  return { ...value, explains: affected.map(({ ordinal }) => ordinal) };
}

function reported(state: ClusterState): Value {
  const { members } = state;
  const primary = primaryOf(members);
  const reporter = primary ?? members.find((member) => bucketErrorOf(member) !== undefined);
  const error = reporter && bucketErrorOf(reporter);
  if (reporter !== undefined && error !== undefined) return unreachable(state, reporter, error);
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
 * An idle primary notices an outage late. If all standbys (at least two) report a bucket error, the
 * primary is probably affected, too. If it has uploaded entries that no standby has, it can still
 * reach the bucket.
 */
function outageBeforeNextUpload(state: ClusterState, primary: Member): Value | undefined {
  const others = state.members.filter((member) => member !== primary);
  const [reporter] = others;
  const error = reporter && storeErrorOf(reporter);
  const isOutage =
    others.length > 1 &&
    others.every((member) => storeErrorOf(member) !== undefined) &&
    others.some(({ slot }) => slot >= primary.slot);
  if (reporter === undefined || error === undefined || !isOutage) return undefined;
  const value = unreachable(state, reporter, error);
  const names = others.map(({ name }) => name).join(" and ");
  const message = `${sentences([value.message])} ${names} can't reach the bucket. The primary ${primary.name} reports no error yet, because it has uploaded nothing since.`;
  return { ...value, message };
}

function storeErrorOf(member: Member): BucketError | undefined {
  const { report } = member;
  return report === undefined ? bucketExitError(member) : bucketFailure(report.problems);
}

/** A sidecar that can't use the bucket at its start exits. */
function bucketExitError(member: Member): BucketError | undefined {
  if (!reportsError(member) || !hasExitedForBucket(member.pod)) return undefined;
  return { code: "", message: explain(member) };
}

function bucketErrorOf(member: Member): BucketError | undefined {
  return storeErrorOf(member) ?? member.report?.problems?.find(isOfBucket);
}

/** A member that also has another error has two failures. */
function lacksOnlyBucket(member: Member): boolean {
  const { report, podFailure, nodeFailure } = member;
  if (bucketErrorOf(member) === undefined) return false;
  if (report === undefined) return true;
  const other = errorApartFromBucket(report.problems);
  return (other ?? report.halt ?? podFailure ?? nodeFailure) === undefined;
}

function canRead({ role, report }: Member): boolean {
  return role === "Standby" && firstError(report?.problems) === undefined;
}

/** The seconds since the member last read the log. Infinity: it reports no read. */
export function logReadSeconds({ report }: Member): number {
  return report?.logReadSecondsAgo ?? Infinity;
}

/**
 * Whether a member is known to reach the log in the bucket now. A standby reports an error only
 * after several timeouts, so only a recent read counts.
 */
export function readsLog(member: Member, { spec }: MetaMasterCluster): boolean {
  return logReadSeconds(member) <= secondsOf(spec.failover.leaseDuration) * READ_OF_LEASE;
}

function unreachable(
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
  // A failover loses writes, so only a read from after the primary's error is a reason for one.
  const failingSeconds = (nowMs - Date.parse(error.since ?? "")) / 1000;
  const readers = members
    .filter(({ report }) => report?.trialPut?.isOk !== false)
    .filter(
      (each) => canRead(each) && readsLog(each, cluster) && logReadSeconds(each) < failingSeconds,
    );
  if (role !== "Primary" || readers.length === 0)
    return { status: "False", reason: "BucketFailing", message };
  const node = pod.spec?.nodeName;
  const network = node === undefined ? `the network of ${name}` : `the network of node ${node}`;
  return {
    status: "False",
    reason: "BucketFailing",
    message: `${message} ${readers.map((member) => member.name).join(" and ")} can reach it, so check ${network}. New writes are not durable. ${forcedFailoverText(reporter)}`,
  };
}

/**
 * Tells the user how to force a failover, and what that costs. With its usual grace period, a
 * primary without the bucket keeps its Lease and tries to upload.
 */
export function forcedFailoverText({ name }: Member): string {
  return `A failover moves the writes that the bucket lacks to quarantine on the volume of ${name}. To fail over, run: kubectl delete pod ${name} --grace-period=1`;
}
