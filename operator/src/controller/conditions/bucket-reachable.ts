import type { MetaMasterCluster } from "../../../../crds/src/index.ts";
import { primaryOf, type Member } from "../../members/member.ts";
import { CA_DIRECTORY, CREDENTIALS_DIRECTORY } from "../../objects/stores/store-access.ts";
import type { ClusterState } from "../cluster-state.ts";
import type { ConditionValue } from "./condition.ts";
import { explain, reportsError, sentences } from "./member-text.ts";

type Value = ConditionValue<"BucketReachable">;

/**
 * Uses the primary's report. If an idle primary has not noticed an outage yet, the standbys'
 * reports count. Without a primary, any member's report counts.
 */
export function bucketReachable(state: ClusterState): Value {
  const value = reported(state);
  if (value.status !== "False") return value;
  const affected = state.members.filter((member) => lacksOnlyBucket(member, state.cluster));
  return { ...value, explains: affected.map(({ ordinal }) => ordinal) };
}

function reported({ cluster, members }: ClusterState): Value {
  const primary = primaryOf(members);
  const reporter =
    primary ?? members.find((member) => bucketErrorOf(member, cluster) !== undefined);
  const error = reporter && bucketErrorOf(reporter, cluster);
  if (reporter !== undefined && error !== undefined)
    return unreachable(cluster, members, reporter, error);
  if (primary !== undefined) {
    const outage = outageBeforeNextUpload(cluster, members, primary);
    if (outage !== undefined) return outage;
    const otherError = primary.report?.ship?.lastError;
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
function outageBeforeNextUpload(
  cluster: MetaMasterCluster,
  members: readonly Member[],
  primary: Member,
): Value | undefined {
  const others = members.filter((member) => member !== primary);
  const [reporter] = others;
  const error = reporter && storeErrorOf(reporter);
  const isOutage =
    others.length > 1 &&
    others.every((member) => storeErrorOf(member) !== undefined) &&
    others.some(({ slot }) => slot >= primary.slot);
  if (reporter === undefined || error === undefined || !isOutage) return undefined;
  const value = unreachable(cluster, members, reporter, error);
  const names = others.map(({ name }) => name).join(" and ");
  const message = `${sentences([value.message])} ${names} can't reach the bucket. The primary ${primary.name} reports no error yet, because it has uploaded nothing since.`;
  return { ...value, message };
}

function storeErrorOf(member: Member): string | undefined {
  return member.report === undefined ? bucketExitError(member) : member.report.bucketError;
}

/** A sidecar that can't reach the bucket at its start exits with the code of that error. */
function bucketExitError(member: Member): string | undefined {
  const error = reportsError(member) ? explain(member) : "";
  return /code: Bucket\w+/.test(error) ? error : undefined;
}

/** An error of the store, the network or the credentials. A full disk, for example, is none. */
function bucketErrorOf(member: Member, cluster: MetaMasterCluster): string | undefined {
  const { report } = member;
  if (report === undefined) return bucketExitError(member);
  const { bucketError, lastError, ship } = report;
  return bucketError ?? [ship?.lastError, lastError].find((each) => isAboutBucket(each, cluster));
}

function isAboutBucket(error: string | undefined, { spec }: MetaMasterCluster): boolean {
  const url = spec.bucket.url.replace(/\/+$/, "");
  return [url, CREDENTIALS_DIRECTORY, CA_DIRECTORY].some((text) => error?.includes(text));
}

/** A member that also has another error has two failures. */
function lacksOnlyBucket(member: Member, cluster: MetaMasterCluster): boolean {
  const error = bucketErrorOf(member, cluster);
  if (error === undefined || member.report === undefined) return error !== undefined;
  const { halt, lastError = error } = member.report;
  const isSame = lastError === error || isAboutBucket(lastError, cluster);
  return isSame && (halt ?? member.podFailure ?? member.nodeFailure) === undefined;
}

function canRead({ role, report }: Member): boolean {
  return role === "Standby" && report?.bucketError === undefined && report?.lastError === undefined;
}

function unreachable(
  { metadata, spec }: MetaMasterCluster,
  members: readonly Member[],
  reporter: Member,
  error: string,
): Value {
  const { name, role, pod } = reporter;
  const message = `${name}: ${error}`;
  if (isDenied(error)) {
    const secret = spec.bucket.credentials?.secretRef.name;
    const isMissing = error.includes(CREDENTIALS_DIRECTORY) && error.includes("is missing");
    const remedy = isMissing
      ? `Secret ${secret} doesn't exist in namespace ${metadata.namespace ?? "default"}, or lacks this key`
      : `Check the credentials in Secret ${secret}`;
    return {
      status: "False",
      reason: "BucketFailing",
      message: secret === undefined ? message : sentences([message, remedy]),
    };
  }
  const readers = members.filter((member) => member !== reporter && canRead(member));
  if (role !== "Primary" || readers.length === 0)
    return { status: "False", reason: "BucketFailing", message };
  const node = pod.spec?.nodeName;
  const network = node === undefined ? `the network of ${name}` : `the network of node ${node}`;
  return {
    status: "False",
    reason: "BucketFailing",
    message: `${message} ${readers.map((member) => member.name).join(" and ")} can reach it, so check ${network}. New writes are not durable. To fail over, run: kubectl delete pod ${name}. Writes that are not in the bucket by then are moved to quarantine on its volume.`,
  };
}

/** Ignores names in the bucket, which may contain any of these words. */
function isDenied(error: string): boolean {
  return /denied|credentials|forbidden|(?:^|: )40[13] /i.test(
    error.replaceAll(/(s3|gs|az):\/\/\S+/g, ""),
  );
}
