import type { V1ContainerStateTerminated } from "@kubernetes/client-node";
import { canarySettingsIn } from "../../../../api/src/canary-settings.ts";
import {
  SIDECAR_CONTAINER,
  type MetaMasterCluster,
  type RolloutStatus,
} from "../../../../crds/src/index.ts";
import { primaryOf, type Member } from "../../members/member.ts";
import { isPodReady } from "./canary-settings.ts";
import { lostPorts } from "./service-ports.ts";

/** A slow node or API server may cause one. */
const INTERRUPTIONS_MAX = 2;
/** The kubelet reports the end of a container within this time. */
const LINES_MS = 5000;
const LINES_CHARS_MAX = 2000;
const REASON_CHARS_MAX = 1024;
const CAUSE_CHARS_MAX = 64;
/** On top of the time after which the canary's sidecar gives up by itself. */
const ENDPOINT_MS = 15_000;

export interface VerdictFacts {
  readonly cluster: MetaMasterCluster;
  readonly members: readonly Member[];
  /** The revision of the new template. */
  readonly revision: string;
  readonly change: string;
  /** The previous status about the same change. */
  readonly before: RolloutStatus | undefined;
  readonly nowMs: number;
}

/**
 * Derives the rollout's status from what has been observed of the new pod template so far. A
 * failure is final.
 */
export function judge(facts: VerdictFacts): RolloutStatus {
  const { members, revision, change, before, nowMs } = facts;
  if (before?.state === "Failed") return withLastLines(before, facts);
  const canaries = members.filter((member) => member.revision === revision);
  const primary = primaryOf(members);
  const leading = canaries.find((each) => each === primary);
  const member = (leading ?? canaries[0])?.name ?? before?.member;
  const newest = Math.max(0, ...members.map(({ report }) => report?.epoch ?? 0));
  const epoch = before?.epoch ?? Math.max(0, newest - Number(leading !== undefined));
  // The epoch in between was not seen, or was the canary's.
  const isBack = primary !== undefined && leading === undefined && before?.member !== undefined;
  const hasGoneBack = isBack && (primary.report?.epoch ?? 0) >= epoch + 2;
  const interruptions = (before?.interruptions ?? 0) + Number(hasGoneBack);
  const known = { change, epoch, interruptions, ...(member === undefined ? {} : { member }) };
  const failure =
    reportedFailure(members, [member, ...canaries.map(({ name }) => name)], epoch) ??
    canaries.flatMap((each) => observedFailure(each, facts) ?? [])[0] ??
    (interruptions >= INTERRUPTIONS_MAX
      ? { reason: `it took over ${interruptions} times, and did not stay primary` }
      : undefined);
  if (failure !== undefined) {
    const reason = failure.reason.slice(0, REASON_CHARS_MAX);
    const failedAt = new Date(nowMs).toISOString();
    return withLastLines({ ...known, ...failure, state: "Failed", reason, failedAt }, facts);
  }
  if (leading === undefined)
    return { ...known, state: "Preparing", epoch: primary?.report?.epoch ?? epoch };
  const now = new Date(nowMs).toISOString();
  if (isUnreached(leading))
    return { ...known, state: "Proving", unreachedSince: before?.unreachedSince ?? now };
  if (!isServing(leading)) return { ...known, state: "Proving" };
  const servingEpoch = leading.report?.epoch ?? 0;
  const since = before?.servingEpoch === servingEpoch ? before.servingSince : undefined;
  const servingSince = since ?? now;
  return { ...known, state: "Proving", servingSince, servingEpoch };
}

interface Failure {
  readonly member?: string;
  readonly cause?: string;
  readonly reason: string;
}

/** The canary's own verdict, which the other members have read in the log. */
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

/** What the canary's sidecar can't see or survive. */
function observedFailure(canary: Member, facts: VerdictFacts): Failure | undefined {
  const { cluster, members, before, nowMs } = facts;
  const { name: member, pod, deleting, nodeNotReady } = canary;
  if (deleting || nodeNotReady) return undefined;
  const good = members.find(({ revision }) => revision !== canary.revision);
  const lost = good && lostPorts(cluster.spec, pod, good.pod);
  if (lost !== undefined) return { member, reason: lost };
  const sidecar = pod.status?.initContainerStatuses?.find(({ name }) => name === SIDECAR_CONTAINER);
  const ended = sidecar?.state?.terminated ?? sidecar?.lastState?.terminated;
  if (ended?.reason === "OOMKilled")
    return { member, reason: "its sidecar ran out of memory; see spec.sidecar.resources" };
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

function isHealthy({ role, report, hasError, deleting }: Member): boolean {
  return role === "Primary" && !hasError && !deleting && report?.serving?.problem === undefined;
}

function isServing(member: Member): boolean {
  return isHealthy(member) && member.serving && isPodReady(member);
}

/** Whether the member's sidecar finds nothing wrong, but Kubernetes does. */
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

/** The kubelet keeps the end of the log of a container that has failed. */
function withLastLines(status: RolloutStatus, facts: VerdictFacts): RolloutStatus {
  const { cluster, members, revision } = facts;
  const failed = members.find((each) => each.name === status.member && each.revision === revision);
  const container = failed?.pod.status?.containerStatuses?.find(
    ({ name }) => name === cluster.spec.masterContainer,
  );
  const ends = [container?.lastState, container?.state].flatMap((each) => each?.terminated ?? []);
  // The earlier run has failed. The next one is stopped, or finds its databases locked.
  const ended = ends.find(({ message }) => message) ?? ends[0];
  const lastLines = (ended?.message ?? "").trim().slice(-LINES_CHARS_MAX);
  const isNew = status.lastLines === undefined || (status.lastLines === "" && lastLines !== "");
  if (ended === undefined || !isNew) return status;
  return { ...status, reason: withExit(status, ended), lastLines };
}

/** The sidecar sees that the master has ended before the kubelet says how. */
function withExit(
  { cause, reason = "" }: RolloutStatus,
  { exitCode, reason: word }: V1ContainerStateTerminated,
): string {
  if (word === "OOMKilled") return "it ran out of memory; see its memory limit in spec.template";
  return cause === "Ended" ? `it exited with code ${exitCode}` : reason;
}
