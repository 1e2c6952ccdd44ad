import { afterEach, beforeEach, expect, test } from "@jest/globals";
import { MetaMasterError } from "../../base/errors.ts";
import type { Replication } from "../member-deps.ts";
import { World, type Machine } from "../testing/member-world.ts";
import { memoryReader } from "../testing/memory-log.ts";
import { ModelFollower, ModelShipper } from "../testing/model-replica.ts";

let world: World;
let a: Machine;

beforeEach(() => {
  world = new World();
  a = world.machine("a");
});

afterEach(() => {
  world.close();
  expect(a.failure).toBeUndefined();
});

/** Throws while the failure lasts. */
type Fail = () => void;

function followerWith(change: (follower: ModelFollower) => object): Partial<Replication> {
  return {
    makeFollower: () => {
      const follower = new ModelFollower(a.disk, memoryReader(world.log, "a", a.clock));
      return Object.assign(follower, change(follower));
    },
  };
}

function shipperOf(input: Parameters<Replication["makeShipper"]>[0]): ModelShipper {
  return new ModelShipper(a.disk, input.fileSet.files.size, input, a.clock);
}

/** The steps of a member's way from Syncing to Primary. */
const steps: Readonly<Record<string, (fail: Fail) => Partial<Replication>>> = {
  "comparing the disk": (fail) => ({
    reconcile: async () => {
      fail();
      return { state: "Following", fileSet: a.disk.fileSet, how: "Followed" };
    },
  }),
  following: (fail) =>
    followerWith((follower) => {
      const poll = follower.poll.bind(follower);
      return { poll: async (signal: AbortSignal) => (fail(), await poll(signal)) };
    }),
  "checking the end of the log": (fail) => ({ findEnd: async () => (fail(), "in") }),
  "confirming the claim": (fail) => ({
    findEnd: async ({ slot }) => {
      if (world.log.entries.length > slot + 1) fail();
      return "in";
    },
  }),
  "opening the epoch": (fail) => ({
    makeShipper: (input) => (fail(), { shipper: shipperOf(input), tasks: [] }),
  }),
  serving: (fail) => ({
    makeShipper: (input) => {
      const shipper = shipperOf(input);
      const run = shipper.run.bind(shipper);
      shipper.run = async (signal) => {
        await a.clock.sleep(500, signal);
        fail();
        await run(signal);
      };
      return { shipper, tasks: [] };
    },
  }),
};

/** One of each kind, and none that a member treats in a way of its own. */
const codes = [
  "ApplyPending",
  "TrimRefused",
  "GroupUnfinished",
  "WalCorrupt",
  "EntryInvalid",
] as const;

/** Each gives the error for the n-th attempt. */
const failures: Readonly<Record<string, (attempt: number) => Error>> = {
  ...Object.fromEntries(
    codes.map((code) => {
      const error = new MetaMasterError(code, "it is broken");
      return [`an error of the kind ${error.kind}`, () => error];
    }),
  ),
  "a defect": (() => {
    const error = new TypeError("it is broken");
    return () => error;
  })(),
  "an error whose message changes": (attempt) =>
    new MetaMasterError("GroupUnfinished", `it is broken in attempt ${attempt}`),
  "two errors that take turns": (attempt) =>
    new MetaMasterError(attempt % 2 === 0 ? "GroupUnfinished" : "TermEnded", "it is broken"),
};

const cells = Object.keys(steps).flatMap((step) =>
  Object.keys(failures).map((failure) => [failure, step] as const),
);

test.each(cells)("%s while %s leads to a halt or to growing pauses", async (failure, step) => {
  let attempts = 0;
  let isBroken = true;
  const fail = (): void => {
    if (isBroken) throw failures[failure]!(++attempts);
  };
  a.start({}, steps[step]!(fail));
  await world.pass(240_000);
  const before = a.member.roles.state.version;
  await world.pass(240_000);
  // At most one attempt a minute, with seven changes of the role.
  expect(a.member.roles.state.version - before).toBeLessThanOrEqual(5 * 7);
  const shown = (): string => a.member.status.halt?.message ?? a.problems ?? "";
  await world.until(() => shown().includes("it is broken"), 2000);

  isBroken = false;
  const { halt } = a.member.status;
  if (halt !== undefined) a.member.resume(halt.reason);
  await world.until(() => a.role === "Primary", 120_000);
  await world.pass(1000);
  expect(a.problems).toBeUndefined();
});

test("a member that fails twice to open its epoch releases it, and a standby takes over", async () => {
  const b = world.machine("b");
  const broken = new MetaMasterError("TrimRefused", "it is broken");
  a.start({}, { makeShipper: () => Promise.reject(broken) });
  await world.until(() => world.log.entries.length > 0);
  b.start();
  await world.until(() => b.role === "Primary", world.leaseMs);
  expect(b.member.status.primary?.epoch).toBe(3);
  expect(a.problems).toContain("it is broken");
  await world.pass(6 * world.leaseMs);
  expect(a.member.status).toMatchObject({ role: { role: "Standby" } });
  expect(a.problems).toBeUndefined();
});

test("a member whose log ends before a snapshot halts at the second attempt to claim", async () => {
  a.start({}, { findEnd: async () => "trimmed" });
  await world.until(() => a.role === "Halted", 1000);
  expect(a.member.status.halt).toMatchObject({ reason: "LogGap" });
  expect(a.roles.filter((role) => role === "Promoting")).toHaveLength(2);
});

test("switchovers back and forth are no failures", async () => {
  const b = world.machine("b");
  await world.startPair(a, b);
  for (const [from, to] of [
    [a, b],
    [b, a],
    [a, b],
    [b, a],
    [a, b],
  ] as const) {
    await world.settle(from.member.switchover({ to: to.name }, new AbortController().signal));
    await world.until(() => from.role === "Standby" && to.role === "Primary", 900);
    expect(from.problems).toBeUndefined();
  }
});
