import { DEFAULTS } from "../../api/src/settings.ts";
import { withClone } from "./clone-scenario.ts";
import { withApiOutage } from "./api-outage-scenario.ts";
import { noFaults, type NetworkFaults } from "./environment/network.ts";
import type { SeededRandom } from "./environment/seeded-random.ts";
import { withHanging } from "./hanging-profile.ts";
import { masterProfile } from "./master/model-profile.ts";
import { apiFaults, dataDirectory, type Adoption, type Profile, type Scenario } from "./profile.ts";
import { withRejoin } from "./rejoin-scenario.ts";
import { withSlowClaim } from "./slow-claim-scenario.ts";
import { aroundSuccessor } from "./successor/successor-profile.ts";
import { withUndo } from "./undo-scenario.ts";

/**
 * A follower trusts a cached end of the log for almost as long (log/entry-stream.ts). Nothing may
 * be deleted sooner.
 */
const graceMsMin = 31_000;

export function profileOf(random: SeededRandom, scenario: Scenario): Profile {
  const plain = plainProfile(random);
  if (scenario === "Deletion") return withDeletion(plain, random.stream("deletion"));
  if (scenario === "Loss") return withLoss(plain, random.stream("loss"));
  if (scenario === "Retention") return withRetention(plain, random.stream("retention"));
  if (scenario === "Hanging") return withHanging(plain, random.stream("hanging"));
  if (scenario === "Bootstrap") return withBootstrap(plain, random.stream("seed"));
  if (scenario === "Successor") return aroundSuccessor(plain, random.stream("around successor"));
  if (scenario === "Rejoin") return withRejoin(plain);
  if (scenario === "Undo") return withUndo(plain, longLived(plain), random.stream("undo"));
  if (scenario === "ApiOutage") {
    return withApiOutage(plain, random.stream("API fault").pick(apiFaults));
  }
  if (scenario === "SlowClaim") return withSlowClaim(plain, random.stream("slow claim"));
  if (scenario === "Suspension") return withSuspensions(plain);
  if (scenario === "ControlPlanes") return withControlPlanes(plain);
  if (scenario === "Clone") return withClone(plain, random.stream("clone"));
  if (scenario === "Cluster" && random.stream("broken member").chance(0.02)) {
    return withBrokenMember(plain);
  }
  return random.stream("damage").chance(0.08) ? withDamage(plain) : plain;
}

export function randomScenario(random: SeededRandom): Scenario {
  const family = random.stream("family").weighted({ Cluster: 85, Deletion: 8, Bootstrap: 7 });
  if (family !== "Cluster") return family;
  if (random.stream("retention").chance(0.02)) return "Retention";
  if (random.stream("suspension").chance(0.04)) return "Suspension";
  if (random.stream("loss").chance(0.04)) return "Loss";
  if (random.stream("control planes").chance(0.03)) return "ControlPlanes";
  if (random.stream("rejoin family").chance(0.01)) return "Rejoin";
  if (random.stream("API outage family").chance(0.03)) return "ApiOutage";
  if (random.stream("hanging family").chance(0.02)) return "Hanging";
  if (random.stream("successor family").chance(0.12)) return "Successor";
  if (random.stream("undo family").chance(0.03)) return "Undo";
  if (random.stream("slow claim family").chance(0.02)) return "SlowClaim";
  if (random.stream("outage family").chance(0.04)) return "Outage";
  if (random.stream("compaction family").chance(0.01)) return "Compaction";
  if (random.stream("shared outage family").chance(0.03)) return "SharedOutage";
  if (random.stream("databases family").chance(0.02)) return "Databases";
  if (random.stream("slow store family").chance(0.01)) return "SlowStore";
  if (random.stream("handover family").chance(0.02)) return "Handover";
  if (random.stream("stalled store family").chance(0.01)) return "StalledStore";
  if (random.stream("pause family").chance(0.02)) return "Pause";
  if (random.stream("long outage family").chance(0.02)) return "LongOutage";
  return random.stream("clone family").chance(0.02) ? "Clone" : "Cluster";
}

/**
 * The primary must notice a loss before another member takes over from an incomplete log. So the
 * network is good, and the scenario injects its faults itself.
 */
function withLoss(profile: Profile, random: SeededRandom): Profile {
  const { master } = profile;
  const writeEveryMs = Math.min(master.process.writeEveryMs, 1000);
  return {
    ...profile,
    master: { ...master, process: { ...master.process, writeEveryMs } },
    scenario: "Loss",
    foreignMember: false,
    adoption: undefined,
    network: { ...noFaults, delayMsMax: random.pick([4, 20, 60]) },
    ship: { ...profile.ship, checkpointIntervalMs: random.pick([300, 2000, 5000]) },
    retention: { ...profile.retention, windowMs: 0 },
  };
}

/** Long enough for grace periods to expire, with few rows and many snapshots. */
export function longLived(profile: Profile): Profile {
  const { retention, ship, master } = profile;
  return {
    ...profile,
    chaosMs: 90_000,
    faultEveryMs: 8000,
    pauseMsMax: 5000,
    ship: { ...ship, checkpointIntervalMs: 2000, baseAfterSlots: 5 },
    retention: { ...retention, snapshots: 1, windowMs: 0, intervalMs: 1000 },
    master: { ...master, process: { ...master.process, writeEveryMs: 600, jobEveryMs: 2000 } },
  };
}

function withRetention(profile: Profile, random: SeededRandom): Profile {
  const long = longLived(profile);
  const windowMs = random.pick([5000, 20_000, 50_000]);
  return {
    ...long,
    scenario: "Retention",
    foreignMember: false,
    adoption: undefined,
    faultEveryMs: 20_000,
    faults: { crash: 2, power: 1, switchover: 2, freeze: 1, partition: 1 },
    chaosMs: 60_000 + windowMs,
    retention: { ...long.retention, windowMs },
  };
}

/**
 * Without faults that stop only the sidecar: then only the watchdog ends the master, and its timer
 * stands still during a suspension.
 */
function withSuspensions(profile: Profile): Profile {
  return {
    ...profile,
    scenario: "Suspension",
    chaosMs: 12 * profile.leaseMs,
    faults: { crash: 1, killMaster: 1, power: 1, switchover: 2, partition: 1, clock: 2, stop: 1 },
  };
}

/** Without faults, no primary may be replaced. */
export function withControlPlanes(profile: Profile): Profile {
  return {
    ...profile,
    scenario: "ControlPlanes",
    election: "Lease",
    members: 2,
    foreignMember: false,
    adoption: undefined,
    chaosMs: 15 * profile.leaseMs,
  };
}

function withDeletion(profile: Profile, random: SeededRandom): Profile {
  const lateMsMax = Math.min(3000, profile.network.lateMsMax);
  const settleMs = lateMsMax + 1500;
  skipDraw(random);
  return {
    ...profile,
    scenario: "Deletion",
    foreignMember: false,
    foreignObjects: false,
    strayObjects: false,
    listingDelayMsMax: 0,
    adoption: undefined,
    network: { ...profile.network, lateMsMax },
    deletion: {
      atMs: random.float() * 5 * profile.leaseMs,
      sleepingShare: random.pick([0.3, 0.6, 1]),
      restartMember: random.chance(0.3),
      settleMs,
      silenceMs: settleMs * 0.75,
      recreate: random.chance(0.6),
    },
  };
}

/**
 * Without the master's own hard links: it would copy damage into them, and the log would then
 * describe the damaged bytes.
 */
export function withDamage(profile: Profile): Profile {
  const { master } = profile;
  const workload = { ...master.workload, checkpoints: false };
  return { ...profile, damage: true, adoption: undefined, master: { ...master, workload } };
}

export function withBrokenMember(profile: Profile): Profile {
  return { ...profile, brokenMember: true, adoption: undefined };
}

function withBootstrap(profile: Profile, random: SeededRandom): Profile {
  const { leaseMs, master } = profile;
  return {
    ...profile,
    scenario: "Bootstrap",
    strayObjects: false,
    listingDelayMsMax: 0,
    members: random.pick([1, 2, 2, 3, 3]),
    foreignMember: false,
    adoption: undefined,
    chaosMs: random.between(3, 6) * leaseMs,
    // The bootstrap check compares all rows of the source.
    master: { ...master, workload: { ...master.workload, losesTailOnReopen: false } },
    bootstrap: {
      atMs: random.between(2, 6) * leaseMs,
      slotShare: random.chance(0.4) ? random.float() * 1.1 : undefined,
      source: random.weighted({ Running: 4, Stopped: 2, Killed: 1, Deleted: 1 }),
      outage: random.pick(["None", "Away", "Damaged"]),
      outageMs: random.chance(0.5) ? 0 : random.float() * leaseMs,
      repairMs: random.chance(0.8) ? random.float() * 4 * leaseMs : undefined,
      delayMs: random.chance(0.5) ? random.float() * 3 * leaseMs : 0,
      crashes: random.pick([0, 1, 3, 6]),
      crashWithin: random.pick([60, 200, 500]),
      powerLossShare: random.pick([0, 0.3, 1]),
    },
  };
}

function plainProfile(random: SeededRandom): Profile {
  const leaseMs = random.pick([1000, 1000, 2000]);
  // A few long and slow runs, in which grace periods expire and trimmed objects are deleted.
  const long = random.chance(0.04);
  const members = random.pick([3, 3, 3, 4, 5]);
  skipDraw(random);
  return {
    scenario: "Cluster",
    deletion: undefined,
    bootstrap: undefined,
    durability: DEFAULTS.durability,
    members,
    leaseMs,
    election: random.stream("election").chance(0.35) ? "Lease" : "Log",
    chaosMs: long ? random.between(60, 120) * 1000 : random.between(3, 7) * leaseMs,
    faultEveryMs: long ? 6000 : random.pick([0.3, 1, 3]) * leaseMs,
    pauseMsMax: long ? 45_000 : 3 * leaseMs,
    foreignMember: random.chance(0.1),
    adoption: random.stream("adoption").chance(0.12)
      ? adoptionOf(random.stream("how it adopts"))
      : undefined,
    damage: false,
    foreignObjects: random.stream("foreign objects").chance(0.05),
    strayObjects: random.stream("stray objects").chance(0.06),
    brokenMember: false,
    listingDelayMsMax: listingDelayOf(random.stream("late listings")),
    network: networkOf(random),
    files: {
      slowShare: random.pick([0, 0.02, 0.1]),
      slowMsMax: random.pick([1, 10]),
      watchDelayMsMax: 20,
      watchLostShare: 0.3,
    },
    master: masterProfile(random.stream("master"), dataDirectory, long),
    ship: {
      maxDelayMs: random.pick([5, 50, 200]),
      maxRetainedBytes: random.pick([1500, 20_000, 1e9]),
      checkpointIntervalMs: random.pick([300, 2000, 20_000]),
      checkpointWalBytes: random.pick([2000, 20_000, 1e6]),
      parallel: random.pick([1, 4]),
      entryBodyBytesMax: random.pick([16_384, 65_536, 8 * 1024 * 1024]),
      chunkBytes: random.stream("chunks").pick([1024, 4096, 65_536]),
      baseAfterSlots: random.pick([5, 50, 4096]),
      baseAfterBytes: random.pick([2000, 20_000, 1e9]),
    },
    retention: {
      snapshots: random.pick([1, 2, 3]),
      windowMs: random.pick([0, 2000]),
      graceMs: graceMsMin,
      intervalMs: random.pick([300, 2000]),
    },
  };
}

/** Tests name seeds that once failed. With one draw less, those seeds would be other runs. */
function skipDraw(random: SeededRandom): void {
  random.float();
}

function adoptionOf(random: SeededRandom): Adoption {
  return {
    steps: random.between(80, 300),
    second: random.pick(["None", "Others", "Copy"]),
    crashesAt: random.chance(0.7) ? random.between(0, 250) : undefined,
  };
}

/** Always shorter than the grace period, before which nothing that was listed is deleted. */
function listingDelayOf(random: SeededRandom): number {
  return random.chance(0.05) ? random.pick([500, 5000, 20_000]) : 0;
}

function networkOf(random: SeededRandom): NetworkFaults {
  const kind = random.weighted({ good: 3, flaky: 4, awful: 2 });
  if (kind === "good") return noFaults;
  const much = kind === "awful" ? 4 : 1;
  const share = (most: number): number => random.float() * most * much;
  return {
    delayMsMax: random.pick([4, 20, 60]),
    listDelayMsMax: random.pick([8, 200]),
    failedShare: share(0.05),
    lostResponseShare: share(0.03),
    lateShare: share(0.01),
    lateMsMax: random.pick([200, 3000, 20_000]),
    swallowedShare: 0,
    duplicatedShare: share(0.03),
    flippedShare: share(0.01),
    deadlineMs: random.pick([200, 600]),
  };
}
