import { afterEach, expect } from "@jest/globals";
import { SCENARIO_MS_MAX, type ScenarioFunction } from "../cluster/scenario.ts";
import { eventually } from "../tools/wait.ts";
import { MetaCluster } from "./meta-cluster.ts";
import type { TestBed } from "./test-bed.ts";

const PORT = 8090;

/** Makes the master answer on `PORT` with the passwords that it had at its start. */
const MODULE = `
import { readFileSync } from "node:fs";
import { createServer } from "node:http";
const passwords = process.env.PASSWORD + " " + readFileSync("/etc/password", "utf8");
createServer((_, answer) => answer.end(passwords)).listen(${PORT}).unref();
`;

const master = {
  env: [
    { name: "NODE_OPTIONS", value: `--import=data:text/javascript,${encodeURIComponent(MODULE)}` },
    { name: "PASSWORD", valueFrom: { secretKeyRef: { name: "password", key: "password" } } },
  ],
  volumeMounts: [{ name: "password", mountPath: "/etc/password", subPath: "password" }],
};
const pod = { volumes: [{ name: "password", configMap: { name: "password" } }] };

/**
 * Defines the scenarios in which a master's password changes. Call it in a `describe` block. The
 * test bed needs the operator.
 */
export function passwordScenarios(scenario: ScenarioFunction, testBed: () => TestBed): void {
  let meta: MetaCluster;
  afterEach(async () => await meta?.delete(), SCENARIO_MS_MAX);

  async function setPassword(password: string): Promise<void> {
    const metadata = { name: "password" };
    const items = [
      { apiVersion: "v1", kind: "Secret", metadata, stringData: { password } },
      { apiVersion: "v1", kind: "ConfigMap", metadata, data: { password } },
    ];
    const list = JSON.stringify({ apiVersion: "v1", kind: "List", items });
    await testBed().cluster.kubectl(["apply", "-f", "-"], list);
  }

  /** Deletes the primary's pod, and returns the passwords of the first master that starts next. */
  async function passwordsAfterFailover(): Promise<string> {
    const { name, address } = await meta.primaryAndNode();
    await meta.cluster.kubectl(["delete", "pod", name, "--wait=false"]);
    return await eventually("another master runs", async () => {
      const others = (await meta.addresses()).filter((each) => each !== address);
      const signal = AbortSignal.timeout(1000);
      const answers = others.map((each) => fetch(`http://${each}:${PORT}`, { signal }));
      return await (await Promise.any(answers)).text();
    });
  }

  for (const [gate, node] of [
    ["HoldProcess", "a schedulable"],
    ["HoldProcess", "a cordoned"],
    ["HoldStart", "a schedulable"],
  ]) {
    const name = `a revoked password doesn't come back on ${node} node, with ${gate}`;
    scenario.slow(name, async () => {
      const { cluster, store } = testBed();
      await setPassword("first");
      const options = { replicas: 2, master, pod, spec: { gate } };
      meta = await MetaCluster.create(cluster, store, "meta", options);
      await meta.apply();
      const standby = (await meta.untilStable(2)) === "meta-0" ? "meta-1" : "meta-0";
      const where = await cluster.kubectl(["get", "pod", standby, "-o=jsonpath={.spec.nodeName}"]);

      if (node === "a cordoned") await cluster.kubectl(["cordon", where]);
      try {
        await setPassword("second");
        expect(await passwordsAfterFailover()).toBe("second second");
      } finally {
        await cluster.kubectl(["uncordon", where]);
      }
    });
  }
}
