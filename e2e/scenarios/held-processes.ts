import { afterAll, beforeAll, expect } from "@jest/globals";
import { SCENARIO_MS_MAX, type ScenarioFunction } from "../cluster/scenario.ts";
import { eventually } from "../tools/wait.ts";
import { GeneralAlerts } from "./general-alerts.ts";
import { MASTER_IMAGE } from "./images.ts";
import { MASTER_PORT, MetaCluster } from "./meta-cluster.ts";
import { whileServing, type ServiceClient } from "./service-client.ts";
import type { TestBed } from "./test-bed.ts";

let meta: MetaCluster;
let alerts: GeneralAlerts;

const often = { periodSeconds: 1, failureThreshold: 2 };
const probes = {
  startupProbe: {
    exec: { command: ["sh", "-c", `wget -qO- http://127.0.0.1:${MASTER_PORT}/list`] },
    ...often,
  },
  livenessProbe: { tcpSocket: { port: "http" }, ...often },
  readinessProbe: { httpGet: { path: "/list?limit=1", port: MASTER_PORT }, ...often },
};

/**
 * Defines the scenarios of `gate: HoldProcess`, where the master's container runs on every member.
 * Call it in a `describe` block. The test bed needs three nodes and the operator.
 */
export function heldProcessScenarios(scenario: ScenarioFunction, testBed: () => TestBed): void {
  beforeAll(async () => {
    const { cluster, store } = testBed();
    meta = await MetaCluster.create(cluster, store, "meta", { master: probes });
    await meta.apply();
    alerts = await GeneralAlerts.start(cluster);
    await meta.untilStable(3);
  }, SCENARIO_MS_MAX);
  afterAll(async () => {
    await alerts?.stop();
    await meta?.delete();
  }, SCENARIO_MS_MAX);

  scenario("the general alerts of kube-prometheus stay silent", async () => {
    await alerts.untilActive([]);
  });

  scenario("a switchover replaces no pod, and can be requested again", async () => {
    const before = await meta.pods();
    const first = await meta.untilPrimary();
    const second = first === "meta-0" ? "meta-1" : "meta-0";
    await whileServing(meta, "held process switched over", async (client) => {
      await switchOver(second, client);
      await meta.untilStable(3);
      const after = await meta.pods();
      for (const [name, { uid }] of before) {
        expect([name, after.get(name)?.uid]).toEqual([name, uid]);
      }
      for (const target of [first, second]) await switchOver(target, client);
    });
    await meta.apply();
    await meta.untilStable(3);
  });

  scenario.slow(
    "a wrong image stops at the first standby, and a correct one replaces it",
    async () => {
      const primary = await meta.untilPrimary();
      await whileServing(meta, "wrong image", async (client) => {
        meta.change({ masterImage: "example.invalid/missing:1" });
        await meta.apply();
        await eventually("the error is shown", async () =>
          /ErrImageNeverPull/.test(await meta.message("Degraded")),
        );
        await client.untilAcknowledged();
        expect(await meta.primary()).toBe(primary);
        expect(await alerts.active()).toEqual(
          expect.arrayContaining([expect.stringMatching(/^KubeContainerWaiting meta-/)]),
        );
        meta.change({ masterImage: MASTER_IMAGE });
        await meta.apply();
        await meta.untilStable(3);
      });
      await alerts.untilActive([]);
    },
  );

  scenario(
    "a master that ends at its start is replaced, and the status has its last lines",
    async () => {
      await whileServing(meta, "master ends at its start", async () => {
        meta.change({ masterModule: `console.error("a mistake"); process.exit(7);` });
        await meta.apply();
        expect(await meta.untilCondition("Degraded", "True RolloutFailed")).toContain(
          'exited with code 7. Its last lines: "a mistake"',
        );
        await meta.untilStable(3);
      });
      expect(await meta.condition("Degraded")).toBe("True RolloutFailed");
    },
  );
}

async function switchOver(target: string, client: ServiceClient): Promise<void> {
  await meta.apply({ switchover: { target, maxLag: "10s" } });
  await eventually(`${target} is primary`, async () => {
    if ((await meta.primary()) === target) return true;
    throw new Error(await meta.describeSwitchover());
  });
  await client.untilAcknowledged();
}
