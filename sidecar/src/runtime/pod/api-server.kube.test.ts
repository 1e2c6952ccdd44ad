import { readFile } from "node:fs/promises";
import { afterAll, beforeAll, expect, test } from "@jest/globals";
import { FENCED_ANNOTATION } from "../../../../api/src/labels.ts";
import { startApiServer, type ApiServer } from "../../../../e2e/cluster/api-server.ts";
import { deadWebhook } from "../../../../e2e/cluster/dead-webhook.ts";
import { field } from "../../base/text/json.ts";
import { SystemClock } from "../../base/system/system-clock.ts";
import { silent } from "../../base/testing/silent-logger.ts";
import { KubeClient } from "../kube/kube-client.ts";
import { KubeLeaseStore } from "../kube/kube-lease-store.ts";
import type { StoredLease } from "../../member/election/lease-store.ts";
import { RoleBoard } from "../../member/role-board.ts";
import { ClusterPods } from "./cluster-pods.ts";
import { fenceOtherPods } from "./label-fence.ts";
import { OwnPod, podView, type PodView } from "./own-pod.ts";
import { PodEvidence } from "./pod-evidence.ts";
import { testProblems } from "../../base/testing/test-problems.ts";

let server: ApiServer;
const clients: KubeClient[] = [];
const never = new AbortController().signal;

beforeAll(async () => {
  server = await startApiServer();
}, 30 * 60_000);

afterAll(async () => {
  for (const client of clients) client.close();
  await server?.stop();
});

function clientOf({ token = server.token, ca = server.ca, callMs = 10_000 } = {}): KubeClient {
  const access = {
    url: server.url,
    namespace: "default",
    ca: async () => ca,
    token: async () => token,
  };
  const client = new KubeClient(
    access,
    { userAgent: "metamaster-test", callMs },
    new SystemClock(),
  );
  clients.push(client);
  return client;
}

const record = {
  holder: "uid_nonce",
  durationMs: 15_000,
  acquireTime: "2026-01-02T03:04:05.678901Z",
  renewTime: "2026-01-02T03:04:05.678002Z",
  transitions: 2,
  heldBy: [
    { nonce: "nonce", wallMs: 20 },
    { nonce: "before", wallMs: 10 },
  ],
};

function leaseResource(name: string) {
  return {
    group: "coordination.k8s.io",
    version: "v1",
    resource: "leases",
    namespace: "default",
    name,
  };
}

test("a Lease is written conditionally on its version and keeps the fields of others", async () => {
  const leases = new KubeLeaseStore(clientOf(), "codec", { "metamaster.io/cluster": "codec" });
  expect(await leases.read(never)).toBeUndefined();
  const made = await leases.create(record, never);
  expect(made.record).toEqual(record);
  await expect(leases.create(record, never)).rejects.toMatchObject({
    code: "KubeConflict",
    kind: "conflict",
  });
  await server.kubectl(["annotate", "lease", "codec", "by=hand"]);
  await expect(leases.update(made, record, never)).rejects.toMatchObject({ code: "KubeConflict" });
  const read = (await leases.read(never)) as StoredLease;
  const freed = await leases.update(read, { ...record, holder: "" }, never);
  expect(freed.record).toEqual({ ...record, holder: "" });
  expect(field(freed.object, "metadata", "annotations", "by")).toBe("hand");
  expect(field(freed.object, "metadata", "labels", "metamaster.io/cluster")).toBe("codec");
  await server.kubectl(["delete", "lease", "codec"]);
  // Not 404: what is sent names the one that was deleted, and a new one would not be that.
  await expect(leases.update(freed, record, never)).rejects.toMatchObject({ code: "KubeConflict" });
  expect(await leases.read(never)).toBeUndefined();
});

test("of several members that create a Lease at once, one succeeds", async () => {
  const leases = new KubeLeaseStore(clientOf(), "contested", {});
  const tries = ["a", "b", "c", "d"].map((holder) =>
    leases.create({ ...record, holder }, never).then(
      () => "won",
      (error: unknown) => String(field(error, "code")),
    ),
  );
  expect((await Promise.all(tries)).filter((each) => each !== "KubeConflict")).toEqual(["won"]);
});

test("a missing RBAC rule is named in the error, and adding it is enough", async () => {
  const kubeconfig = await readFile(await server.kubeconfigOf("default", "member"), "utf8");
  const token = /token"?: "?([^"\s]+)/.exec(kubeconfig)?.[1] ?? "";
  const leases = new KubeLeaseStore(clientOf({ token }), "guarded", {});
  await expect(leases.read(never)).rejects.toMatchObject({
    code: "KubeAccessDenied",
    hint: 'Grant the pod\'s service account a Role in namespace default with {apiGroups: ["coordination.k8s.io"], resources: ["leases"], verbs: ["get"], resourceNames: ["guarded"]}.',
  });
  const rules = [
    {
      apiGroups: ["coordination.k8s.io"],
      resources: ["leases"],
      verbs: ["create", "get", "update"],
      resourceNames: ["guarded"],
    },
  ];
  const role = {
    apiVersion: "rbac.authorization.k8s.io/v1",
    kind: "Role",
    metadata: { name: "member", namespace: "default" },
    rules,
  };
  await server.kubectl(["apply", "-f", "-"], JSON.stringify(role));
  await server.kubectl([
    "create",
    "rolebinding",
    "member",
    "--role=member",
    "--serviceaccount=default:member",
  ]);
  const made = await until(async () => await leases.create(record, never));
  await leases.update((await leases.read(never)) ?? made, record, never);
  const other = new KubeLeaseStore(clientOf({ token }), "of-another-program", {});
  await expect(other.create(record, never)).rejects.toMatchObject({ code: "KubeAccessDenied" });
});

test("a wrong token and a wrong CA are reported", async () => {
  const wrong = new KubeLeaseStore(clientOf({ token: "nonsense" }), "codec", {});
  await expect(wrong.read(never)).rejects.toMatchObject({
    code: "KubeTokenRejected",
    details: { status: 401 },
  });
  const { ca } = await startedElsewhere();
  const foreign = new KubeLeaseStore(clientOf({ ca }), "codec", {});
  await expect(foreign.read(never)).rejects.toMatchObject({
    code: "KubeTlsInvalid",
    kind: "invalid",
  });
});

test("a label patch keeps the other labels", async () => {
  const client = clientOf();
  const leases = new KubeLeaseStore(client, "labelled", { kept: "1" });
  await leases.create(record, never);
  const body = { metadata: { labels: { "metamaster.io/role": "primary" } } };
  await client.patch(leaseResource("labelled"), body, never);
  const read = await leases.read(never);
  expect(field(read?.object, "metadata", "labels")).toEqual({
    kept: "1",
    "metamaster.io/role": "primary",
  });
});

test("a watch reports changes after a version until it is aborted", async () => {
  const client = clientOf();
  const leases = new KubeLeaseStore(client, "watched", {});
  const made = await leases.create(record, never);
  const stop = new AbortController();
  const { resourceVersion } = made;
  const events = client.watch(
    leaseResource("watched"),
    { resourceVersion, forMs: 60_000 },
    stop.signal,
  );
  const next = events.next();
  await leases.update(made, { ...record, holder: "another" }, never);
  const first = (await next).value;
  expect(first?.type).toBe("MODIFIED");
  expect(field(first?.object, "spec", "holderIdentity")).toBe("another");
  const later = events.next();
  stop.abort(new Error("enough"));
  await expect(later).rejects.toThrow("enough");
});

test("a pod has ended if it is not restarted, all its containers terminated, and its node is Ready", async () => {
  const pods = new ClusterPods(clientOf(), "meta");
  const evidence = new PodEvidence(clientOf(), pods);
  const pod = {
    apiVersion: "v1",
    kind: "Pod",
    metadata: {
      name: "meta-0",
      namespace: "default",
      labels: { "metamaster.io/cluster": "meta" },
      // Stays while it is being deleted: no kubelet is there to end it.
      finalizers: ["metamaster.io/test"],
    },
    spec: { nodeName: "node-1", containers: [{ name: "master", image: "x" }] },
  };
  await server.kubectl(["apply", "-f", "-"], JSON.stringify(pod));
  const uid = await server.kubectl(["get", "pod", "meta-0", "-o", "jsonpath={.metadata.uid}"]);
  expect(await evidence.hasEnded(uid, never)).toBe(false);
  const ended = {
    containerStatuses: [containerStatus({ terminated: { exitCode: 137, reason: "Error" } })],
  };
  await status("pod", "meta-0", { phase: "Running", ...ended });
  await server.kubectl(
    ["apply", "-f", "-"],
    JSON.stringify({ apiVersion: "v1", kind: "Node", metadata: { name: "node-1" } }),
  );
  expect(await evidence.hasEnded(uid, never)).toBe(false);
  await status("node", "node-1", { conditions: [{ type: "Ready", status: "True" }] });
  // Its node was restarted: the same pod comes back.
  expect(await evidence.hasEnded(uid, never)).toBe(false);
  await status("pod", "meta-0", { phase: "Failed" });
  expect(await evidence.hasEnded(uid, never)).toBe(true);
  await status("pod", "meta-0", { phase: "Running" });
  expect(await evidence.hasEnded(uid, never)).toBe(false);
  const own = new OwnPod(clientOf(), pods, { name: "meta-0", uid });
  expect(await own.get(never)).toMatchObject({ isTerminating: false });
  await server.kubectl(["delete", "pod", "meta-0", "--wait=false"]);
  expect(await own.get(never)).toMatchObject({ isTerminating: true });
  const generation = Number(
    await server.kubectl(["get", "pod", "meta-0", "-o", "jsonpath={.metadata.generation}"]),
  );
  await status("pod", "meta-0", { ...ended, observedGeneration: generation });
  expect(await evidence.hasEnded(uid, never)).toBe(true);
  expect(generation).toBeGreaterThan(1);
  await status("pod", "meta-0", { observedGeneration: generation - 1 });
  expect(await evidence.hasEnded(uid, never)).toBe(false);
  await status("pod", "meta-0", { observedGeneration: generation });
  expect(await evidence.hasEnded("another-uid", never)).toBe(false);
  await status("node", "node-1", { conditions: [{ type: "Ready", status: "Unknown" }] });
  expect(await evidence.hasEnded(uid, never)).toBe(false);
});

const SERVING = { "metamaster.io/role": "primary", "metamaster.io/serving": "true" };

function podObject(name: string, cluster: string, labels: object): object {
  const metadata = { name, labels: { "metamaster.io/cluster": cluster, ...labels } };
  const spec = { containers: [{ name: "master", image: "x" }] };
  return { apiVersion: "v1", kind: "Pod", metadata, spec };
}

test("a claim takes every other pod out of the Service for good, while a webhook for pods is down", async () => {
  const items = [
    podObject("db-0", "db", SERVING),
    podObject("db-1", "db", { "metamaster.io/role": "standby" }),
    podObject("db-2", "another", SERVING),
    podObject("db-4", "db", {}),
    podObject("db-9", "db", SERVING),
    podObject("db-31", "db", SERVING),
    deadWebhook,
  ];
  await server.kubectl(
    ["create", "-f", "-"],
    JSON.stringify({ apiVersion: "v1", kind: "List", items }),
  );
  const annotate = ["annotate", "--overwrite", "--dry-run=server", "pod", "db-0", "a=b"];
  await until(() => expect(server.kubectl(annotate)).rejects.toThrow("failed calling webhook"));
  const pods = new ClusterPods(clientOf(), "db");
  const view = async (name: string): Promise<PodView> => podView(await pods.get(name, never));
  const { resourceVersion } = await view("db-4");
  const clock = new SystemClock();
  const roles = new RoleBoard(clock);
  const over = new AbortController();
  const deps = {
    member: "db-9",
    roles,
    pods,
    clock,
    logger: silent,
    problems: testProblems(),
    checkLeads: () => undefined,
  };
  const fencing = fenceOtherPods(deps, over.signal);
  roles.enter("Promoting", "won", { epoch: 7 });
  await until(async () =>
    expect((await view("db-31")).annotations[FENCED_ANNOTATION]).toBe("db-9 in epoch 7"),
  );
  over.abort(new Error("over"));
  await fencing;
  const late = pods.patch("db-4", { labels: SERVING, resourceVersion }, never);
  await expect(late).rejects.toMatchObject({ code: "KubeConflict" });
  const show = async (selector: string): Promise<string> =>
    await server.kubectl(["get", "pods", "-l", selector, "-o", "jsonpath={..metadata.name}"]);
  expect(await show("metamaster.io/serving")).toBe("db-2 db-9");
  expect(await show("metamaster.io/role")).toBe("db-1 db-2 db-9");
  await server.kubectl(["delete", "-f", "-"], JSON.stringify(deadWebhook));
});

test("a frozen server is a time-out, a dead one a broken connection, and calls work again afterwards", async () => {
  const leases = new KubeLeaseStore(clientOf({ callMs: 300 }), "codec", {});
  server.freeze();
  await expect(leases.read(never)).rejects.toMatchObject({
    code: "KubeTimeout",
    kind: "transient",
  });
  server.thaw();
  await until(() => leases.read(never));
  await server.crash();
  await expect(leases.read(never)).rejects.toMatchObject({
    code: "KubeUnavailable",
    kind: "transient",
  });
  await server.boot();
  await until(() => leases.read(never));
});

function containerStatus(state: object): object {
  return { name: "master", image: "x", imageID: "", ready: false, restartCount: 0, state };
}

async function status(kind: string, name: string, value: object): Promise<void> {
  const patch = JSON.stringify({ status: value });
  await server.kubectl(["patch", kind, name, "--subresource=status", "--type=merge", "-p", patch]);
}

/** The certificate of another server. */
async function startedElsewhere(): Promise<{ ca: string }> {
  const other = await startApiServer();
  const { ca } = other;
  await other.stop();
  return { ca };
}

/** Within 30 s: RBAC reaches the authorizer by a watch. */
async function until<T>(attempt: () => Promise<T>): Promise<T> {
  const deadline = performance.now() + 30_000;
  for (;;) {
    try {
      return await attempt();
    } catch (error) {
      if (performance.now() > deadline) throw error;
      await new Promise((resolve) => setTimeout(resolve, 100));
    }
  }
}
