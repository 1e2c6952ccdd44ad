import { afterEach, beforeEach, describe, expect, test } from "@jest/globals";
import { MetaMasterError } from "../base/errors.ts";
import type { LogReader } from "../log/log-types.ts";
import type { BucketConformance } from "./conformance.ts";
import { memoryReader } from "./testing/memory-log.ts";
import { ModelFollower } from "./testing/model-replica.ts";
import { World, type Machine } from "./testing/member-world.ts";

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
  expect(a.failure).toBeUndefined();
  expect(b.failure).toBeUndefined();
});

async function twoMembers(): Promise<void> {
  a.start();
  await world.until(() => a.role === "Primary");
  b.start();
  await world.until(() => b.member.status.canTakeOver);
}

const never = new AbortController().signal;

describe("before the bucket conformance check has passed", () => {
  let passed: boolean;
  let isAway: boolean;
  const conformance: BucketConformance = {
    within: async (ms, signal) => {
      if (!passed) await b.clock.sleep(ms, signal);
      return passed;
    },
  };
  beforeEach(async () => {
    passed = false;
    a.start();
    await world.until(() => a.role === "Primary");
    isAway = false;
    const reader = (): LogReader => memoryReader(world.log, "b", b.clock);
    b.start(
      {},
      {
        conformance,
        makeFollower: () =>
          new ModelFollower(b.disk, {
            cluster: reader().cluster,
            read: (slot, signal) => reader().read(slot, signal),
            findGap: (slot, signal) => reader().findGap(slot, signal),
            next: (position, signal) =>
              isAway
                ? Promise.reject(new MetaMasterError("BucketUnavailable", "away"))
                : reader().next(position, signal),
          }),
      },
    );
    await world.until(() => b.role === "Standby");
  });

  test("a member follows the log and claims nothing", async () => {
    a.write("row");
    await world.settle(a.member.barrier(never));
    await world.until(() => b.disk.rows.includes("row"));
    a.crash();
    await world.pass(10 * world.leaseMs);
    expect(b.role).toBe("Standby");
    expect(b.member.status.canTakeOver).toBe(false);
    expect(world.log.entries.filter(({ header }) => header.kind === "claim")).toHaveLength(1);
    passed = true;
    await world.until(() => b.role === "Primary");
    expect(b.disk.rows).toEqual(["row"]);
  });

  test("a handover is answered only afterwards", async () => {
    const switched = a.member.switchover({ to: "b" }, never);
    await world.pass(1000);
    expect(world.log.answers).toEqual([]);
    passed = true;
    expect(await world.settle(switched)).toMatchObject({ primary: "b" });
  });

  test("a handover is not forgotten when a poll fails", async () => {
    const switched = a.member.switchover({ to: "b" }, never);
    await world.pass(1000);
    isAway = true;
    await world.until(() => b.problems?.includes("retrying: away.") === true);
    isAway = false;
    await world.pass(500);
    passed = true;
    expect(await world.settle(switched)).toMatchObject({ primary: "b" });
  });

  test("a member can stop", async () => {
    b.stop.abort(new Error("stop"));
    await world.until(() => b.end !== undefined);
    expect(b.end).toMatchObject({ reason: "Stopped" });
  });
});

describe("becoming primary", () => {
  test("the first claim starts an empty history, and the member passes through all roles", async () => {
    a.start();
    await world.until(() => a.role === "Primary");
    expect(a.roles).toEqual([
      "Syncing",
      "Syncing",
      "Standby",
      "Promoting",
      "Promoting",
      "Promoting",
      "Primary",
    ]);
    expect(world.log.entries[0]?.header).toMatchObject({
      kind: "claim",
      epoch: 1,
      writer: { member: "a" },
    });
    expect(a.member.status.failovers.at(-1)).toMatchObject({
      kind: "Start",
      to: "a",
      epoch: 1,
      slot: 0,
      from: undefined,
    });
  });

  test("of two members that start together one wins, and the other follows it", async () => {
    a.start();
    b.start();
    await world.until(() => world.primaries.length === 1);
    await world.pass(10_000);
    expect(world.primaries).toHaveLength(1);
    expect([a.role, b.role].toSorted()).toEqual(["Primary", "Standby"]);
    expect(world.log.entries.filter(({ header }) => header.kind === "claim")).toHaveLength(1);
  });

  test("a standby takes over within a lease and its jitter, with every acknowledged write", async () => {
    await twoMembers();
    a.write("row1");
    await world.settle(a.member.barrier(never));
    const crashedMs = world.scheduler.nowMs;
    a.crash();
    await world.until(() => b.role === "Primary");
    expect(world.scheduler.nowMs - crashedMs).toBeLessThan(world.leaseMs * 1.1 + 500);
    expect(b.disk.rows).toEqual(["row1"]);
    b.write("row2");
    await world.settle(b.member.barrier(never));
    const record = b.member.status.failovers.at(-1);
    expect(record).toMatchObject({
      kind: "Failover",
      cause: "LeaseExpired",
      from: "a",
      to: "b",
      epoch: 2,
    });
    expect(record?.firstReplyMs).toBeGreaterThan(0);
    const parts = [
      record?.detectMs,
      record?.leaseMs,
      record?.drainMs,
      record?.claimMs,
      record?.openMs,
    ];
    const sum = parts.reduce<number>((total, part) => total + (part ?? NaN), 0);
    expect(sum).toBeLessThanOrEqual(world.scheduler.nowMs - crashedMs + world.leaseMs / 3 + 10);
    expect(sum).toBeGreaterThan(world.leaseMs);
    expect(b.records.failovers).toEqual(b.member.status.failovers);
  });

  test("a standby whose newest entries vanished from the bucket compares its disk before it claims", async () => {
    await twoMembers();
    a.write("row1");
    await world.settle(a.member.barrier(never));
    a.crash();
    const { entries } = world.log;
    await world.until(() => b.member.status.position?.slot === entries.length - 1);
    entries.length -= 1;
    const roles = b.roles.length;
    await world.until(() => b.role === "Primary");
    expect(b.roles.slice(roles, roles + 4)).toEqual([
      "Promoting",
      "Syncing",
      "Standby",
      "Promoting",
    ]);
  });

  test("a restarted primary claims at once if no other member has, and ships its last writes first", async () => {
    await twoMembers();
    world.log.cutOff.add("a");
    a.write("tail");
    a.crash();
    world.log.cutOff.delete("a");
    const startedMs = world.scheduler.nowMs;
    a.start();
    let durable: string[] = [];
    a.master.onStart = () => {
      durable = world.rows;
    };
    await world.until(() => a.role === "Primary");
    expect(world.scheduler.nowMs - startedMs).toBeLessThan(500);
    expect(world.log.last?.header.epoch).toBe(2);
    expect(durable).toEqual(["tail"]);
    expect(a.shipper?.checkpoints).toEqual(["Start"]);
    expect(a.member.status.failovers.at(-1)).toMatchObject({ kind: "Resumed", cause: "OwnEpoch" });
  });
});

describe("losing leadership", () => {
  test("a primary without a bucket pauses its master before another one starts, and returns as a standby", async () => {
    await twoMembers();
    world.log.cutOff.add("a");
    await world.until(() => b.master.running);
    expect(a.master.isPaused).toBe(true);
    await world.until(() => b.role === "Primary");
    world.log.cutOff.delete("a");
    await world.until(() => a.role === "Standby");
    expect(a.master.running).toBe(false);
    expect(a.member.status.fencedTotal).toBe(1);
  });

  test("a primary that slept past its lease is fenced, acknowledges nothing and stops its master", async () => {
    await twoMembers();
    a.process.freeze();
    await world.until(() => b.role === "Primary");
    a.master.crash({ code: undefined, signal: "SIGKILL" });
    const barrier = a.member.barrier(never);
    barrier.catch(() => undefined);
    a.process.thaw();
    await expect(world.settle(barrier)).rejects.toThrow();
    await world.until(() => a.role === "Standby");
    expect(world.primaries).toEqual([b]);
  });

  test("the next heartbeat finds the claim of another member", async () => {
    await twoMembers();
    world.log.write("claim", { member: "x", nonce: "x" }, 2);
    await world.until(() => a.role === "Fencing", world.leaseMs / 2);
    await world.until(() => a.role === "Standby");
    expect(a.master.running).toBe(false);
  });
});
