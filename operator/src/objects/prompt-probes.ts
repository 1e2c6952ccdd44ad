/**
 * A chart chooses its probes' delays and periods for a pod that starts rarely. But a member's
 * master starts in each failover, and the Service waits for these probes. So this file makes the
 * kubelet run them at once and every second. What they check stays the same.
 */
import type { V1Container, V1Probe } from "@kubernetes/client-node";

/** The largest failure threshold that Kubernetes accepts. No probe reaches it. */
export const NEVER = 2_147_483_647;

/** Returns a copy of the master's container that becomes ready as soon as its probes can pass. */
export function withPromptProbes(container: V1Container): V1Container {
  const { readinessProbe } = container;
  return {
    ...withPromptStartup(container),
    ...(readinessProbe ? { readinessProbe: promptReadiness(readinessProbe) } : {}),
  };
}

/**
 * Returns a copy of a container that counts as started as soon as its startup probe can pass. The
 * kubelet kills it no earlier than it would have killed the original.
 */
export function withPromptStartup(container: V1Container): V1Container {
  const { startupProbe, livenessProbe } = container;
  if (!startupProbe) return container;

  const delay = startupProbe.initialDelaySeconds ?? 0;
  const failureThreshold =
    delay + (startupProbe.failureThreshold || 3) * attemptSeconds(startupProbe);
  // The liveness probe waits for the startup probe, and may rely on that probe's delay.
  const needsDelay = livenessProbe && (livenessProbe.initialDelaySeconds ?? 0) < delay;
  return {
    ...container,
    startupProbe: everySecond(startupProbe, failureThreshold),
    ...(needsDelay ? { livenessProbe: { ...livenessProbe, initialDelaySeconds: delay } } : {}),
  };
}

/**
 * Returns a readiness probe that runs every second. A master that is too busy to answer, or hangs,
 * leaves the Service after the same time as with the original.
 */
function promptReadiness(probe: V1Probe): V1Probe {
  const seconds = ((probe.failureThreshold || 3) - 1) * attemptSeconds(probe);
  return everySecond(probe, 1 + Math.ceil(seconds / (probe.timeoutSeconds || 1)));
}

/**
 * Returns the time from one attempt of a probe to the next, if the container doesn't answer.
 * Kubernetes replaces a 0 with its default.
 */
function attemptSeconds({ periodSeconds, timeoutSeconds }: V1Probe): number {
  return Math.max(periodSeconds || 10, timeoutSeconds || 1);
}

function everySecond(probe: V1Probe, failureThreshold: number): V1Probe {
  return {
    ...probe,
    initialDelaySeconds: 0,
    periodSeconds: 1,
    successThreshold: 1,
    failureThreshold: Math.min(failureThreshold, NEVER),
  };
}
