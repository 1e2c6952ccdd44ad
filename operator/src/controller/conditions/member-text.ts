import { canTakeOver, isFollowing, type Member } from "../../members/member.ts";
import { isCrashing, noAnswerReason } from "../../members/pod-failure.ts";

/** `meta-1 is Syncing: ...` */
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
    AdoptionPending: "the existing databases are in the bucket",
  };
  const step = steps[report?.ineligibleReason ?? ""] ?? "it has checked the bucket";
  return `follows, but can't take over before ${step}`;
}

/** `is Syncing` */
export function roleText(role: Member["role"]): string {
  return role === "Unknown" ? "doesn't answer" : `is ${role}`;
}

/** Explains why the operator can't say whether there is a primary. */
export function describeUnreachablePrimary({ name, pod, tlsError }: Member): string {
  return sentences([
    `${name} was primary when it last updated its pod's role label, and its sidecar is running as far as Kubernetes knows`,
    `But ${tlsError ?? noAnswerReason(pod)}`,
  ]);
}

/** The member's error with a remedy, or else why it has its role. */
export function explain({ pod, report, podFailure, tlsError }: Member): string {
  const { halt, lastError, bucketError, reason } = report ?? {};
  if (halt !== undefined)
    return `${(halt.message ?? halt.reason).replace(/\.$/, "")}. ${halt.remedy}`;
  // A container that doesn't start is the cause of what the sidecar then reports.
  return podFailure ?? lastError ?? bucketError ?? reason ?? tlsError ?? noAnswerReason(pod);
}

export function reportsError({ pod, report, podFailure }: Member): boolean {
  const { halt, lastError, bucketError } = report ?? {};
  if ((halt ?? lastError ?? bucketError ?? podFailure) !== undefined) return true;
  return report === undefined && isCrashing(pod);
}

/** Joins texts that may or may not end with a full stop. A command at the end gets none. */
export function sentences(texts: readonly string[]): string {
  const joined = texts.map((text) => `${text.replace(/\.$/, "")}.`).join(" ");
  return joined.replace(/(: kubectl [^:]*)\.$/, "$1");
}
