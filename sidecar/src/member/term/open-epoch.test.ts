import { afterEach, beforeEach, expect, test } from "@jest/globals";
import { BEGINNINGS } from "../../replica/testing/beginnings.ts";
import { MetaMasterError } from "../../base/errors.ts";
import { EMPTY_FILE_SET } from "../../log/format/file-set.ts";
import type { Replication } from "../member-deps.ts";
import { World, type Machine } from "../testing/member-world.ts";
import { ModelShipper } from "../testing/model-replica.ts";

let world: World;
let a: Machine;
let b: Machine;

beforeEach(() => {
  world = new World();
  a = world.machine("a");
  b = world.machine("b");
});

afterEach(() => {
  world.close();
  for (const { failure } of [a, b]) expect(failure).toBeUndefined();
});

/** The primary `a` starts again with a row that the log lacks, and ships it with this checkpoint. */
async function restartAhead(
  checkpointOf: (shipper: ModelShipper) => ModelShipper["checkpoint"],
): Promise<void> {
  await world.startPair(a, b);
  world.log.cutOff.add("a");
  a.write("tail");
  a.crash();
  world.log.cutOff.delete("a");
  const makeShipper: Replication["makeShipper"] = async (input) => {
    const shipper = new ModelShipper(a.disk, input.fileSet.files.size, input, a.clock);
    return { shipper: Object.assign(shipper, { checkpoint: checkpointOf(shipper) }), tasks: [] };
  };
  a.start({ failover: { restartGraceMs: 4000, openTimeoutMs: 6000 } }, { makeShipper });
}

test.each([
  { durability: "OnSync", master: "doesn't finish its start", openMs: Infinity, isFrozen: false },
  { durability: "OnSync", master: "answers no health check", openMs: 100, isFrozen: true },
  { durability: "OnReply", master: "is healthy", openMs: 100, isFrozen: false },
] as const)(
  "with $durability, a master that $master is left alone during a first upload of three hours",
  async ({ durability, openMs, isFrozen }) => {
    const uploadMs = 3 * 3_600_000;
    world.close();
    world = new World(60_000);
    a = world.machine("a");
    a.disk.rows.push("from before the cluster");
    const makeShipper: Replication["makeShipper"] = async (input) => {
      const shipper = new ModelShipper(a.disk, 0, input, a.clock);
      const uploaded = a.clock.sleep(uploadMs);
      const run = shipper.run.bind(shipper);
      const barrier = shipper.barrier.bind(shipper);
      shipper.run = (signal) => uploaded.then(() => run(signal));
      shipper.barrier = (signal) => uploaded.then(() => barrier(signal));
      return { shipper, tasks: [] };
    };
    a.start(
      { settings: { election: "Log", leaseMs: world.leaseMs, durability } },
      {
        beginning: BEGINNINGS.Adopt,
        makeShipper,
        reconcile: async () => ({ state: "Adoptable", fileSet: EMPTY_FILE_SET }),
      },
    );
    a.master.openMs = openMs;
    await world.until(() => (openMs === Infinity ? a.master.running : a.role === "Primary"));

    let isAcknowledged = false;
    a.master.isFrozen = isFrozen;
    const write = async (): Promise<void> => {
      await a.member.barrier(new AbortController().signal);
      Object.assign(a.master, { openMs: 0, isFrozen: false });
      isAcknowledged = true;
    };
    void write();
    await world.pass(uploadMs - 10_000);
    expect(isAcknowledged).toBe(false);

    await world.pass(60_000);
    expect([isAcknowledged, a.role, a.master.starts]).toEqual([true, "Primary", 1]);
  },
);

test("after a restart the master doesn't wait for the first upload of an adoption", async () => {
  a.disk.rows.push("from before the cluster");
  const makeShipper: Replication["makeShipper"] = async (input) => {
    const shipper = new ModelShipper(a.disk, 0, input, a.clock);
    shipper.catchUp = () => new Promise<never>(() => {});
    return { shipper, tasks: [] };
  };
  a.start(
    {},
    {
      beginning: BEGINNINGS.Adopt,
      makeShipper,
      reconcile: async () => ({ state: "Ahead", fileSet: EMPTY_FILE_SET }),
    },
  );
  await world.until(() => a.role === "Primary", 10_000);
  expect(a.master.running).toBe(true);
});

test("an epoch that can't be opened is released after the time limit, and a healthy standby takes over at once", async () => {
  await restartAhead((shipper) => {
    shipper.problems.set("Shipping", new Error("the two paths are on different file systems."));
    shipper.run = () => new Promise<never>(() => {});
    return () => new Promise<never>(() => {});
  });
  await world.until(() => a.roles.includes("Promoting"));
  const sinceMs = world.scheduler.nowMs;
  await world.until(() => b.role === "Primary");
  expect(world.scheduler.nowMs - sinceMs).toBeLessThan(6000 + 500);
  expect(a.lines.join("\n")).toContain(
    "could not be opened within 6 s: the two paths are on different",
  );
  await world.pass(20_000);
  expect(world.primaries).toEqual([b]);
});

test("an epoch is not released while files are uploaded, however long that takes", async () => {
  await restartAhead((shipper) => {
    const checkpoint = shipper.checkpoint.bind(shipper);
    return async (reason, signal) => {
      for (; shipper.uploadedBytes < 4; shipper.uploadedBytes++) {
        await a.clock.sleep(40_000, signal);
      }
      return await checkpoint(reason, signal);
    };
  });
  await world.until(() => world.primaries.length > 0, 200_000);
  expect(world.primaries).toEqual([a]);
});

test("an epoch that can't be opened because this disk can't be replicated is released before the member halts", async () => {
  const refused = new MetaMasterError("CrossDevice", "on another file system");
  b.start({}, { makeShipper: () => Promise.reject(refused) });
  await world.until(() => b.role === "Halted");
  const sinceMs = world.scheduler.nowMs;
  a.start();
  await world.until(() => a.role === "Primary");
  expect(world.scheduler.nowMs - sinceMs).toBeLessThan(world.leaseMs / 2);
});

test("a switchover goes back if the target's disk hangs after its claim", async () => {
  a.start();
  await world.until(() => a.role === "Primary");
  const makeShipper = (): Promise<never> => {
    b.probeDisk = () => Promise.withResolvers<never>().promise;
    return Promise.withResolvers<never>().promise;
  };
  b.start({ failover: { restartGraceMs: 4000, openTimeoutMs: 120_000 } }, { makeShipper });
  await world.until(() => b.member.status.canTakeOver);
  void a.member.switchover({ to: "b" }, new AbortController().signal).catch(() => undefined);
  await world.until(() => b.roles.includes("Promoting"));
  await world.until(() => a.role === "Primary", 15_000);
  expect(a.master.starts).toBe(2);
});
