import { parseDuration } from "../../../../api/src/duration.ts";
import { DEFAULTS } from "../../../../api/src/settings.ts";
import { assert } from "../../base/assert.ts";
import { ENTRY_BODY_BYTES_MAX } from "../../log/format/entry.ts";
import { memberTimers, type MemberConfig } from "../member-config.ts";

const DEFAULT_LEASE_MS = msOf(DEFAULTS.failover.leaseDuration);

/**
 * Builds the configuration from which tests and simulations start. It has the product's defaults,
 * on a machine of the member's own. With another lease, the detection time changes in proportion.
 */
export function defaultMemberConfig(
  identity: Pick<MemberConfig, "member" | "nonce">,
  leaseMs = DEFAULT_LEASE_MS,
): MemberConfig {
  const { durability, gate, restoreInPlace, barrier, failover, health, stop } = DEFAULTS;
  return {
    ...identity,
    gate,
    restoreInPlace,
    leaseMs,
    settings: { election: "Log", leaseMs, durability },
    successor: {
      detectionMs: Math.round((msOf(failover.detection) * leaseMs) / DEFAULT_LEASE_MS),
      waitFor: barrier.waitFor,
      topology: { node: identity.member },
      pieces: {
        bodyBytesMax: ENTRY_BODY_BYTES_MAX,
        maxBytes: Number.parseInt(barrier.maxBacklog satisfies `${number}GiB`) * 2 ** 30,
        maxAgeMs: Infinity,
      },
    },
    health: {
      intervalMs: msOf(health.interval),
      timeoutMs: msOf(health.timeout),
      failureThreshold: health.failureThreshold,
    },
    failover: {
      restartGraceMs: msOf(failover.restartGrace),
      openTimeoutMs: msOf(health.startupTimeout),
      triesAfterRestart: true,
    },
    stop: { graceMs: msOf(stop.grace), shipTimeoutMs: msOf(stop.shipTimeout) },
    ...memberTimers(leaseMs),
  };
}

function msOf(duration: string): number {
  const ms = parseDuration(duration);
  assert(ms !== undefined, `${duration} is no duration`);
  return ms;
}
