import type { Cluster } from "./cluster/cluster.ts";
import type { Machine } from "./cluster/machine.ts";
import { LeaseServer } from "./environment/lease-server.ts";
import { epochMs } from "./environment/sim-clock.ts";
import type { Profile } from "./profile.ts";
import type { ScenarioContext } from "./scenario.ts";
import { Violation } from "./checks/violation.ts";

/**
 * Two Kubernetes clusters, blue and green, use the same prefix. Green must leave the healthy
 * primary of blue alone and take over when blue ends. Then blue comes back and must follow. In some
 * runs green elects through the log.
 */
export async function runControlPlanesScenario(context: ScenarioContext): Promise<void> {
  const { environment, profile, recoveryMs } = context;
  const random = environment.random.stream("control planes");
  const cluster = context.addCluster("", "m");
  cluster.start();
  setClocks(environment.scheduler.nowMs, cluster);
  const blue = [...cluster.machines];
  const leads = (machines: readonly Machine[]): boolean =>
    machines.includes(cluster.primaries[0] as Machine);
  await context.until("blue leads", recoveryMs, () => leads(blue) && cluster.progressed(0));

  cluster.quiet = random.chance(0.5);
  const leases = new LeaseServer();
  const byLog = environment.random.stream("election of green").chance(0.4);
  const own: Profile = byLog ? { ...profile, election: "Log", onBucketLoss: "Fence" } : profile;
  const green = blue.map(() => cluster.makeMachine(false, { leases, profile: own }));
  setClocks(environment.scheduler.nowMs, cluster);
  for (const machine of green) machine.start();
  await context.until("both run", profile.chaosMs, () => !leads(blue) && leads(green), true);
  if (leads(green))
    throw new Violation("HealthyPrimaryStays", `green replaced blue's: ${cluster.describe()}`);

  environment.trace.line("world", "blue ends");
  for (const machine of blue) {
    cluster.retired.add(machine);
    if (random.chance(0.5)) machine.stopGracefully();
    else machine.crash();
  }
  await context.until("green takes over", recoveryMs, () => leads(green));

  environment.trace.line("world", "blue comes back");
  cluster.quiet = false;
  cluster.retired.clear();
  for (const machine of blue) machine.start();
  await context.recover(cluster);
  if (!leads(green))
    throw new Violation("HealthyPrimaryStays", `blue replaced green's: ${cluster.describe()}`);
}

/** A clock that is far off may lead to one unnecessary failover. */
function setClocks(nowMs: number, { machines }: Cluster): void {
  for (const { clock } of machines) clock.stepWall(epochMs + nowMs - clock.wallMs());
}
