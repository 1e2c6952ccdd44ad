import { switchOver } from "./api-outage-scenario.ts";
import type { Cluster } from "./cluster/cluster.ts";
import type { Machine } from "./cluster/machine.ts";
import { end } from "./control-planes-scenario.ts";
import { noFaults } from "./environment/network.ts";
import type { SeededRandom } from "./environment/seeded-random.ts";
import type { Profile } from "./profile.ts";
import type { ScenarioContext } from "./scenario.ts";
import { isNamed } from "./successor/successor-scenario.ts";

/** How a term ends, so that another must begin. */
const moments = {
  SidecarKilled: (primary) => primary.crash(),
  MachineLost: (primary, cluster) => end(cluster, primary, "Killed"),
  Stop: (primary) => primary.stopGracefully(),
  Switchover: switchOver,
} satisfies Record<string, (primary: Machine, cluster: Cluster) => unknown>;

/**
 * A running primary keeps its lease on this store: two requests take less than a third of it. But
 * the listings around a claim take up to three leases.
 */
export function withSlowClaim(profile: Profile, random: SeededRandom): Profile {
  const { leaseMs } = profile;
  return {
    ...profile,
    scenario: "SlowClaim",
    members: random.pick([2, 3]),
    election: random.pick(["Log", "Lease"]),
    foreignMember: false,
    adoption: undefined,
    listingDelayMsMax: 0,
    network: {
      ...noFaults,
      delayMsMax: random.pick([4, leaseMs / 12]),
      listDelayMsMax: leaseMs * random.pick([1, 2, 3]),
      deadlineMs: 10 * leaseMs,
    },
    files: { ...profile.files, slowShare: 0 },
  };
}

/** Primaries must start although the store stays slow. */
export async function runSlowClaimScenario(context: ScenarioContext): Promise<void> {
  const { environment, profile, recoveryMs } = context;
  const cluster = context.addCluster("", "m");
  cluster.start();
  await context.until("the first primary serves", recoveryMs, () => cluster.progressed(0));
  if (profile.successor !== undefined) {
    await context.until("it names a successor", recoveryMs, () => isNamed(cluster));
  }
  const [moment, happen] = environment.random.stream("slow claim").pick(Object.entries(moments));
  environment.trace.line("world", `the moment: ${moment}`);
  happen(cluster.primaries[0] as Machine, cluster);
  const before = cluster.rowChecker.acknowledgements;
  await context.until("the next primary serves", recoveryMs, () => cluster.progressed(before));
  cluster.retired.clear();
  for (const machine of cluster.machines) machine.start();
  await context.recover(cluster);
}
