import { mkdirSync, readFileSync, symlinkSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { afterAll, afterEach, beforeAll, expect, jest, test } from "@jest/globals";
import { startApiServer, type ApiServer } from "../cluster/api-server.ts";
import { listKeys, put } from "./key-value.ts";
import { type MemberProcess } from "./member-process.ts";
import { PodObjects } from "./pod-objects.ts";
import { TestCluster } from "./test-cluster.ts";
import { until } from "../tools/wait.ts";
import { CONFIG_ANNOTATION } from "../../api/src/labels.ts";
import { StatusClient } from "../../operator/src/members/status-client.ts";
import { findProblemFrom } from "../../api/src/problems.ts";

// Members as users run them, elected through a Lease at a real API server. They have only the
// permissions of docs/guides/install.md#permissions-of-the-members.
jest.setTimeout(180_000);

const cluster = new TestCluster();

let server: ApiServer;
let pods: PodObjects;

const rules = [
  {
    apiGroups: ["coordination.k8s.io"],
    resources: ["leases"],
    verbs: ["create", "get", "update"],
    resourceNames: ["test"],
  },
  { apiGroups: [""], resources: ["pods"], verbs: ["get", "watch"] },
  { apiGroups: [""], resources: ["pods/status"], verbs: ["patch"] },
  { apiGroups: [""], resources: ["namespaces"], verbs: ["get"] },
];

beforeAll(async () => {
  server = await startApiServer();
  pods = await PodObjects.create(server, rules);
}, 30 * 60_000);

afterAll(async () => {
  await server?.stop();
});

afterEach(async () => {
  // A member would create the Lease again, and the next test could found no cluster.
  await cluster.end();
  await pods.clear();
});

async function memberInPod(name: string, lease = "4s"): Promise<MemberProcess> {
  return cluster.add(await pods.member(cluster.root, name, lease));
}

async function holder(): Promise<string> {
  return await server.api.holder("test");
}

async function untilLabel(pod: string, label: string): Promise<void> {
  await until(`the role label of ${pod} is "${label}"`, async () => {
    const { metadata } = (await server.api.get("pod", pod)) as {
      metadata: { labels?: Record<string, string> };
    };
    return (metadata.labels?.["metamaster.io/role"] ?? "") === label;
  });
}

async function startPrimary(name: string, lease?: string): Promise<MemberProcess> {
  const member = await memberInPod(name, lease);
  member.startKeyValueMaster();
  await member.untilRole("Primary");
  return member;
}

test("a standby takes over from a killed or stopped primary, and the pods have role labels", async () => {
  const alpha = await startPrimary("alpha");
  const beta = await memberInPod("beta");
  beta.startKeyValueMaster();
  await beta.untilRole("Standby");
  expect(await holder()).toMatch(new RegExp(`^${await pods.uidOf("alpha")}_[0-9a-f]{32}$`));
  await untilLabel("alpha", "primary");
  await untilLabel("beta", "standby");
  await put(await alpha.masterUrl(), "first", "1");
  alpha.signal("SIGKILL");
  await beta.untilRole("Primary");
  await untilLabel("beta", "primary");
  expect(await holder()).toContain(await pods.uidOf("beta"));
  await put(await beta.masterUrl(), "second", "2");
  alpha.startKeyValueMaster();
  await alpha.untilRole("Standby");
  await untilLabel("alpha", "standby");
  expect(await beta.stop()).toEqual({ code: 0, signal: null });
  await alpha.untilRole("Primary");
  await untilLabel("beta", "");
  expect(await listKeys(await alpha.masterUrl())).toEqual(["first", "second"]);
});

test("only those who can read a member's pod get its status from another machine", async () => {
  const alpha = await memberInPod("alpha");
  writeFileSync(
    alpha.config,
    readFileSync(alpha.config, "utf8").replace(/^http:$/m, "$&\n  remoteAddress: 127.0.0.1:0"),
  );
  alpha.startKeyValueMaster();
  await alpha.untilRole("Primary");
  const url = /read-only, on (http:[\d/.:]+)/.exec(alpha.output)?.[1] ?? "";
  const readAs = async (uid: string, config: string): Promise<string | undefined> => {
    const pod = { metadata: { uid, annotations: { [CONFIG_ANNOTATION]: config } } };
    return (await new StatusClient().read(url, pod))?.role;
  };

  const uid = await pods.uidOf("alpha");
  const config = readFileSync(alpha.config, "utf8");
  expect(await readAs(uid, config)).toBe("Primary");
  // The operator reads a pod that has forged this member's address.
  expect(await readAs(await pods.create("beta"), config)).toBeUndefined();
  expect(await readAs(uid, "")).toBeUndefined();
  expect((await fetch(`${url}/v1/status`)).status).toBe(403);
  expect(await (await fetch(`${url}/primary`)).json()).toEqual({
    role: "Primary",
    primary: "alpha",
  });
});

test("a sidecar that restarts in place does not wait for the end of its own lease", async () => {
  const alpha = await startPrimary("alpha", "10m");
  const beta = await memberInPod("beta", "10m");
  beta.startKeyValueMaster();
  await beta.untilRole("Standby");
  const before = await holder();
  alpha.signal("SIGKILL");
  await alpha.ended;
  alpha.startKeyValueMaster();
  await alpha.untilRole("Primary");
  expect(await holder()).not.toBe(before);
  expect(await holder()).toContain(await pods.uidOf("alpha"));
});

test("a primary takes writes without the API server, but a restarted one waits for it", async () => {
  const alpha = await startPrimary("alpha");
  await put(await alpha.masterUrl(), "first", "1");
  await server.crash();
  try {
    await alpha.untilProblem(
      "Election",
      "LeaseNotRenewed",
      /only the log keeps this member primary/,
    );
    await put(await alpha.masterUrl(), "second", "2");
    expect(await alpha.status()).toMatchObject({ role: "Primary", epoch: 1, isWithoutLease: true });
    alpha.signal("SIGKILL");
    await alpha.ended;
    alpha.startKeyValueMaster();
    await alpha.untilProblem(
      "Takeover",
      "LeaseUnreachable",
      /can't become primary: It can't read or take the Lease/,
    );
  } finally {
    await server.boot();
  }
  expect(await listKeys(await alpha.masterUrl())).toEqual(["first", "second"]);
});

test("a copy in another namespace takes over only when a person moves the cluster", async () => {
  const original = await startPrimary("alpha", "2s");
  await put(await original.masterUrl(), "first", "1");
  await server.kubectl(["create", "namespace", "trial"]);
  const lease = JSON.parse(await server.kubectl(["get", "lease", "test", "-o", "json"]));
  lease.metadata = { ...lease.metadata, namespace: "trial", resourceVersion: undefined };
  await server.kubectl(["create", "-f", "-"], JSON.stringify(lease));
  const root = join(cluster.root, "trial");
  mkdirSync(root);
  symlinkSync(join(cluster.root, "bucket"), join(root, "bucket"));
  const trial = await PodObjects.create(server, rules, "trial");
  const copy = cluster.add(await trial.member(root, "alpha", "2s"));
  copy.copyDataOf(original);
  copy.startKeyValueMaster();
  await copy.untilProblem(
    "Takeover",
    "LedElsewhere",
    /This is a copy. The cluster belongs to the namespace default/,
  );
  // A copy that believes its Lease takes over after one lease, and after two if there is a release.
  await sleep(4000);
  await put(await original.masterUrl(), "second", "2");
  await original.stop();
  await sleep(6000);
  expect(await copy.status()).toMatchObject({ role: "Standby", epoch: 1, canTakeOver: false });

  const { message = "" } = findProblemFrom(await copy.problems(), "Takeover") ?? {};
  const command = /run: kubectl (.*)$/.exec(message)?.[1] ?? "";
  await server.kubectl(command.split(" "));
  await copy.untilRole("Primary");
  expect(await listKeys(await copy.masterUrl())).toEqual(["first", "second"]);
  await until("the request is removed", async () => {
    const text = await server.kubectl(["get", "lease", "test", "-n", "trial", "-o", "json"]);
    return !text.includes("move-to");
  });
  original.startKeyValueMaster();
  await original.untilProblem(
    "Takeover",
    "LedElsewhere",
    /belongs to the namespace trial.*annotate lease test -n default/,
  );
});

test("a member reports a missing pod, a missing UID and a missing permission", async () => {
  const member = await memberInPod("alpha");
  const { environment } = member;
  member.environment = { ...environment, KUBERNETES_SERVICE_HOST: "" };
  member.startKeyValueMaster();
  expect((await member.ended)?.code).toBeGreaterThan(0);
  expect(member.output).toMatch(
    /This process does not run in a Kubernetes pod: KUBERNETES_SERVICE_HOST is not set/,
  );
  member.environment = { ...environment, METAMASTER_ELECTION_POD_UID: undefined };
  member.startKeyValueMaster();
  expect((await member.ended)?.code).toBeGreaterThan(0);
  expect(member.output).toMatch(/Set METAMASTER_ELECTION_POD_UID in the pod's template/);
  member.environment = { ...environment, METAMASTER_CLUSTER: "another" };
  member.startKeyValueMaster();
  await member.untilStatusShows(/resourceNames: \["another"\]/);
});
