import { afterAll, beforeAll, describe, expect, test } from "@jest/globals";
import { startApiServer, type ApiServer } from "../../../../e2e/cluster/api-server.ts";
import { SystemClock } from "../../base/system/system-clock.ts";
import { SystemRandom } from "../../base/system/system-random.ts";
import { KubeClient } from "../../runtime/kube/kube-client.ts";
import { KubeLeaseStore } from "../../runtime/kube/kube-lease-store.ts";
import { LeaseElection } from "./lease-election.ts";
import { silent } from "../../base/testing/silent-logger.ts";
import { testProblems } from "../../base/testing/test-problems.ts";
import { electionContract } from "./testing/election-contract.ts";
import { RealTimeElections } from "./testing/real-time-contender.ts";

let server: ApiServer;
let client: KubeClient;
let worlds = 0;

// Long enough for an API server on a machine that is busy with other tests.
const leaseMs = 6000;

beforeAll(async () => {
  server = await startApiServer();
  const access = {
    url: server.url,
    namespace: "default",
    ca: async () => server.ca,
    token: async () => server.token,
  };
  client = new KubeClient(
    access,
    { userAgent: "metamaster-test", callMs: 5000 },
    new SystemClock(),
  );
}, 30 * 60_000);

afterAll(async () => {
  client?.close();
  await server?.stop();
});

function world(): RealTimeElections {
  const store = new KubeLeaseStore(client, `contract-${++worlds}`, {
    "metamaster.io/cluster": "contract",
  });
  return new RealTimeElections(leaseMs, store, (member, leases, clock) => {
    const random = new SystemRandom();
    const holderCheck = { ownMasterEnded: async () => true, hasEnded: async () => false };
    const settings = { member, self: { uid: `uid-${member}`, nonce: member }, leaseMs };
    return new LeaseElection(settings, {
      clock,
      random,
      logger: silent,
      problems: testProblems(),
      store: leases,
      holderCheck,
    });
  });
}

electionContract("through a lease of a real API server", world);

describe("a real API server", () => {
  test("an outage changes nothing, and a takeover waits for its end", async () => {
    const elections = world();
    const a = elections.contender("a");
    const b = elections.contender("b");
    a.stand();
    await elections.until(() => a.leads);
    b.stand();
    await elections.pass(leaseMs / 3);
    server.freeze();
    await elections.pass(leaseMs / 5);
    server.thaw();
    await elections.pass(leaseMs);
    expect([a.leads, b.leads, a.wins]).toEqual([true, false, 1]);
    await server.crash();
    await elections.until(() => a.election.isCutOff);
    expect([a.leads, a.ended]).toEqual([true, undefined]);
    a.stop();
    await elections.until(() => !a.leads);
    expect(b.leads).toBe(false);
    await server.boot();
    await elections.until(() => b.leads);
    expect(
      JSON.parse(await server.kubectl(["get", "lease", `contract-${worlds}`, "-o", "json"])).spec,
    ).toMatchObject({
      holderIdentity: "uid-b_b",
      leaseDurationSeconds: 6,
      leaseTransitions: 1,
    });
    await b.release("");
    await elections.until(() => !b.leads);
    const { spec } = JSON.parse(
      await server.kubectl(["get", "lease", `contract-${worlds}`, "-o", "json"]),
    );
    expect(spec.holderIdentity ?? "").toBe("");
    elections.close();
  });
});
