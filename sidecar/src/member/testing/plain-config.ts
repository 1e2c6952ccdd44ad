import { ENTRY_BODY_BYTES_MAX } from "../../log/format/entry.ts";
import { memberTimers, type MemberConfig } from "../member-config.ts";

/**
 * Builds the configuration from which tests and simulations start: a member that has no successor,
 * makes no write wait, and allows an undo. These are not the product's defaults.
 */
export function plainMemberConfig(
  identity: Pick<MemberConfig, "member" | "nonce">,
  leaseMs = 15_000,
): MemberConfig {
  return {
    ...identity,
    gate: "HoldProcess",
    restoreInPlace: "Allow",
    leaseMs,
    settings: { election: "Log", leaseMs, durability: "Async" },
    successor: {
      detectionMs: 0,
      waitFor: "Bucket",
      topology: { node: identity.member },
      pieces: { bodyBytesMax: ENTRY_BODY_BYTES_MAX },
    },
    health: { intervalMs: 2000, timeoutMs: 2000, failureThreshold: 3 },
    failover: { restartGraceMs: 10_000, openTimeoutMs: 120_000, triesAfterRestart: true },
    stop: { graceMs: 30_000, shipTimeoutMs: 30_000 },
    ...memberTimers(leaseMs),
  };
}
