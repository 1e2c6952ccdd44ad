import type { V1ContainerStateTerminated } from "@kubernetes/client-node";
import { canarySettingsIn } from "../../../../api/src/canary-settings.ts";
import {
  SIDECAR_CONTAINER,
  type MetaMasterCluster,
  type RolloutStatus,
} from "../../../../crds/src/index.ts";
import { primaryOf, type Member } from "../../members/member.ts";
import { isPodReady } from "./canary-settings.ts";
import { missingPortError } from "./service-ports.ts";

/**
 * A canary fails when it has lost the primary role this many times. Once is not enough, because a
 * slow node or API server may be the cause.
 */
const INTERRUPTIONS_MAX = 2;
/** How long to wait for the kubelet to report a container's exit and its last output. */
const LINES_MS = 5000;
const LINES_CHARS_MAX = 2000;
const REASON_CHARS_MAX = 1024;
const CAUSE_CHARS_MAX = 64;
/** How long a canary may take to become a ready endpoint, in addition to its start timeout. */
const ENDPOINT_MS = 15_000;

export interface VerdictFacts {
  readonly cluster: MetaMasterCluster;
  readonly members: readonly Member[];
  /** The revision of the new template. */
  readonly revision: string;
  /** The digest that identifies the change of the spec. */
  readonly change: string;
  /** The previous status about the same change. */
  readonly before: RolloutStatus | undefined;
  readonly nowMs: number;
}

/**
 * Derives the rollout's status from what has been observed of the new pod template so far. The
 * state is `Preparing` until a canary is primary, and then `Proving`. `Failed` is final.
 */
export function judgeCanary(facts: VerdictFacts): RolloutStatus {
  const { members, revision, before, nowMs } = facts;
  if (before?.state === "Failed") return withLastLines(before, facts);

  const canaries = members.filter((member) => member.revision === revision);
  const primary = primaryOf(members);
  const leading = canaries.find((each) => each === primary);
  const member = (leading ?? canaries[0])?.name ?? before?.member;
  const trial = trialOf(member, leading !== undefined, facts);

  const failure = findFailure(canaries, trial, facts);
  if (failure !== undefined) {
    const reason = failure.reason.slice(0, REASON_CHARS_MAX);
    const failedAt = new Date(nowMs).toISOString();
    return withLastLines({ ...trial, ...failure, state: "Failed", reason, failedAt }, facts);
  }

  if (leading === undefined) {
    return { ...trial, state: "Preparing", epoch: primary?.report?.epoch ?? trial.epoch };
  }
  return provingStatus(leading, trial, facts);
}

/** The fields that a rollout's status has in every state. */
type Trial = Pick<RolloutStatus, "change" | "member" | "epoch" | "interruptions">;

/**
 * Computes the last epoch before the canary `member` took over, and how often the canary has lost
 * the primary role again.
 */
function trialOf(
  member: string | undefined,
  isCanaryPrimary: boolean,
  { members, change, before }: VerdictFacts,
): Trial {
  const newest = Math.max(0, ...members.map(({ report }) => report?.epoch ?? 0));
  const epoch = before?.epoch ?? Math.max(0, newest - Number(isCanaryPrimary));

  // If another member is primary two epochs later, the epoch in between counts as the canary's,
  // even if the operator didn't see it.
  const primary = primaryOf(members);
  const isOtherPrimary = primary !== undefined && !isCanaryPrimary && before?.member !== undefined;
  const wasInterrupted = isOtherPrimary && (primary.report?.epoch ?? 0) >= epoch + 2;
  const interruptions = (before?.interruptions ?? 0) + Number(wasInterrupted);
  return { change, epoch, interruptions, ...(member === undefined ? {} : { member }) };
}

/** Returns why the new pod template has failed, or undefined if it hasn't so far. */
function findFailure(
  canaries: readonly Member[],
  { member, epoch, interruptions }: Trial,
  facts: VerdictFacts,
): Failure | undefined {
  const names = [member, ...canaries.map(({ name }) => name)];
  const failure =
    reportedFailure(facts.members, names, epoch) ??
    canaries.flatMap((each) => observedFailure(each, facts) ?? [])[0];
  if (failure !== undefined) return failure;

  return interruptions >= INTERRUPTIONS_MAX
    ? { reason: `it took over ${interruptions} times, and did not stay primary` }
    : undefined;
}

/**
 * Builds the rollout's status while the canary is primary. It says since when the canary has served
 * without a break, or since when it has been healthy without being a ready endpoint.
 */
function provingStatus(
  canary: Member,
  trial: Trial,
  { before, nowMs }: VerdictFacts,
): RolloutStatus {
  const now = new Date(nowMs).toISOString();
  if (isUnreached(canary)) {
    return { ...trial, state: "Proving", unreachedSince: before?.unreachedSince ?? now };
  }
  if (!isServing(canary)) return { ...trial, state: "Proving" };

  const servingEpoch = canary.report?.epoch ?? 0;
  const since = before?.servingEpoch === servingEpoch ? before.servingSince : undefined;
  return { ...trial, state: "Proving", servingSince: since ?? now, servingEpoch };
}

interface Failure {
  readonly member?: string;
  readonly cause?: string;
  readonly reason: string;
}

/**
 * Returns the failure that one of the canaries in `names` has itself written to the log after
 * `afterEpoch`, if any. The members read it there and report it.
 */
function reportedFailure(
  members: readonly Member[],
  names: readonly (string | undefined)[],
  afterEpoch: number,
): Failure | undefined {
  const failed = members
    .flatMap(({ report }) => report?.failedCanary ?? [])
    .find(({ member, epoch }) => epoch > afterEpoch && names.includes(member));
  return (
    failed && {
      member: failed.member,
      cause: failed.cause.slice(0, CAUSE_CHARS_MAX),
      reason: failed.reason,
    }
  );
}

/**
 * Returns a failure of the canary that its own sidecar can't report, if any: its pod lacks a port,
 * the sidecar ran out of memory, or the pod didn't become a ready endpoint in time.
 */
function observedFailure(canary: Member, facts: VerdictFacts): Failure | undefined {
  const { cluster, members, before, nowMs } = facts;
  const { name: member, pod, deleting, nodeNotReady } = canary;
  if (deleting || nodeNotReady) return undefined;

  const good = members.find(({ revision }) => revision !== canary.revision);
  const lost = good && missingPortError(cluster.spec, pod, good.pod);
  if (lost !== undefined) return { member, reason: lost };
  if (wasSidecarOomKilled(canary)) {
    return { member, reason: "its sidecar ran out of memory; see spec.sidecar.resources" };
  }

  const timeoutSeconds =
    canarySettingsIn(canary.pod.metadata?.annotations)?.timeoutSeconds ?? Infinity;
  const unreachedMs = nowMs - Date.parse(before?.unreachedSince ?? "");
  const isLate = unreachedMs >= timeoutSeconds * 1000 + ENDPOINT_MS;
  if (!isLate || !isUnreached(canary)) return undefined;
  const reason = canary.serving
    ? "its pod did not become ready"
    : "it did not become an endpoint of the primary's Service";
  return { member, reason };
}

/** Returns whether the last exit of the member's sidecar was for lack of memory. */
function wasSidecarOomKilled({ pod }: Member): boolean {
  const sidecar = pod.status?.initContainerStatuses?.find(({ name }) => name === SIDECAR_CONTAINER);
  const ended = sidecar?.state?.terminated ?? sidecar?.lastState?.terminated;
  return ended?.reason === "OOMKilled";
}

/**
 * Returns whether the member is primary, is not being deleted, and reports neither an error nor a
 * problem with serving. Warnings don't count.
 */
function isHealthy({ role, report, hasError, deleting }: Member): boolean {
  return role === "Primary" && !hasError && !deleting && report?.serving?.problem === undefined;
}

/** Returns whether the member is a healthy primary whose pod is a ready endpoint of the Service. */
function isServing(member: Member): boolean {
  return isHealthy(member) && member.serving && isPodReady(member);
}

/** Returns whether the member is a healthy primary, but its pod is not a ready endpoint. */
function isUnreached(member: Member): boolean {
  return isHealthy(member) && !isServing(member);
}

/**
 * Whether a failed canary's pod must stay a little longer, so that the status can get the last
 * lines of its master's output.
 */
export function isCollectingLines({ failedAt, lastLines }: RolloutStatus, nowMs: number): boolean {
  return lastLines === undefined && nowMs - Date.parse(failedAt ?? "") < LINES_MS;
}

/**
 * Returns the status of a failed rollout with the last output of the canary's master and how it
 * exited, once the kubelet reports that. Output that the status already has is kept.
 */
function withLastLines(status: RolloutStatus, facts: VerdictFacts): RolloutStatus {
  const { cluster, members, revision } = facts;
  const failed = members.find((each) => each.name === status.member && each.revision === revision);
  const container = failed?.pod.status?.containerStatuses?.find(
    ({ name }) => name === cluster.spec.masterContainer,
  );
  const ends = [container?.lastState, container?.state].flatMap((each) => each?.terminated ?? []);
  // Prefer the earlier run, which is the one that failed. The next run is stopped, or finds its
  // databases locked.
  const ended = ends.find(({ message }) => message) ?? ends[0];
  const lastLines = (ended?.message ?? "").trim().slice(-LINES_CHARS_MAX);
  const isNew = status.lastLines === undefined || (status.lastLines === "" && lastLines !== "");
  if (ended === undefined || !isNew) return status;
  return { ...status, reason: reasonWithExit(status, ended), lastLines };
}

/**
 * Returns the reason of a failed rollout, made more precise with the master's exit code or its lack
 * of memory. The sidecar sees that the master has exited before the kubelet says how.
 */
function reasonWithExit(
  { cause, reason = "" }: RolloutStatus,
  { exitCode, reason: word }: V1ContainerStateTerminated,
): string {
  if (word === "OOMKilled") return "it ran out of memory; see its memory limit in spec.template";
  return cause === "Ended" ? `it exited with code ${exitCode}` : reason;
}
