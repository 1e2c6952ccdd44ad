import type { LayerConfig } from "../../src/runtime/app/layer-config.ts";
import { retryDefaults, type RetryPolicy } from "../../src/bucket/retrying-bucket.ts";
import { SEGMENT_SLOTS } from "../../src/log/segments.ts";
import { putDefaults, type PutConfig } from "../../src/log/slot-put.ts";
import type { MemberConfig } from "../../src/member/member-config.ts";
import { defaultMemberConfig } from "../../src/member/testing/default-config.ts";
import type { Layout } from "../../src/replica/disk/files/layout.ts";
import type { CloneSource } from "../../src/replica/restore/clone.ts";
import { fetchDefaults } from "../../src/replica/disk/table-fetch.ts";
import type { Profile } from "../profile.ts";
import { topologyOf } from "../successor/successor-profile.ts";
import { writeListsIn } from "../master/model-ring.ts";

export const SIMULATED_SEGMENT_SLOTS = 8;
const WITH_PRODUCTION_DEADLINES = [
  "Hanging",
  "Outage",
  "SharedOutage",
  "SlowStore",
  "Handover",
  "StalledStore",
  "Pause",
  "LongOutage",
];

interface Simulated {
  readonly name: string;
  readonly nonce: string;
  readonly profile: Profile;
  readonly layout: Layout;
  readonly bootstrapFrom: { readonly source: CloneSource } | undefined;
}

/** Sizes and times are small, so that a short run reaches every limit. */
export function simulatedConfig(deps: Simulated): LayerConfig {
  const { profile, layout } = deps;
  const { ship, retention, leaseMs } = profile;
  const { snapshots, windowMs, graceMs, intervalMs } = retention;
  const type = profile.adoption === undefined ? "New" : "Adopt";
  const passMs = ["Compaction", "SlowStore"].includes(profile.scenario) ? 3_600_000 : 2 * leaseMs;
  return {
    cluster: "simulated",
    member: memberConfigOf(deps),
    location: undefined,
    bootstrapType: deps.bootstrapFrom === undefined ? type : undefined,
    bootstrapFrom: deps.bootstrapFrom?.source,
    ship: {
      layout,
      wal: { maxDelayMs: ship.maxDelayMs, maxRetainedBytes: ship.maxRetainedBytes },
      checkpoint: { intervalMs: ship.checkpointIntervalMs, walBytes: ship.checkpointWalBytes },
      transfer: { parallel: ship.parallel },
      backlogBytesMax: ship.backlogBytesMax ?? Infinity,
      entryBodyBytesMax: ship.entryBodyBytesMax,
      chunkBytes: ship.chunkBytes,
      writeListDirectory:
        profile.durability === "OnSync" ? writeListsIn(layout.dataDirectory) : undefined,
      onlyClientsWait: profile.durability === "OnReply",
      baseAfterSlots: ship.baseAfterSlots,
      baseAfterBytes: ship.baseAfterBytes,
    },
    put: putConfigOf(profile),
    // That store stays slow. With 16 KiB in each round trip, a standby may never catch up.
    fetch: ["SlowClaim", "Compaction", "SlowStore"].includes(profile.scenario)
      ? fetchDefaults
      : { rangeBytes: 4096, parallelRanges: 4, parallelFiles: 2 },
    // That scenario counts the entries that a member reads.
    segmentSlots: profile.scenario === "Rejoin" ? SEGMENT_SLOTS : SIMULATED_SEGMENT_SLOTS,
    farSlots: 16,
    collector: {
      retention: { snapshots, windowMs, gracePeriodMs: graceMs },
      intervalMs,
      sweepIntervalMs: 4 * intervalMs,
      deletesPerRound: 20,
      parallelDeletes: 2,
    },
    verifier: { bytesPerSecond: 50_000, passMs, sizesMs: leaseMs },
  };
}

function memberConfigOf(deps: Simulated): MemberConfig {
  const { name, nonce, profile } = deps;
  const { leaseMs, successor, durability } = profile;
  const defaults = defaultMemberConfig({ member: name, nonce }, leaseMs);
  const isCold = profile.roleAwareLoadMs === undefined || profile.coldMembers?.has(name) === true;
  const common: MemberConfig = {
    ...defaults,
    gate: isCold ? defaults.gate : "RoleAware",
    restoreInPlace: profile.scenario === "Undo" ? "Allow" : defaults.restoreInPlace,
    settings: { ...defaults.settings, election: profile.election, durability },
    successor:
      successor === undefined
        ? defaults.successor
        : {
            detectionMs: successor.detectionMs,
            waitFor: successor.waitFor,
            topology: topologyOf(successor, name),
            pieces: {
              ...defaults.successor.pieces,
              bodyBytesMax: successor.tailBytes,
              ...successor.backlog,
            },
          },
  };
  const timed = [
    "Compaction",
    "SharedOutage",
    "SlowStore",
    "Handover",
    "StalledStore",
    "Pause",
    "LongOutage",
  ];
  if (timed.includes(profile.scenario)) return common;
  if (profile.outage !== undefined) {
    const hasNoCheck = profile.outage.health === "None";
    return { ...common, health: { ...common.health, hasNoCheck } };
  }
  return {
    ...common,
    health: { intervalMs: leaseMs / 8, timeoutMs: leaseMs / 8, failureThreshold: 3 },
    failover: { restartGraceMs: 2 * leaseMs, openTimeoutMs: 8 * leaseMs },
    stop: { graceMs: leaseMs, shipTimeoutMs: 2 * leaseMs },
    switchover: { reservedMs: leaseMs, answerMs: leaseMs },
    killWithinMs: leaseMs / 2,
    diskCheckMs: leaseMs / 4,
    saveIntervalMs: leaseMs,
    repeatedFailures: { minMs: leaseMs / 15, maxMs: 4 * leaseMs, forgetAfterMs: 4 * leaseMs },
    retry: { minMs: 20, maxMs: leaseMs },
    haltRetry: { minMs: 2 * leaseMs, maxMs: 4 * leaseMs },
  };
}

/** The slowest transfer that a member waits for shrinks with its link. */
function slowestOf({ linkBytesPerSecond }: Profile, unlimited: number): number {
  return linkBytesPerSecond === undefined ? unlimited : linkBytesPerSecond / 50;
}

function putConfigOf(profile: Profile): PutConfig {
  if ([...WITH_PRODUCTION_DEADLINES, "Compaction"].includes(profile.scenario)) {
    return putDefaults;
  }
  return {
    ...putDefaults,
    tryMs: 400,
    minBytesPerSecond: slowestOf(profile, putDefaults.minBytesPerSecond),
    backoff: { ...putDefaults.backoff, maxMs: 200 },
  };
}

/** Undefined: the run tests the deadlines of production. */
export function retryPolicyOf(profile: Profile): RetryPolicy | undefined {
  const { scenario, leaseMs } = profile;
  if ([...WITH_PRODUCTION_DEADLINES, "SlowClaim"].includes(scenario)) return undefined;
  const minBytesPerSecond = slowestOf(profile, 1_000_000);
  if (scenario === "Compaction") {
    return {
      ...retryDefaults,
      speedup: 1,
      attempt: { ...retryDefaults.attempt, minBytesPerSecond },
    };
  }
  return {
    attempt: { callMs: 600, minBytesPerSecond },
    totalMs: 2 * leaseMs,
    speedup: 1,
    backoff: { minMs: 10, maxMs: 300, jitter: 1 },
  };
}
