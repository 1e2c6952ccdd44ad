import { STUCK_SECONDS } from "../../../../api/src/backlog.ts";
import { describeAwaitedFile } from "../../../../api/src/awaited-file.ts";
import { errorApartFromBucket, firstError, type Problem } from "../../../../api/src/problems.ts";
import { canTakeOver, isFollowing, reportedError, type Member } from "../../members/member.ts";
import { isCrashing, isSidecarReady, noAnswerReason } from "../../members/pod-failure.ts";

/** A smaller first upload, such as that of a new database, finishes at once and is not reported. */
const FIRST_UPLOAD_BYTES_MIN = 4 << 20;

/**
 * Describes the progress of the first upload of adopted databases. No write reaches the bucket
 * until it has finished. Returns undefined if no such upload is running, or if it is small.
 */
export function firstUploadText({ report }: Member): string | undefined {
  const { firstUpload, tableSecondsLeft } = report?.ship ?? {};
  if (firstUpload === undefined || firstUpload.totalBytes < FIRST_UPLOAD_BYTES_MIN) {
    return undefined;
  }

  const percent = Math.floor((100 * firstUpload.doneBytes) / firstUpload.totalBytes);
  const left =
    tableSecondsLeft === undefined ? "" : `, about ${Math.ceil(tableSecondsLeft / 60)} min left`;
  return `The existing databases must be uploaded first: ${percent} % done${left}.`;
}

/**
 * Describes the extra file that the primary must upload before its writes become durable. Returns
 * undefined unless the writes have waited for at least `STUCK_SECONDS`.
 */
export function awaitedFileText({ report }: Member): string | undefined {
  const file = report?.ship?.awaitedFile;
  if (file === undefined || file.seconds < STUCK_SECONDS) return undefined;
  return describeAwaitedFile(file);
}

/** Describes a member's state and its cause for a message, such as `meta-1 is Syncing: ...`. */
export function describeMember(member: Member): string {
  const { name, role } = member;
  if (isFollowing(member) && !canTakeOver(member) && !hasKnownFailure(member)) {
    return `${name} ${whyCannotTakeOver(member)}`;
  }
  const subject = role === "Unknown" ? name : `${name} ${roleText(role)}`;
  return `${subject}: ${explainMemberState(member)}`;
}

/** Says why a standby without an error can't take over yet, as a phrase to put after its name. */
export function whyCannotTakeOver({ report }: Member): string {
  const steps: Readonly<Record<string, string>> = {
    MasterNotHeld: "its master's container has started",
    ImageNotPulled: "its node has pulled the pod's images",
    InputsOutdated: "it has a new pod, because a Secret or ConfigMap has changed",
    WatchdogUnavailable: "its watchdog has started",
    MasterLoading: "its master has loaded its state",
    LogUnread: "it has read the log to its end",
    AdoptionPending: "the existing databases are in the bucket",
  };
  const step = steps[report?.ineligibleReason ?? ""] ?? "it has checked the bucket";
  return `follows, but can't take over until ${step}`;
}

/** Puts a role into the words that follow a member's name, such as `is Syncing`. */
export function roleText(role: Member["role"]): string {
  return role === "Unknown" ? "doesn't answer" : `is ${role}`;
}

/**
 * Returns sentences that say that this member was primary, and why the operator can't read its
 * status now.
 */
export function describeUnreachablePrimary(member: Member): string {
  const { name, pod, tlsError, nodeFailure, nodeWorks = false } = member;
  if (nodeFailure !== undefined && tlsError === undefined) {
    return `${name} was primary, but doesn't answer: ${nodeFailure}.`;
  }
  return sentences([
    `${name} was primary when it last updated its pod's role label, and its sidecar is running as far as Kubernetes knows`,
    `But ${tlsError ?? noAnswerReason(pod, nodeWorks)}`,
  ]);
}

/**
 * Whether the operator can't read the member's status, although its sidecar is running as far as
 * Kubernetes knows.
 */
export function isUnreachable(member: Member): boolean {
  const { report, pod, deleting, maybePrimary, maybeStandby, tlsError } = member;
  if (maybePrimary || maybeStandby || tlsError !== undefined) return true;
  return report === undefined && !deleting && isSidecarReady(pod);
}

/**
 * Returns the text that best explains a member's state: its halt with the remedy, or the failure of
 * its pod, sidecar or node. Without a failure, it says why the member has its role or doesn't
 * answer.
 */
export function explainMemberState(member: Member): string {
  const { pod, report, podFailure, tlsError, nodeFailure, nodeWorks = false } = member;
  // The pod's status is from before the failure of its node.
  if (report === undefined && nodeFailure !== undefined) return nodeFailure;

  const { halt, problems, reason, ineligibleReason } = report ?? {};
  if (halt !== undefined) {
    return `${(halt.message ?? halt.reason).replace(/\.$/, "")}. ${halt.advice ?? halt.remedy}`;
  }

  // A container that doesn't start is the cause of what the sidecar then reports.
  return (
    podFailure ??
    errorText(problems) ??
    nodeFailure ??
    (ineligibleReason === "MasterLoading" ? "its master is still loading its state" : reason) ??
    tlsError ??
    noAnswerReason(pod, nodeWorks)
  );
}

/**
 * Returns the message of the first error, if any. If the bucket causes that error, the first error
 * with another cause is put before it, so that a bucket outage doesn't hide it.
 */
function errorText(problems: readonly Problem[] = []): string | undefined {
  const first = firstError(problems);
  const other = errorApartFromBucket(problems);
  if (first === undefined || other === undefined || other === first) return first?.message;
  return sentences([other.message, first.message]);
}

/**
 * Whether a member is known to fail: it has halted or reports an error, or its pod or node fails.
 */
export function hasKnownFailure({ pod, report, podFailure, nodeFailure }: Member): boolean {
  if ((report?.halt ?? reportedError(report) ?? podFailure ?? nodeFailure) !== undefined) {
    return true;
  }
  return report === undefined && isCrashing(pod);
}

/**
 * Joins texts into one message, and ends each with a period. A kubectl command at the very end gets
 * no period.
 */
export function sentences(texts: readonly string[]): string {
  const joined = texts.map((text) => `${text.replace(/\.$/, "")}.`).join(" ");
  return joined.replace(/(: kubectl [^:]*)\.$/, "$1");
}
