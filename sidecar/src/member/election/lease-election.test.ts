import { afterEach, beforeEach, describe, expect, test } from "@jest/globals";
import { overriding } from "../../../sim/bugs/patching.ts";
import { noFaults, type NetworkFaults } from "../../../sim/environment/network.ts";
import { responseError } from "../../runtime/kube/kube-errors.ts";
import type { LeaseRecord } from "./lease-store.ts";
import { heartbeat } from "./leadership.ts";
import { electionContract } from "./testing/election-contract.ts";
import type { SimulatedContender } from "./testing/contender.ts";
import { LeaseWorld } from "./testing/lease-world.ts";

electionContract("through a lease", () => new LeaseWorld());

const awful: NetworkFaults = {
  delayMsMax: 20,
  listDelayMsMax: 20,
  failedShare: 0.1,
  lostResponseShare: 0.15,
  lateShare: 0.05,
  lateMsMax: 4000,
  swallowedShare: 0,
  duplicatedShare: 0.15,
  flippedShare: 0,
  deadlineMs: 200,
};

electionContract(
  "through a lease, over a network that loses, delays and repeats",
  () => new LeaseWorld(awful),
);

async function led(): Promise<{ world: LeaseWorld; a: SimulatedContender; b: SimulatedContender }> {
  const world = new LeaseWorld();
  const a = world.contender("a");
  const b = world.contender("b");
  a.stand();
  await world.until(() => a.leads);
  b.stand();
  await world.pass(world.leaseMs / 2);
  return { world, a, b };
}

describe("the Lease", () => {
  test("is not taken before the log is read, because only the log names the successor", async () => {
    const won: string[] = [];
    for (let offset = 0; offset < 40; offset++) {
      const world = new LeaseWorld();
      const a = world.contender("a");
      const b = world.contender("b");
      const c = world.contender("c");
      a.stand();
      await world.until(() => a.leads);
      for (const other of [b, c]) other.stand();
      await world.pass(world.leaseMs / 2 + 13 * offset);
      await a.release("c");
      await world.until(() => b.leads || c.leads, world.leaseMs / 2);
      won.push(b.leads ? "b" : "c");
      world.close();
    }
    expect(new Set(won)).toEqual(new Set(["c"]));
  });

  test("keeps the leader while the bucket is away", async () => {
    const { world, a, b } = await led();
    for (const name of ["a", "b"]) world.log.cutOff.add(name);
    await world.pass(10 * world.leaseMs);
    expect([a.leads, b.leads]).toEqual([true, false]);
    expect(a.provenUntilMs).toBeGreaterThan(world.nowMs);
    world.close();
  });

  test("needs no heartbeats, but an idle leader shows that it lives and checks the next slot", async () => {
    const { world, a } = await led();
    await world.pass(10 * world.leaseMs);
    const kinds = world.log.entries.map(({ header }) => header.kind);
    expect(kinds).toEqual(["claim", "heartbeat", "heartbeat"]);
    world.log.write("claim", { member: "x", nonce: "x" }, 2);
    await world.until(() => !a.leads, world.leaseMs / 2);
    expect(a.ended?.reason).toBe("Fenced");
    world.close();
  });

  test("doesn't replace the heartbeats of a leader with tails, unless its master is stuck", async () => {
    const { world, a } = await led();
    a.hasTails = true;
    await world.pass(4 * world.leaseMs);
    expect(world.log.entries.length).toBeGreaterThan(4);

    a.mayRenew = false;
    await world.until(() => !a.leads, world.leaseMs);
    expect(a.ended).toBeUndefined();
    world.close();
  });

  test("is needed for a claim, whatever the log shows", async () => {
    const { world, b } = await led();
    world.cutOffApi("b", true);
    await world.pass(10 * world.leaseMs);
    expect(b.leads).toBe(false);
    world.close();
  });

  test("is renewed from when the request was sent, however late the answer", async () => {
    const { world, a } = await led();
    const route = world.routes.get("a");
    if (route === undefined) throw new Error("no way");
    route.faults = { ...noFaults, delayMsMax: 300, deadlineMs: 1000 };
    for (let renewals = 0; renewals < 20; renewals++) {
      const before = world.server.stored?.resourceVersion;
      const until = a.provenUntilMs;
      await world.until(() => world.server.stored?.resourceVersion !== before);
      const landedMs = world.nowMs;
      await world.until(() => a.provenUntilMs !== until);
      expect(a.provenUntilMs).toBeLessThanOrEqual(landedMs + (world.leaseMs * 2) / 3);
      expect(a.deadMs).toBeLessThanOrEqual(landedMs + (world.leaseMs * 5) / 6);
    }
    world.close();
  });

  test("is reported if another program holds it, and taken once that stops renewing", async () => {
    const world = new LeaseWorld();
    const stranger = {
      holder: "controller-7f_0b1c-uuid",
      durationMs: 5000,
      acquireTime: "",
      transitions: 0,
      heldBy: [],
    };
    const a = world.contender("a");
    a.stand();
    for (let renewals = 0; renewals < 20; renewals++) {
      world.server.overwrite({ ...stranger, renewTime: String(renewals) });
      await world.pass(world.leaseMs / 2);
      expect(world.problems.get("a")?.list()).toMatchObject([
        {
          code: "LeaseForeign",
          message: expect.stringContaining("held by controller-7f_0b1c-uuid"),
        },
      ]);
      expect(a.leads).toBe(false);
    }
    await world.until(() => a.leads);
    expect(world.problems.get("a")?.list()).toEqual([]);
    world.close();
  });

  test("is not checked in Kubernetes while its holder renews it", async () => {
    const { world } = await led();
    await world.pass(20 * world.leaseMs);
    expect(world.asked).toBe(0);
    world.close();
  });

  test("is still renewed after a person has labelled it", async () => {
    const { world, a } = await led();
    for (let labels = 0; labels < 50; labels++) {
      const { stored } = world.server;
      if (stored === undefined) throw new Error("no lease");
      world.server.overwrite(stored.record);
      await world.pass(world.leaseMs / 20);
    }
    expect([a.leads, a.wins]).toEqual([true, 1]);
    expect(a.provenUntilMs).toBeGreaterThan(world.nowMs + world.leaseMs / 3);
    world.close();
  });

  test("is taken early if its holder has ended", async () => {
    const { world, a, b } = await led();
    a.crash();
    world.dead.add("a");
    const startMs = world.nowMs;
    await world.until(() => b.leads, world.leaseMs / 2);
    expect(world.nowMs - startMs).toBeLessThan(world.leaseMs / 2);
    world.close();
  });

  test("is created again by its holder if a person deletes it, and not taken by others", async () => {
    const { world, a, b } = await led();
    world.server.remove();
    await world.pass(3 * world.leaseMs);
    expect([a.leads, b.leads]).toEqual([true, false]);
    expect(world.server.stored?.record.holder).toBe("uid-a_a");
    world.close();
  });

  test("has no holder after a release, but keeps it after a stop without one", async () => {
    const { world, a, b } = await led();
    await a.release("");
    await world.until(() => b.leads, world.leaseMs / 2);
    expect(world.server.stored?.record).toMatchObject({ holder: "uid-b_b", transitions: 1 });
    b.stop();
    await world.until(() => !b.leads);
    expect(world.server.stored?.record.holder).toBe("uid-b_b");
    await world.pass(world.leaseMs);
    world.close();
  });

  test("is given back if the standby does not become primary", async () => {
    const world = new LeaseWorld();
    const a = world.contender("a");
    a.election.startStandby({ slot: -1, last: undefined, ownEpoch: false, atMs: 0 });
    await world.pass(50);
    a.election.recordEmptyPoll(97_000 + world.nowMs);
    for (let asked = 0; asked < 20 && world.server.stored === undefined; asked++) {
      a.election.wantToLead(97_000 + world.nowMs);
      await world.pass(20);
      a.election.recordEmptyPoll(97_000 + world.nowMs);
    }
    expect(world.server.stored?.record.holder).toBe("uid-a_a");
    void a.election.endStandby();
    await world.until(() => world.server.stored?.record.holder === "", 1000);
    world.close();
  });
});

type Fault = (world: LeaseWorld, isOn: boolean) => void;
const cut =
  (...names: readonly string[]): Fault =>
  (world, isOn) => {
    for (const name of names) world.cutOffApi(name, isOn);
  };
const answers =
  (status: number, isReadable = false): Fault =>
  (world, isOn) => {
    const resource = { group: "coordination.k8s.io", version: "v1", resource: "leases" };
    const error = responseError({ verb: "update", resource }, status, {}, "60");
    world.refusal = isOn ? { error, isReadable } : undefined;
  };
const edited =
  (changes: Partial<LeaseRecord>): Fault =>
  ({ server }, isOn) => {
    if (isOn && server.stored) server.overwrite({ ...server.stored.record, ...changes });
  };

describe("a primary without its Lease", () => {
  const outages: readonly [string, Fault][] = [
    ["the API server hangs", cut("a", "b")],
    ["it is cut off from the API server", cut("a")],
    ...[401, 403, 404, 429, 500].map((status): [string, Fault] => [
      `the API server answers ${status}`,
      answers(status),
    ]),
    ["etcd is full, so only reads succeed", answers(500, true)],
  ];
  const edits: readonly [string, Fault][] = [
    ["a person clears the holder", edited({ holder: "" })],
    ["a backup with a released Lease is restored", edited({ holder: "", durationMs: 1000 })],
    ["a backup with the standby's earlier run is restored", edited({ holder: "uid-b_old" })],
    ["a person gives the Lease to the standby", edited({ holder: "uid-b_b" })],
  ];

  test.each([...outages, ...edits])("leads on and gets it back if %s", async (_name, fault) => {
    const { world, a, b } = await led();
    // The log is quiet by now.
    await world.pass(1.5 * world.leaseMs);
    fault(world, true);
    await world.pass(10 * world.leaseMs);
    fault(world, false);
    await world.pass(5 * world.leaseMs);
    expect([a.leads, a.wins, b.wins]).toEqual([true, 1, 0]);
    expect([world.problems.get("a")?.list(), a.election.isWithoutLease]).toEqual([[], false]);
    for (const name of ["a", "b"]) world.log.cutOff.add(name);
    await world.pass(3 * world.leaseMs);
    expect(a.leads).toBe(true);
    world.close();
  });

  test.each(outages)("reports it, and pauses without the bucket if %s", async (_name, fault) => {
    const { world, a } = await led();
    fault(world, true);
    await world.pass(3 * world.leaseMs);
    expect(a.election).toMatchObject({
      isWithoutLease: true,
      isCutOff: true,
    });
    expect(world.problems.get("a")?.list()).toMatchObject([
      {
        source: "Election",
        code: "LeaseNotRenewed",
        message: expect.stringMatching(/keeps this member primary: \w/),
      },
    ]);
    world.log.cutOff.add("a");
    await world.until(() => !a.leads, (world.leaseMs * 2) / 3);
    expect(a.ended).toBeUndefined();
    world.close();
  });

  test.each(edits)("leaves the Lease alone while it is paused if %s", async (_name, edit) => {
    const world = new LeaseWorld();
    const a = world.contender("a");
    a.stand();
    await world.until(() => a.leads);
    a.cutOff(true);
    await world.until(() => !a.leads);
    await world.pass(world.leaseMs);

    edit(world, true);
    const { stored } = world.server;
    world.cutOffApi("a", false);
    await world.pass(3 * world.leaseMs);
    expect([a.leads, world.server.stored]).toEqual([false, stored]);

    a.cutOff(false);
    await world.pass(3 * world.leaseMs);
    expect([a.leads, a.election.isWithoutLease]).toEqual([true, false]);
    world.close();
  });

  test("keeps it after an outage, although the standby is back first", async () => {
    const { world, b } = await led();
    cut("a", "b")(world, true);
    await world.pass(10 * world.leaseMs);
    expect(b.election.ineligibleReason).toMatchObject({ code: "LeaseUnreachable" });
    cut("b")(world, false);
    await world.pass(world.leaseMs / 2);
    expect(b.election.ineligibleReason).toBeUndefined();
    cut("a")(world, false);
    await world.pass(3 * world.leaseMs);
    expect(world.server.transfers).toBe(1);
    world.close();
  });

  test("takes it back only after the other holder has stopped renewing it", async () => {
    const { world, a } = await led();
    for (let renewals = 0; renewals < 10; renewals++) {
      edited({ holder: "another_holder", renewTime: String(renewals) })(world, true);
      await world.pass(0.9 * world.leaseMs);
      expect(world.server.stored?.record.holder).toBe("another_holder");
    }
    expect(a.election).toMatchObject({ isWithoutLease: true, isCutOff: false });
    await world.until(() => !a.election.isWithoutLease, world.leaseMs / 2);
    world.close();
  });

  test("says that it has it back, also after an entry that had to wait", async () => {
    const world = new LeaseWorld();
    const a = world.contender("a");
    const lead = a.election.lead.bind(a.election);
    // As an entry would say it: the writer encodes one before its turn.
    const withoutLease: boolean[] = [];
    let turn = Promise.resolve();
    a.election.lead = (term, signal) => {
      const append: typeof term.writer.append = async (...given) => {
        withoutLease.push(a.election.isWithoutLease);
        await turn;
        return await term.writer.append(...given);
      };
      return lead({ ...term, writer: overriding(term.writer, { append }) }, signal);
    };
    a.stand();
    await world.until(() => a.leads);
    world.cutOffApi("a", true);
    await world.pass(3 * world.leaseMs);
    const { promise, resolve } = Promise.withResolvers<void>();
    turn = promise;
    const { length } = withoutLease;
    await world.until(() => withoutLease.length > length);
    world.cutOffApi("a", false);
    await world.until(() => !a.election.isWithoutLease);
    await world.pass(1);
    resolve();
    await world.pass(world.leaseMs);
    expect([a.leads, ...withoutLease.slice(length)]).toEqual([true, true, false]);
    world.close();
  });

  test("names its last renewal in a claim that comes late", async () => {
    const world = new LeaseWorld();
    const a = world.contender("a");
    a.election.candidacy = () => undefined;
    a.stand();
    await world.until(() => world.server.stored !== undefined);
    await world.pass(world.leaseMs);
    expect(a.election.leaseRenewedWallMs).toBeUndefined();
    world.cutOffApi("a", true);
    await world.pass(world.leaseMs);
    expect(a.election.leaseRenewedWallMs).toBe(world.server.stored?.record.heldBy[0]?.wallMs);
    world.close();
  });

  test("begins by the log if its Lease was taken during a slow claim, and takes it back", async () => {
    const world = new LeaseWorld();
    const a = world.contender("a");
    const lead = a.election.lead.bind(a.election);
    const slowClaim = Promise.withResolvers<void>();
    a.election.lead = async (term, signal) => {
      await slowClaim.promise;
      await term.writer.append(heartbeat, signal);
      return await lead(term, signal);
    };
    a.stand();
    await world.until(() => a.wins === 1);
    edited({ holder: "another_holder" })(world, true);
    await world.pass(world.leaseMs / 2);
    edited({ renewTime: "later" })(world, true);
    await world.pass(world.leaseMs / 2);
    slowClaim.resolve();
    await world.pass(world.leaseMs / 4);
    expect([a.ended, a.election.isWithoutLease]).toEqual([undefined, true]);
    await world.pass(2 * world.leaseMs);
    expect([a.ended, a.election.isWithoutLease]).toEqual([undefined, false]);
    world.close();
  });

  test("does not lead with a claim that was sent before the Lease was won", async () => {
    const world = new LeaseWorld();
    const a = world.contender("a");
    const lead = a.election.lead.bind(a.election);
    a.election.lead = (term, signal) =>
      lead({ ...term, writer: overriding(term.writer, { lastSentMs: 0 }) }, signal);
    a.stand();
    await world.until(() => a.ended !== undefined, world.leaseMs / 2);
    expect([a.ended?.reason, a.provenUntilMs]).toEqual(["NoLease", undefined]);
    world.close();
  });
});

describe("a primary that another Kubernetes cluster has elected", () => {
  const foreign = { member: "a", nonce: "elsewhere" };
  let world: LeaseWorld;
  let a: SimulatedContender;

  beforeEach(() => {
    world = new LeaseWorld();
    world.log.write("claim", foreign, 1);
    a = world.contender("a");
  });

  afterEach(() => world.close());

  /** Without an event the world's time stands still. */
  async function becomeOld(): Promise<void> {
    world.scheduler.after(10 * world.leaseMs, () => {});
    await world.pass(10 * world.leaseMs);
  }

  async function takeoverLeases(): Promise<number> {
    const startMs = world.nowMs;
    await world.until(() => a.leads);
    return (world.nowMs - startMs) / world.leaseMs;
  }

  test("is not replaced while it writes heartbeats, and the status names it", async () => {
    a.stand();
    for (let heartbeats = 0; heartbeats < 10; heartbeats++) {
      await world.pass(4.4 * world.leaseMs);
      expect(a.leads).toBe(false);
      expect(a.election.ineligibleReason).toMatchObject({
        code: "LedElsewhere",
        message: expect.stringContaining("by a in epoch 1"),
      });
      world.log.write("heartbeat", foreign, 1);
    }
    expect(world.server.stored).toBeUndefined();
    const leases = await takeoverLeases();
    expect(leases).toBeGreaterThan(9.5);
    expect(leases).toBeLessThan(11);
    expect(a.election.ineligibleReason).toBeUndefined();
  });

  test("leaves two leases to the members of its own cluster when it stops", async () => {
    a.stand();
    await world.pass(world.leaseMs);
    world.log.write("release", foreign, 1, [{ type: "handover", to: "", untilMs: 1000 }]);
    const leases = await takeoverLeases();
    expect(leases).toBeGreaterThan(1.9);
    expect(leases).toBeLessThan(3);
  });

  test("is not waited for if its last entry is old", async () => {
    await becomeOld();
    a.stand();
    expect(await takeoverLeases()).toBeLessThan(2);
  });

  test("gets the cluster back if it claims while a member here holds the Lease", async () => {
    await becomeOld();
    a.stand();
    await world.until(() => world.server.stored !== undefined);
    world.log.write("claim", { member: "b", nonce: "elsewhere-too" }, 2);
    await world.pass(5 * world.leaseMs);
    expect(a.leads).toBe(false);
    expect(a.election.ineligibleReason).toMatchObject({ code: "LedElsewhere" });
  });
});

test("a standby that joins the election again still knows that it can't reach the Lease", async () => {
  const { world, b } = await led();
  world.cutOffApi("b", true);
  await world.until(() => b.election.ineligibleReason !== undefined);

  void b.election.endStandby();
  const last = world.log.last;
  b.election.startStandby({ slot: last?.position.slot ?? -1, last, ownEpoch: false, atMs: 0 });
  expect(b.election.ineligibleReason).toMatchObject({ code: "LeaseUnreachable" });

  world.cutOffApi("b", false);
  await world.until(() => b.election.ineligibleReason === undefined);
});
