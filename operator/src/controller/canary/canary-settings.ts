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
 * `proven` is the revision of the last good template, and `lastSeconds` is how long the master's
 * last start took. Returns undefined if there is no member to fall back to.
 */
export function canarySettings(
  spec: Spec,
  canary: Member,
  members: readonly Member[],
  { proven, lastSeconds = 0 }: { proven: string; lastSeconds?: number | undefined },
): CanarySettings | undefined {
  const present = canarySettingsIn(canary.pod.metadata?.annotations);
  const good = members.filter(({ revision }) => revision === proven);
  const primary = good.find((each) => each === primaryOf(members));
  const fallback = chooseFallback(good, primary, present?.fallback);
  if (fallback === undefined) return undefined;

  // Once the old primary has stepped down, the canary keeps what was learned from it.
  const keptPorts = primary === undefined ? present?.ports : undefined;
  const ports = keptPorts ?? requiredPorts(spec, canary, primary);

  const { startTimeout } = spec.update;
  if (startTimeout !== undefined) {
    return { fallback, timeoutSeconds: secondsOf(startTimeout), isFixed: true, ports };
  }
  // The last start shows how long a master may be idle, for example until its first probe.
  const timeoutSeconds = secondsOf(spec.health?.startupTimeout ?? STARTUP_TIMEOUT) + lastSeconds;
  return { fallback, timeoutSeconds, ports };
}

/**
 * Returns the name of the member that takes over if the canary fails, or undefined if there is
 * none. `good` are the members with the last good template. It prefers a healthy standby among
 * them, if possible the `current` choice, and then `primary`. Without either, it returns `current`
 * or else the first of `good`, even if that member can't take over now.
 */
function chooseFallback(
  good: readonly Member[],
  primary: Member | undefined,
  current: string | undefined,
): string | undefined {
  // The container of the old primary must first restart, so a standby takes over sooner.
  const ready = good.filter((each) => canTakeOver(each) && isOnGoodNode(each) && !each.hasError);
  const best = ready.find(({ name }) => name === current) ?? ready[0] ?? primary;
  return best?.name ?? current ?? good[0]?.name;
}

/** Returns the TCP ports that the master's container declares in the member's pod. */
function declaredTcpPorts({ pod }: Member): number[] {
  return (servedPorts(pod).master ?? []).filter(isTcp).map(({ containerPort }) => containerPort);
}

/**
 * Lists the ports on which the canary must listen: the Service's target ports that the current
 * primary has open, or that only the new template declares. The list is empty if the primary's open
 * ports are unknown.
 */
function requiredPorts(spec: Spec, canary: Member, primary: Member | undefined): number[] {
  const { ports }: V1ServiceSpec = spec.primaryService.spec;
  const wanted = ports === undefined ? declaredTcpPorts(canary) : targetPorts(ports, canary.pod);
  const open = primary?.report?.serving?.ports;
  if (primary === undefined || open === undefined) return [];
  const isNew = (port: number): boolean =>
    declaredTcpPorts(canary).includes(port) && !declaredTcpPorts(primary).includes(port);
  return wanted.filter((port) => open.includes(port) || isNew(port));
}

/**
 * Returns how long the canary must serve as primary before its template counts as proven. That is
 * at least `update.minReady`. If the master has probes that the sidecar can't run itself, it is
 * long enough for the kubelet to act on their failure.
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

/** Returns how long the kubelet may need to act on a probe that always fails, or 0 without one. */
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
