import { describeAwaitedFile } from "../../../../api/src/awaited-file.ts";
import { errorApartFromBucket, firstError, type Problem } from "../../../../api/src/problems.ts";
import {
  canTakeOver,
  isFollowing,
  reportedError,
  STUCK_SECONDS,
  type Member,
} from "../../members/member.ts";
import { isCrashing, isSidecarReady, noAnswerReason } from "../../members/pod-failure.ts";

/** The first upload of a new database ends at once, and is no reason for an alarm. */
const FIRST_UPLOAD_BYTES_MIN = 4 << 20;

/**
 * Describes the progress of the upload of adopted databases, during which the bucket has no write
 * yet. Undefined: no such upload runs, or it is small.
 */
export function firstUploadText({ report }: Member): string | undefined {
  const { firstUpload, tableSecondsLeft } = report?.ship ?? {};
  if (firstUpload === undefined || firstUpload.totalBytes < FIRST_UPLOAD_BYTES_MIN)
    return undefined;
  const percent = Math.floor((100 * firstUpload.doneBytes) / firstUpload.totalBytes);
  const left =
    tableSecondsLeft === undefined ? "" : `, about ${Math.ceil(tableSecondsLeft / 60)} min left`;
  return `The first upload has to end first: ${percent} %${left}.`;
}

/** Says which file a primary's writes are stuck behind. Undefined: none, or only for a moment. */
export function awaitedFileText({ report }: Member): string | undefined {
  const file = report?.ship?.awaitedFile;
  if (file === undefined || file.seconds < STUCK_SECONDS) return undefined;
  return describeAwaitedFile(file);
}

/** Describes a member's state and its cause for a message, such as `meta-1 is Syncing: ...`. */
export function describeMember(member: Member): string {
  const { name, role } = member;
  if (isFollowing(member) && !canTakeOver(member) && !reportsError(member))
    return `${name} ${whyNotReady(member)}`;
  return `${role === "Unknown" ? name : `${name} ${roleText(role)}`}: ${explain(member)}`;
}

/** Why a standby without an error can't take over yet. */
export function whyNotReady({ report }: Member): string {
  const steps: Readonly<Record<string, string>> = {
    MasterNotHeld: "its master's container has started",
    WatchdogUnavailable: "its watchdog has started",
    MasterLoading: "its master has loaded its state",
    LogUnread: "it has read the log to its end",
    AdoptionPending: "the existing databases are in the bucket",
  };
  const step = steps[report?.ineligibleReason ?? ""] ?? "it has checked the bucket";
  return `follows, but can't take over before ${step}`;
}

/** Puts a role into the words that follow a member's name, such as `is Syncing`. */
export function roleText(role: Member["role"]): string {
  return role === "Unknown" ? "doesn't answer" : `is ${role}`;
}

/** Explains why the operator can't say whether there is a primary. */
export function describeUnreachablePrimary(member: Member): string {
  const { name, pod, tlsError, nodeFailure, nodeWorks = false } = member;
  if (nodeFailure !== undefined && tlsError === undefined)
    return `${name} was primary, but doesn't answer: ${nodeFailure}.`;
  return sentences([
    `${name} was primary when it last updated its pod's role label, and its sidecar is running as far as Kubernetes knows`,
    `But ${tlsError ?? noAnswerReason(pod, nodeWorks)}`,
  ]);
}

/** Whether the member has run, and doesn't answer although its pod shows no reason. */
export function isUnreachable(member: Member): boolean {
  const { report, pod, deleting, maybePrimary, maybeStandby, tlsError } = member;
  if (maybePrimary || maybeStandby || tlsError !== undefined) return true;
  return report === undefined && !deleting && isSidecarReady(pod);
}

/** The member's error with a remedy, or else why it has its role. */
export function explain(member: Member): string {
  const { pod, report, podFailure, tlsError, nodeFailure, nodeWorks = false } = member;
  // The pod's status is from before the failure of its node.
  if (report === undefined && nodeFailure !== undefined) return nodeFailure;
  const { halt, problems, reason, ineligibleReason } = report ?? {};
  if (halt !== undefined)
    return `${(halt.message ?? halt.reason).replace(/\.$/, "")}. ${halt.advice ?? halt.remedy}`;
  // A container that doesn't start is the cause of what the sidecar then reports.
  return (
    podFailure ??
    errorText(problems) ??
    nodeFailure ??
    (ineligibleReason === "MasterLoading" ? "its master still loads its state" : reason) ??
    tlsError ??
    noAnswerReason(pod, nodeWorks)
  );
}

/** An outage of the bucket must not hide an error that has another cause. */
function errorText(problems: readonly Problem[] = []): string | undefined {
  const first = firstError(problems);
  const other = errorApartFromBucket(problems);
  if (first === undefined || other === undefined || other === first) return first?.message;
  return sentences([other.message, first.message]);
}

/**
 * Whether a member is known to fail: it has halted or reports an error, or its pod or node fails.
 */
export function reportsError({ pod, report, podFailure, nodeFailure }: Member): boolean {
  if ((report?.halt ?? reportedError(report) ?? podFailure ?? nodeFailure) !== undefined)
    return true;
  return report === undefined && isCrashing(pod);
}

/** Joins texts that may or may not end with a full stop. A command at the end gets none. */
export function sentences(texts: readonly string[]): string {
  const joined = texts.map((text) => `${text.replace(/\.$/, "")}.`).join(" ");
  return joined.replace(/(: kubectl [^:]*)\.$/, "$1");
}
