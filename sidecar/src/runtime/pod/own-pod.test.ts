import { createServer, type Server, type ServerResponse } from "node:http";
import type { AddressInfo } from "node:net";
import { afterEach, expect, test } from "@jest/globals";
import { SystemClock } from "../../base/system/system-clock.ts";
import { KubeClient } from "../kube/kube-client.ts";
import { ClusterPods } from "./cluster-pods.ts";
import { OwnPod, podView, type PodView } from "./own-pod.ts";

const never = new AbortController().signal;

let server: Server | undefined;
let client: KubeClient | undefined;

afterEach(() => {
  client?.close();
  server?.closeAllConnections();
  server?.close();
});

type Answer = (answer: ServerResponse) => void;

function object(uid: string, annotations: object = {}): object {
  return { metadata: { name: "meta-0", uid, resourceVersion: "7", annotations } };
}

function json(body: object, status = 200): Answer {
  return (answer) => answer.writeHead(status).end(JSON.stringify(body));
}

const notFound = { kind: "Status", reason: "NotFound", message: "gone" };

/** The pod `u1`. The API server answers reads with `gets`, in order, and each watch with `events`. */
async function watched({
  gets,
  events = [],
}: {
  gets: Answer[];
  events?: object[];
}): Promise<OwnPod> {
  server = createServer(({ url = "" }, answer) => {
    if (url.includes("watch=true")) {
      answer.end(events.map((event) => `${JSON.stringify(event)}\n`).join(""));
    } else {
      (gets.shift() ?? json({}, 500))(answer);
    }
  });
  await new Promise<void>((resolve) => server?.listen(0, "127.0.0.1", resolve));
  const { port } = server.address() as AddressInfo;
  const access = {
    url: `http://127.0.0.1:${port}`,
    namespace: "db",
    ca: async () => "",
    token: async () => "secret",
  };
  client = new KubeClient(access, { userAgent: "test", callMs: 5000 }, new SystemClock());
  return new OwnPod(client, new ClusterPods(client, "meta"), { name: "meta-0", uid: "u1" });
}

async function seen(pod: OwnPod): Promise<unknown[]> {
  const views: (PodView | undefined)[] = [];
  for await (const view of pod.changes(5000, never)) views.push(view);
  return views.map((view) => view?.annotations ?? "gone");
}

test("changes of another pod with the same name, and bookmarks, are not reported", async () => {
  const pod = await watched({
    gets: [json(object("u1")), json(object("u1", { n: "2" })), json(object("u2", { to: "x" }))],
    events: [
      { type: "BOOKMARK", object: { metadata: { resourceVersion: "8" } } },
      { type: "MODIFIED", object: object("u1", { n: "1" }) },
      { type: "ADDED", object: object("u2", { to: "x" }) },
      { type: "MODIFIED", object: object("u2", { to: "y" }) },
    ],
  });
  expect(await seen(pod)).toEqual([{}, { n: "1" }, { n: "2" }, { n: "1" }, "gone"]);
});

test("after a DELETED event the pod is read again", async () => {
  const events = [{ type: "DELETED", object: object("u1") }];
  const pod = await watched({
    gets: [json(object("u1")), json(object("u1")), json(notFound, 404)],
    events,
  });
  expect(await seen(pod)).toEqual([{}, {}, "gone"]);
});

test.each([
  [
    "another server's 404",
    (answer: ServerResponse) => answer.writeHead(404).end("404 page not found"),
    "KubeNotFound",
  ],
  ["a missing permission", json({ kind: "Status", reason: "Forbidden" }, 403), "KubeAccessDenied"],
  ["an unavailable API server", json({}, 503), "KubeUnavailable"],
] as const)("%s does not mean that the pod is gone", async (_what, answer, code) => {
  const pod = await watched({ gets: [json(object("u1")), answer, json(notFound, 404)] });
  await pod.get(never);
  await expect(seen(pod)).rejects.toMatchObject({ code });
  expect(await pod.get(never)).toBeUndefined();
});

test.each([
  ["succeeds if the pod is gone", json(notFound, 404), undefined],
  ["succeeds if another pod has its name", json({ reason: "Conflict" }, 409), undefined],
  ["fails after another server's 404", json({}, 404), "KubeNotFound"],
])("deleting the pod %s", async (_what, answer, code) => {
  const pod = await watched({ gets: [answer] });
  expect(await pod.delete(never).catch((error: { code: string }) => error.code)).toBe(code);
});

test("a pod that was never found is not gone", async () => {
  const pod = await watched({ gets: [json(object("u0"))] });
  await expect(seen(pod)).rejects.toThrow("There is no pod db/meta-0 with the UID u1.");
});

test("only the master's container decides whether the master is ready", () => {
  const annotations = { "kubectl.kubernetes.io/default-container": "db" };
  const isReady = (ready: Readonly<Record<string, boolean>>): boolean => {
    const containerStatuses = Object.keys(ready).map((name) => ({ name, ready: ready[name] }));
    const conditions = [{ type: "Ready", status: "False" }];
    return podView({ metadata: { annotations }, status: { containerStatuses, conditions } })
      .masterReady;
  };
  expect(isReady({ db: true, exporter: false })).toBe(true);
  expect(isReady({ db: false, exporter: true })).toBe(false);
  expect(isReady({})).toBe(false);
});

test("a container in CrashLoopBackOff is reported with its exit code and last lines", () => {
  const waiting = { reason: "CrashLoopBackOff" };
  const view = (terminated: object | undefined): PodView["backOff"] =>
    podView({
      status: { containerStatuses: [{ state: { waiting }, lastState: { terminated } }] },
    }).backOff;
  expect(view({ exitCode: 1, reason: "Error", message: "a\nno disk\n" })).toEqual({
    cause: "Exited",
    code: "1",
    reason: 'it exited with code 1. Its last lines: "a | no disk"',
  });
  expect(view({ exitCode: 137, reason: "OOMKilled" })).toEqual({
    cause: "Exited",
    code: "137",
    reason: "it exited with code 137 (OOMKilled)",
  });
  expect(view(undefined)).toEqual({ cause: "Exited", reason: "its container keeps exiting" });
  expect(podView({ status: { containerStatuses: [{ state: { running: {} } }] } }).backOff).toBe(
    undefined,
  );
});

test("another container than the master's in CrashLoopBackOff is not reported", () => {
  const annotations = { "kubectl.kubernetes.io/default-container": "db" };
  const view = (name: string): PodView["backOff"] =>
    podView({
      metadata: { annotations },
      status: { containerStatuses: [{ name, state: { waiting: { reason: "CrashLoopBackOff" } } }] },
    }).backOff;
  expect(view("exporter")).toBeUndefined();
  expect(view("db")).toEqual({ cause: "Exited", reason: "its container keeps exiting" });
});

const restarted = (counts: Readonly<Record<string, number>>): object => ({
  status: {
    initContainerStatuses: Object.entries(counts).map(([name, restartCount]) => ({
      name,
      restartCount,
    })),
  },
});

test.each([
  ["both were restarted", { "metamaster-watchdog": 1, metamaster: 2, mine: 0 }, true],
  ["only one was restarted", { "metamaster-watchdog": 0, metamaster: 7 }, false],
  ["neither was restarted", { "metamaster-watchdog": 0, metamaster: 0, mine: 9 }, false],
  ["the containers have other names", { sidecar: 1 }, false],
])("were sidecar and watchdog both restarted? %s", (_what, counts, expected) => {
  expect(podView(restarted(counts)).sidecarsRestarted).toBe(expected);
  expect(podView({}).sidecarsRestarted).toBe(false);
});
