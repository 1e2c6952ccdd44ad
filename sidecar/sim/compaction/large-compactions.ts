import type { SeededRandom } from "../environment/seeded-random.ts";
import type { Profile, Scenario } from "../profile.ts";

/** The other scenarios have time limits that leave no room for a slow link. */
const WITHOUT_TIME_LIMITS: ReadonlySet<Scenario> = new Set([
  "Cluster",
  "Successor",
  "Suspension",
  "Retention",
]);

export function mayHaveLargeCompactions({ scenario, successor }: Profile): boolean {
  return WITHOUT_TIME_LIMITS.has(scenario) && (successor?.script ?? "None") === "None";
}

/**
 * Limits the links, and lets some jobs of the master rewrite many tables at once. These take up to
 * three leases on a link, and on average at most half of its rate.
 */
export function withLargeCompactions(profile: Profile, random: SeededRandom): Profile {
  const { master, leaseMs, chaosMs } = profile;
  const linkBytesPerSecond = random.pick([150_000, 400_000]);
  const backlogMs = random.pick([0.3, 1, 3]) * leaseMs;
  const outputs = random.pick([8, 24]);
  const tableBytes = Math.round((linkBytesPerSecond * backlogMs) / 1000 / outputs);
  const everyMs = Math.max(2 * backlogMs, chaosMs / 6);
  const share = Math.min(0.5, master.process.jobEveryMs / everyMs);
  const largeCompactions = { share, inputs: Infinity, outputs, tableBytes };
  return {
    ...profile,
    linkBytesPerSecond,
    ship: { ...profile.ship, backlogBytesMax: random.pick([0, 0, tableBytes]) },
    master: { ...master, workload: { ...master.workload, largeCompactions } },
  };
}
