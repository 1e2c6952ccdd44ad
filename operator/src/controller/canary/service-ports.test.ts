import type { V1ServicePort } from "@kubernetes/client-node";
import { expect, test } from "@jest/globals";
import { kinds } from "../../kube/kinds.ts";
import type { Member } from "../../members/member.ts";
import { testCluster } from "../../testing/test-cluster.ts";
import { testMember } from "../../testing/test-members.ts";
import { canarySettings } from "./canary-settings.ts";
import { safePorts } from "./service-ports.ts";

function member(ordinal: number, listed: readonly number[], open?: number[]): Member {
  const ports = listed.map((containerPort) => ({ name: `p${containerPort}`, containerPort }));
  const annotations = { "kubectl.kubernetes.io/default-container": "master" };
  const role = open === undefined ? "Standby" : "Primary";
  return testMember(ordinal, role, {
    pod: { metadata: { annotations }, spec: { containers: [{ name: "master", ports }] } },
    report: { role, reason: "", epoch: 1, since: "", serving: { ports: open, startMs: 400 } },
  });
}

test.each<[V1ServicePort, boolean]>([
  [{ port: 80, targetPort: 8080 }, true],
  [{ port: 80, targetPort: "p8080" }, true],
  [{ port: 8080 }, true],
  [{ port: 53, protocol: "UDP" }, true],
  [{ port: 80 }, false],
  [{ port: 80, targetPort: 8081 }, false],
  [{ port: 80, targetPort: "typo" }, false],
])("the Service gets the port %j: %s", (port, isApplied) => {
  const good = [{ port: 1, targetPort: "p8080" }];
  const wanted = testCluster({ primaryService: { spec: { ports: [port] } } });
  const { cluster, problem } = safePorts(wanted, [member(0, [8080], [8080])], good);
  expect(cluster.spec.primaryService.spec["ports"]).toEqual(isApplied ? [port] : good);
  expect(problem === undefined).toBe(isApplied);
});

test.each([
  ["the ports that the old master opens", [8080, 9090], [8080]],
  ["a port that only the new template lists", [8081], [8081]],
])("a canary must listen on %s", (_what, listed, ports) => {
  const members = [member(0, [8080, 9090], [8080]), { ...member(1, listed), revision: "next" }];
  expect(
    canarySettings(testCluster().spec, members[1] as Member, members, {
      proven: "new",
      lastSeconds: 1,
    }),
  ).toEqual({
    fallback: "m-0",
    timeoutSeconds: 121,
    ports,
  });
});

test.each([
  ["p8080", true],
  ["open", true],
  [9090, true],
  ["closed", false],
  ["typo", false],
])(
  "with a cached pod that has a native sidecar, the Service gets the target port %j: %s",
  (targetPort, isApplied) => {
    const primary = member(0, [8080], [8080, 9090]);
    const ports = [
      { name: "open", containerPort: 9090 },
      { name: "closed", containerPort: 9091 },
    ];
    primary.pod.spec!.initContainers = [{ name: "proxy", restartPolicy: "Always", ports }];
    kinds.Pod.trim?.(primary.pod);

    const wanted = testCluster({ primaryService: { spec: { ports: [{ port: 80, targetPort }] } } });
    expect(safePorts(wanted, [primary], []).problem === undefined).toBe(isApplied);
  },
);
