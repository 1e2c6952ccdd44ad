import { afterAll, afterEach, beforeAll, expect, jest } from "@jest/globals";
import { podTest as test } from "../tools/pod-test.ts";
import { startApiServer, type ApiServer } from "../cluster/api-server.ts";
import { slowTest } from "../tools/slow-test.ts";
import { listKeys, put } from "./key-value.ts";
import { MasterContainer, type PodGate } from "./master-container.ts";
import { type MemberProcess } from "./member-process.ts";
import { PodObjects, type Rule } from "./pod-objects.ts";
import { TestCluster } from "./test-cluster.ts";
import { WatchdogContainer } from "./watchdog-container.ts";
import { untilExited, untilPaused } from "../tools/processes.ts";
import { until } from "../tools/wait.ts";

// How `metamaster sidecar` watches and replaces its own pod, at a real API server and with only the
// permissions of docs/guides/install.md#permissions-of-the-members. No kubelet runs the pods.
jest.setTimeout(180_000);

const cluster = new TestCluster();

const SWITCHOVER_TO = "metamaster.io/switchover-to";
const SWITCHOVER_REFUSED = "metamaster.io/switchover-refused";

let server: ApiServer;
let pods: PodObjects;

const names = Array.from({ length: 10 }, (_, ordinal) => `test-${ordinal}`);
const ALPHA = "test-0";
const BETA = "test-1";
const withoutDelete: readonly Rule[] = [
  {
    apiGroups: ["coordination.k8s.io"],
    resources: ["leases"],
    verbs: ["create", "get", "update"],
    resourceNames: ["test"],
  },
  { apiGroups: [""], resources: ["pods"], verbs: ["get", "watch"], resourceNames: names },
  { apiGroups: [""], resources: ["pods/status"], verbs: ["patch"], resourceNames: names },
  { apiGroups: [""], resources: ["namespaces"], verbs: ["get"], resourceNames: ["default"] },
];
const rules: readonly Rule[] = [
  ...withoutDelete,
  { apiGroups: [""], resources: ["pods"], verbs: ["delete"], resourceNames: names },
];

beforeAll(async () => {
  server = await startApiServer();
  pods = await PodObjects.create(server, rules);
}, 30 * 60_000);

afterAll(async () => {
  await server?.stop();
});

afterEach(async () => {
  await pods.allow(rules);
  // A member would create the Lease again, and the next test could found no cluster.
  await cluster.end();
  await pods.clear();
});

interface Pod {
  readonly member: MemberProcess;
  readonly master: MasterContainer;
  readonly uid: string;
}

async function run(name: string, role: string, lease = "4s", gate?: PodGate): Promise<Pod> {
  const member = cluster.add(await pods.member(cluster.root, name, lease));
  member.environment = { ...member.environment, METAMASTER_GATE: gate };
  cluster.endsWithTest(new WatchdogContainer(member));
  member.startSidecar();
  const master = cluster.endsWithTest(new MasterContainer(member, gate));
  await member.untilRole(role);
  return { member, master, uid: await pods.uidOf(name) };
}

function annotate(pod: string, value: string): Promise<string> {
  return server.kubectl(["annotate", "--overwrite", "pod", pod, `${SWITCHOVER_TO}=${value}`]);
}

test("the switchover annotation moves the leadership, and the old primary keeps its pod", async () => {
  const alpha = await run(ALPHA, "Primary", "60s");
  await put(await alpha.member.masterUrl(), "a", "1");
  const beta = await run(BETA, "Standby", "60s");
  await until(
    "beta can take over",
    async () => (await beta.member.status())?.["canTakeOver"] === true,
  );
  await annotate(ALPHA, BETA);
  await beta.member.untilRole("Primary");
  expect(await listKeys(await beta.member.masterUrl())).toEqual(["a"]);
  await until("the old master waits again", () => alpha.master.isHeld);
  await until(
    "the annotation is removed",
    async () => !(SWITCHOVER_TO in (await pods.annotations(ALPHA))),
  );
  expect(await pods.uidOf(ALPHA)).toBe(alpha.uid);
});

test("with HoldStart, the switchover annotation moves the leadership and replaces the pod of the old primary", async () => {
  const alpha = await run(ALPHA, "Primary", "60s", "HoldStart");
  await put(await alpha.member.masterUrl(), "a", "1");
  const beta = await run(BETA, "Standby", "60s", "HoldStart");
  await annotate(ALPHA, BETA);
  await beta.member.untilRole("Primary");
  await pods.untilDeleted(ALPHA, alpha.uid, () => alpha.member.output);
  expect(await listKeys(await beta.member.masterUrl())).toEqual(["a"]);
  expect(await pods.uidOf(BETA)).toBe(beta.uid);
});

slowTest("a refused switchover is reported on the pod and changes nothing", async () => {
  const alpha = await run(ALPHA, "Primary");
  const { pid } = alpha.master;
  const refusal = async (text: string): Promise<boolean> => {
    const annotations = await pods.annotations(ALPHA);
    const isRefused =
      annotations[SWITCHOVER_REFUSED]?.includes(text) === true &&
      annotations[SWITCHOVER_TO] === undefined;
    return isRefused;
  };
  await annotate(ALPHA, "missing");
  await until(
    "the switchover is refused",
    () => refusal("There is no pod missing in this cluster. There is no standby now."),
    { details: () => alpha.member.output },
  );
  // No member runs in this pod.
  await pods.create(BETA);
  await annotate(ALPHA, BETA);
  await until(
    "the second switchover is refused",
    () => refusal(`The pod ${BETA} is not a standby`),
    {
      details: () => alpha.member.output,
    },
  );
  expect((await alpha.member.status())?.["role"]).toBe("Primary");
  expect(alpha.master.pid).toBe(pid);
  expect(await pods.uidOf(ALPHA)).toBe(alpha.uid);
  await put(await alpha.member.masterUrl(), "a", "1");
});

slowTest(
  "with HoldStart, a fenced member names the missing permission to delete its pod and retries",
  async () => {
    await pods.allow(withoutDelete);
    const alpha = await run(ALPHA, "Primary", "4s", "HoldStart");
    await put(await alpha.member.masterUrl(), "a", "1");
    const beta = await run(BETA, "Standby", "4s", "HoldStart");
    const { pid } = alpha.master;
    if (pid === undefined) throw new Error("no master");
    alpha.member.signal("SIGSTOP");
    await untilPaused(pid);
    await beta.member.untilRole("Primary");
    alpha.member.signal("SIGCONT");
    await untilExited(pid);
    await alpha.member.untilLogs(/KubeAccessDenied.*delete|delete.*KubeAccessDenied/s);
    await alpha.member.untilProblem("Pod", "KubeAccessDenied", /Can't replace this pod.*delete/);
    expect(await pods.uidOf(ALPHA)).toBe(alpha.uid);
    await pods.allow(rules);
    await pods.untilDeleted(ALPHA, alpha.uid, () => alpha.member.output);
    expect(await listKeys(await beta.member.masterUrl())).toEqual(["a"]);
  },
);

test("the processes of a pod that was deleted by force end and leave a new pod of that name alone", async () => {
  const alpha = await run(ALPHA, "Primary", "60s");
  await put(await alpha.member.masterUrl(), "a", "1");
  const beta = await run(BETA, "Standby", "60s");
  await server.kubectl(["delete", "pod", ALPHA, "--force", "--grace-period=0"]);
  const successor = await pods.create(ALPHA);
  // This request is for the new pod.
  await annotate(ALPHA, BETA);
  expect(successor).not.toBe(alpha.uid);
  expect(await alpha.member.ended).toEqual({ code: 0, signal: null });
  expect(alpha.member.output).toContain("this pod was deleted from Kubernetes");
  expect(alpha.member.output).not.toContain(`Switching over to ${BETA}`);
  // Alpha has released the lease, which is longer than this test.
  await beta.member.untilRole("Primary");
  expect(await listKeys(await beta.member.masterUrl())).toEqual(["a"]);
  expect(await pods.uidOf(ALPHA)).toBe(successor);
  expect((await pods.annotations(ALPHA))[SWITCHOVER_TO]).toBe(BETA);
});

test("a missing permission or an API server that is down does not look like a deleted pod", async () => {
  const alpha = await run(ALPHA, "Primary", "60s");
  await pods.allow(rules.filter(({ verbs }) => !verbs.includes("watch")));
  await server.crash();
  await server.boot();
  await alpha.member.untilLogs(
    /Can't watch this pod.*KubeAccessDenied|KubeAccessDenied.*Can't watch this pod/s,
  );
  await alpha.member.untilProblem("Pod", "KubeAccessDenied", /^Can't watch this pod/);
  await put(await alpha.member.masterUrl(), "a", "1");
  expect((await alpha.member.status())?.["role"]).toBe("Primary");
});

/** Reports the state of the master container the way a kubelet does. */
function report(pod: string, status: object): Promise<string> {
  const containerStatuses = [{ name: "master", image: "x", imageID: "", ready: false, ...status }];
  const patch = JSON.stringify({ status: { containerStatuses } });
  return server.kubectl(["patch", "pod", pod, "--subresource=status", "--type=merge", "-p", patch]);
}

slowTest(
  "with HoldStart, a sidecar that restarts next to its running master ships the last writes and replaces its pod",
  async () => {
    const alpha = await run(ALPHA, "Primary", "60s", "HoldStart");
    await put(await alpha.member.masterUrl(), "a", "1");
    await report(ALPHA, {
      restartCount: 0,
      state: { running: { startedAt: "2026-01-01T00:00:00Z" } },
    });
    alpha.member.signal("SIGKILL");
    await alpha.member.ended;
    alpha.member.startSidecar();
    await pods.untilDeleted(ALPHA, alpha.uid, () => alpha.member.output);
    expect(alpha.member.output).toContain("was started in an earlier run, replacing its pod");
    // It wins an epoch first, so that the last writes are in the log.
    expect(alpha.member.output).toContain("won epoch 2");
  },
);

slowTest(
  "with HoldStart, a restarted sidecar whose master has ended too replaces its pod, but not that of the new primary",
  async () => {
    const alpha = await run(ALPHA, "Primary", "4s", "HoldStart");
    const beta = await run(BETA, "Standby", "4s", "HoldStart");
    alpha.member.signal("SIGKILL");
    await alpha.member.ended;
    await alpha.master.end();
    await beta.member.untilRole("Primary");
    await report(ALPHA, { restartCount: 1, state: { waiting: { reason: "CrashLoopBackOff" } } });
    await report(BETA, {
      restartCount: 0,
      state: { running: { startedAt: "2026-01-01T00:00:00Z" } },
    });
    alpha.member.startSidecar();
    await pods.untilDeleted(ALPHA, alpha.uid, () => alpha.member.output);
    expect(await pods.uidOf(BETA)).toBe(beta.uid);
  },
);

test("a primary replaces its pod when the kubelet backs off from restarting its master", async () => {
  const alpha = await run(ALPHA, "Primary", "60s");
  await put(await alpha.member.masterUrl(), "a", "1");
  const waiting = { restartCount: 2, state: { waiting: { reason: "CrashLoopBackOff" } } };
  await report(ALPHA, waiting);
  await put(await alpha.member.masterUrl(), "b", "1");
  expect(await pods.uidOf(ALPHA)).toBe(alpha.uid);
  await report(ALPHA, {
    restartCount: 2,
    state: { running: { startedAt: "2026-01-01T00:00:00Z" } },
  });
  await alpha.master.end();
  await report(ALPHA, waiting);
  await pods.untilDeleted(ALPHA, alpha.uid, () => alpha.member.output);
});

/** Reports restarts of the sidecar and the watchdog the way a kubelet does. */
function reportRestarts(pod: string, restarts: Readonly<Record<string, number>>): Promise<string> {
  const initContainerStatuses = Object.entries(restarts).map(([name, restartCount]) => {
    const state = { running: { startedAt: "2026-01-01T00:00:00Z" } };
    return { name, image: "x", imageID: "", ready: true, restartCount, state };
  });
  const patch = JSON.stringify({ status: { initContainerStatuses } });
  return server.kubectl(["patch", "pod", pod, "--subresource=status", "--type=merge", "-p", patch]);
}

slowTest(
  "a standby replaces its pod when its sidecar and its watchdog have both restarted",
  async () => {
    const alpha = await run(ALPHA, "Primary", "60s");
    const beta = await run(BETA, "Standby", "60s");
    await reportRestarts(ALPHA, { "metamaster-watchdog": 1, metamaster: 1 });
    await reportRestarts(BETA, { "metamaster-watchdog": 0, metamaster: 3 });
    await put(await alpha.member.masterUrl(), "a", "1");
    await reportRestarts(BETA, { "metamaster-watchdog": 1, metamaster: 3 });
    await pods.untilDeleted(BETA, beta.uid, () => beta.member.output);
    expect(beta.member.output).toContain(
      "were both restarted, replacing it before it becomes primary",
    );
    expect(await pods.uidOf(ALPHA)).toBe(alpha.uid);
  },
);
