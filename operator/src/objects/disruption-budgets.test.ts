import type { V1Pod } from "@kubernetes/client-node";
import { expect, test } from "@jest/globals";
import type { Condition } from "../../../crds/src/index.ts";
import { testCluster } from "../testing/test-cluster.ts";
import { disruptionBudgets } from "./disruption-budgets.ts";

const pod = (role: string, isReady: boolean): V1Pod => ({
  metadata: { labels: { "metamaster.io/role": role } },
  status: { conditions: [{ type: "Ready", status: isReady ? "True" : "False" }] },
});
const gates = [
  ["HoldProcess", true],
  ["HoldStart", false],
  ["RoleAware", true],
  ["RoleAware", false],
] as const;
const cells = gates.flatMap(([gate, areReady]) =>
  [0, 1, 2, 3, 5].flatMap((replicas) =>
    ["AfterSwitchover", "Immediate"].flatMap((primaryEviction) =>
      ["AsExpected", "LedElsewhere"].map((reason) => ({
        gate,
        areReady,
        replicas,
        primaryEviction,
        reason,
      })),
    ),
  ),
);

test.each(cells)(
  "a healthy cluster meets its budgets, which let one ready standby go and no primary: %j",
  ({ areReady, replicas, reason, ...spec }) => {
    const primaries = reason === "AsExpected" ? Math.min(1, replicas) : 0;
    const pods = Array.from({ length: replicas }, (_, at) =>
      at < primaries ? pod("primary", true) : pod("standby", areReady),
    );
    const cluster = {
      ...testCluster(spec),
      status: { conditions: [{ type: "Ready", reason } as Condition] },
    };
    const readyStandbys = areReady ? replicas - primaries : 0;
    const [ofPrimary, ofStandbys] = disruptionBudgets(cluster, replicas, pods).map((budget) =>
      Number(budget.spec?.minAvailable),
    );
    expect(ofPrimary).toBe(spec.primaryEviction === "Immediate" ? 0 : primaries);
    expect(ofStandbys).toBe(Math.max(0, readyStandbys - 1));
  },
);

test("the last ready standby is protected while the other one is away or starts", () => {
  for (const others of [[], [pod("standby", false)], [pod("", true)]]) {
    const pods = [pod("primary", true), pod("standby", true), ...others];
    expect(disruptionBudgets(testCluster(), 3, pods)[1]?.spec).toEqual({
      minAvailable: 1,
      unhealthyPodEvictionPolicy: "AlwaysAllow",
      selector: {
        matchLabels: { "metamaster.io/cluster": "meta", "metamaster.io/role": "standby" },
      },
    });
  }
});
