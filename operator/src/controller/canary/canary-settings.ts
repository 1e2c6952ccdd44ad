import type { V1Probe, V1ServiceSpec } from "@kubernetes/client-node";
import { canarySettingsIn, type CanarySettings } from "../../../../api/src/canary-settings.ts";
import type { Spec } from "../../../../crds/src/index.ts";
import { secondsOf } from "../../base/duration.ts";
import { canTakeOver, primaryOf, type Member } from "../../members/member.ts";
import { servedPorts } from "../../objects/served-ports.ts";
import { isTcp, masterContainerOf } from "../../objects/user-pod.ts";
import { isOnGoodNode } from "../switchover.ts";
import { targetPorts } from "./service-ports.ts";

/** The default of `health.startupTimeout`, which also applies without a health check. */
const STARTUP_TIMEOUT = "2m";

/**
 * Computes what the canary must achieve as primary, and which member takes over if it fails.
 * `proven`: the revision of the good members. `lastSeconds`: how long the last start took.
 * Undefined: there is no member to go back to.
 */
export function canarySettings(
  spec: Spec,
  canary: Member,
  members: readonly Member[],
  { proven, lastSeconds = 0 }: { proven: string; lastSeconds?: number | undefined },
): CanarySettings | undefined {
  const present = canarySettingsIn(canary.pod.metadata?.annotations);
  const good = members.filter(({ revision }) => revision === proven);
  // The container of the old primary must first restart, so a standby takes over sooner.
  const ready = good.filter((each) => canTakeOver(each) && isOnGoodNode(each) && !each.hasError);
  const primary = good.find((each) => each === primaryOf(members));
  const best = ready.find(({ name }) => name === present?.fallback) ?? ready[0] ?? primary;
  const fallback = best?.name ?? present?.fallback ?? good[0]?.name;
  if (fallback === undefined) return undefined;
  const ports =
    (primary === undefined ? present?.ports : undefined) ?? requiredPorts(spec, canary, primary);
  const { databases: open, startMs: servedMs } = primary?.report?.serving ?? {};
  // A master that starts or stops has only some of them open.
  const isComplete = servedMs !== undefined && open?.length !== 0;
  const databases = (isComplete ? open : undefined) ?? present?.databases;
  const { startTimeout } = spec.update;
  if (startTimeout !== undefined)
    return { fallback, timeoutSeconds: secondsOf(startTimeout), isFixed: true, ports, databases };
  // The last start shows how long a master may be idle, for example until its first probe.
  const timeoutSeconds = secondsOf(spec.health?.startupTimeout ?? STARTUP_TIMEOUT) + lastSeconds;
  return { fallback, timeoutSeconds, ports, databases };
}

function listedBy({ pod }: Member): number[] {
  return (servedPorts(pod).master ?? []).filter(isTcp).map(({ containerPort }) => containerPort);
}

/** The ports of the Service, except those that the old master doesn't open either. */
function requiredPorts(spec: Spec, canary: Member, primary: Member | undefined): number[] {
  const { ports }: V1ServiceSpec = spec.primaryService.spec;
  const wanted = ports === undefined ? listedBy(canary) : targetPorts(ports, canary.pod);
  const open = primary?.report?.serving?.ports;
  if (primary === undefined || open === undefined) return [];
  const isNew = (port: number): boolean =>
    listedBy(canary).includes(port) && !listedBy(primary).includes(port);
  return wanted.filter((port) => open.includes(port) || isNew(port));
}

/**
 * How long the canary must serve as primary before its template counts as proven. The sidecar runs
 * the probes that it can. For the others, the proof lasts until the kubelet would have acted on
 * their failure.
 */
export function proofSeconds(spec: Spec): number {
  const { startupProbe, livenessProbe, readinessProbe } = masterContainerOf(spec) ?? {};
  const isHeld = spec.gate === "HoldProcess";
  const unseen = (probe: V1Probe | undefined): number =>
    !isHeld || probe?.exec ? secondsToFail(probe) : 0;
  // See `MasterProbes`: a liveness probe that has never succeeded is ignored for this long.
  const ignored = Math.max(
    secondsOf(spec.health?.startupTimeout ?? STARTUP_TIMEOUT),
    ...[startupProbe, livenessProbe, readinessProbe].map(secondsToFail),
  );
  const liveness = unseen(livenessProbe) + (isHeld && livenessProbe?.exec ? ignored : 0);
  return Math.max(secondsOf(spec.update.minReady), unseen(readinessProbe), liveness);
}

function secondsToFail(probe: V1Probe | undefined): number {
  if (!probe) return 0;
  const { initialDelaySeconds, failureThreshold, periodSeconds, timeoutSeconds: timeout } = probe;
  const period = Math.max(periodSeconds ?? 10, timeout ?? 1);
  return (initialDelaySeconds ?? 0) + ((failureThreshold ?? 3) + 1) * period;
}

/** Whether the member's pod counts as ready. It does unless its condition `Ready` is False. */
export function isPodReady({ pod }: Member): boolean {
  return pod.status?.conditions?.find(({ type }) => type === "Ready")?.status !== "False";
}
