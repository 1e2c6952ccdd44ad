import { expect, test } from "@jest/globals";
import { CLIENT_SERVICES_ANNOTATION, CLUSTER_LABEL } from "../../../../api/src/labels.ts";
import { testCluster } from "../../testing/test-cluster.ts";
import { commandOutage } from "./unfinished-command.ts";

test.each<[string, Record<string, string>, string | undefined]>([
  ["clients", { app: "meta" }, undefined],
  ["clients", { [CLUSTER_LABEL]: "meta" }, "NoPrimary"],
  ["metrics", { [CLUSTER_LABEL]: "meta" }, undefined],
])("before the cutover, the Service %s with the selector %j means %s", (name, selector, reason) => {
  const outage = commandOutage({
    cluster: testCluster({}, { annotations: { [CLIENT_SERVICES_ANNOTATION]: "clients" } }),
    oldSet: { status: { replicas: 1, readyReplicas: 1 } },
    userServices: [{ metadata: { name }, spec: { selector } }],
  });
  expect(outage?.reason).toBe(reason);
});
