import { KubeConfig } from "@kubernetes/client-node";
import { afterAll, beforeAll, beforeEach, expect, test } from "@jest/globals";
import { setTimeout as sleep } from "node:timers/promises";
import { startApiServer, type ApiServer } from "../../../e2e/cluster/api-server.ts";
import { SystemClock } from "../../../sidecar/src/base/system/system-clock.ts";
import { withSharedConnections } from "./connections.ts";
import { LeaderElection } from "./leader-election.ts";
import { silent } from "../../../sidecar/src/base/testing/silent-logger.ts";

const TIMES = { leaseMs: 2000, renewDeadlineMs: 1500, retryMs: 100 };

let server: ApiServer;
let count = 0;
let name: string;

beforeAll(async () => {
  server = await startApiServer();
}, 30 * 60_000);

afterAll(async () => {
  await server?.stop();
});

beforeEach(() => {
  name = `operator-${++count}`;
});

function candidate(
  identity: string,
  onVerb: (verb: string) => void = () => undefined,
): LeaderElection {
  const kubeConfig = withSharedConnections(new KubeConfig(), ({ verb }) => onVerb(verb));
  kubeConfig.loadFromFile(server.kubeconfig);
  const clock = new SystemClock();
  return new LeaderElection(
    { ...TIMES, name, namespace: "default", identity, podPrefix: "pod-1_" },
    { kubeConfig, clock, logger: silent },
  );
}

async function holder(): Promise<string> {
  return await server.api.holder(name);
}

/** Renews in the background. Both promises resolve to whether the Lease was lost. */
function keepRenewing(leader: LeaderElection): {
  readonly stop: () => Promise<boolean>;
  readonly lost: Promise<boolean>;
} {
  const stopped = new AbortController();
  const lost = leader.renew(stopped.signal).then(() => !stopped.signal.aborted);
  const stop = async (): Promise<boolean> => {
    stopped.abort(new Error("stopped"));
    return await lost;
  };
  return { stop, lost };
}

const never = new AbortController().signal;

test("the leader renews without reading the Lease, even after someone else has changed it", async () => {
  const verbs: string[] = [];
  const leader = candidate("a", (verb) => verbs.push(verb));
  await leader.acquire(never);
  const renewal = keepRenewing(leader);
  await sleep(1000);
  const before = verbs.length;
  await server.kubectl(["annotate", "lease", name, "by=hand"]);
  await sleep(1000);
  expect(await renewal.stop()).toBe(false);
  expect(before).toBeGreaterThan(4);
  // The first read finds no Lease, the second one follows the change by hand.
  expect(verbs.filter((verb) => verb === "get").length).toBeLessThanOrEqual(2);
  expect(await holder()).toBe("a");
});

test("a candidate takes over immediately after a release, and after the lease duration if the leader is gone", async () => {
  const a = candidate("a");
  const b = candidate("b");
  const c = candidate("c");
  await a.acquire(never);
  const renewal = keepRenewing(a);
  let acquired = false;
  const takeover = b.acquire(never).then(() => (acquired = true));
  await sleep(TIMES.leaseMs + 500);
  expect(acquired).toBe(false);
  await renewal.stop();
  await a.release();
  await takeover;
  expect(await holder()).toBe("b");
  // b has stopped renewing without a release.
  await c.acquire(never);
  expect(await holder()).toBe("c");
});

test("a restarted container does not wait until the Lease of its predecessor expires", async () => {
  await candidate("pod-1_first").acquire(never);
  const beganMs = performance.now();
  await candidate("pod-1_second").acquire(never);
  expect(performance.now() - beganMs).toBeLessThan(TIMES.leaseMs);
  expect(await holder()).toBe("pod-1_second");
});

test("a leader notices that another one has taken the Lease", async () => {
  const a = candidate("a");
  await a.acquire(never);
  const { lost } = keepRenewing(a);
  await server.kubectl([
    "patch",
    "lease",
    name,
    "--type=merge",
    "-p",
    '{"spec":{"holderIdentity":"b"}}',
  ]);
  expect(await lost).toBe(true);
  expect(await holder()).toBe("b");
});

test("the leader recreates a deleted Lease", async () => {
  const a = candidate("a");
  await a.acquire(never);
  const renewal = keepRenewing(a);
  await server.kubectl(["delete", "lease", name]);
  await sleep(500);
  expect(await renewal.stop()).toBe(false);
  expect(await holder()).toBe("a");
});
