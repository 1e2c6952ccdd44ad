import { afterEach, beforeEach, describe, expect, test } from "@jest/globals";
import { MetaMasterError } from "../../base/errors.ts";
import { codeOf } from "../../base/testing/error-code.ts";
import type { EntryKind } from "../../log/format/entry.ts";
import { defaultMemberConfig } from "../testing/default-config.ts";
import type { MemberDeps, Replication } from "../member-deps.ts";
import { noTail, World, type Machine } from "../testing/member-world.ts";
import { memoryClaim, memoryReader, MemoryWriter } from "../testing/memory-log.ts";

const PRIMARY = { member: "a", nonce: "a#1" };
const tails = { primary: "tail-a", successor: "tail-b", logged: 7, synced: 7 };
const NAMED = { member: "b", connection: "connection", detectionMs: 1500, tails };
const PEER = { address: "a:1", fingerprint: "" };
const LOSS = { connection: "connection", logged: 7 };
const { signal } = new AbortController();

let world: World;
/** What each check of the tail has found for epoch 1. */
let found: unknown[];

beforeEach(() => {
  world = new World();
  found = [];
  writeClaim(PEER);
  writeNamed("successor");
});
afterEach(() => world.close());

function writeClaim(peer: typeof PEER | undefined): void {
  const settings = {
    election: "Log",
    leaseMs: world.leaseMs,
    durability: "OnReply",
    peer,
  } as const;
  const header = { ...world.log.header("claim", PRIMARY, 1, false), settings };
  world.log.put(header.slot, { header, operations: [] });
}

function writeNamed(kind: EntryKind): void {
  const header = { ...world.log.header(kind, PRIMARY, 1, false), successor: NAMED };
  world.log.put(header.slot, { header, operations: [] });
}

function start(
  name: string,
  override: Partial<MemberDeps & Replication> = {},
  waitFor: "Standby" | "Bucket" = "Standby",
): Machine {
  const machine = world.machine(name);
  const { successor } = defaultMemberConfig(PRIMARY, world.leaseMs);
  return machine.start(
    { successor: { ...successor, waitFor } },
    {
      quarantineTail: async (claimAfter) => {
        const claim = await claimAfter(1);
        if (claim !== undefined) found.push([name, claim.acceptedLoss]);
        return undefined;
      },
      ...override,
    },
  );
}

function withDamaged(damaged: number | readonly number[], name: string): Partial<Replication> {
  const reader = memoryReader(world.log, name, world.log.clock);
  const read: typeof reader.read = (slot, inner) =>
    [damaged].flat().includes(slot)
      ? Promise.reject(new MetaMasterError("EntryCorrupt", "damaged"))
      : reader.read(slot, inner);
  return { reader: { ...reader, read } };
}

async function waiting(machine: Machine): Promise<Machine> {
  await world.until(() => machine.member.status.successor?.waitsFor !== undefined);
  return machine;
}

test("the release and the claim record the loss, and each member checks its tail", async () => {
  const c = await waiting(start("c"));
  const d = await waiting(start("d"));
  expect(c.member.planLoss()).toMatchObject({ slot: 1, epoch: 1, waitsFor: ["a", "b"] });
  await world.pass(10_000);
  expect(world.log.entries).toHaveLength(2);
  expect(await world.settle(c.member.acceptLoss(1, signal))).toEqual({ at: 2 });
  await world.until(() => c.role === "Primary" && found.length === 2);
  const headers = world.log.entries.slice(2, 4).map(({ header }) => header);
  expect(headers).toMatchObject([
    { kind: "release", acceptedLoss: LOSS },
    { kind: "claim", acceptedLoss: LOSS },
  ]);
  expect(Object.fromEntries(found as [string, unknown][])).toEqual({ c: LOSS, d: LOSS });
  expect(() => c.member.planLoss()).toThrow("This member is the primary.");
  c.crash();
  await world.until(() => d.role === "Primary");
  expect(world.log.entries.slice(4).filter(({ header }) => header.acceptedLoss)).toEqual([]);
});

test("a loss is refused for a lease, for another slot, and twice at once", async () => {
  const c = start("c");
  expect(() => c.member.planLoss()).toThrow("This member is Syncing");
  await world.pass(1000);
  expect(() => c.member.planLoss()).toThrow("a is alive");
  await waiting(c);
  await expect(c.member.acceptLoss(0, signal)).rejects.toThrow("ends at slot 1, not at slot 0");
  await world.pass(10_000);
  expect(world.log.entries).toHaveLength(2);
  void c.member.acceptLoss(1, signal);
  await expect(c.member.acceptLoss(1, signal)).rejects.toThrow("Another such request");
});

test("a volume with an owner's tail under another name says so", async () => {
  const c = await waiting(start("c", { tail: { ...noTail, id: async () => "tail-b" } }));
  await world.until(() => c.lines.some((line) => line.includes("Start it with `member: b`")));
  expect(c.member.planLoss().tailOf).toBe("b");
});

test("a release that the bucket refuses is in the status", async () => {
  const recoveryWriter: Replication["recoveryWriter"] = async ({ writer, epoch }, position) =>
    Object.assign(
      new MemoryWriter(world.log, writer, world.log.clock, { epoch, position, sentMs: 0 }),
      { lastError: new Error("read-only"), append: () => new Promise(() => undefined) },
    );
  const c = await waiting(start("c", { recoveryWriter }));
  void c.member.acceptLoss(1, signal).catch(() => undefined);
  await world.until(() => c.problems === "Slot 2 is not in the bucket yet: read-only");
});

test("a claim that the bucket refuses is in the status until it succeeds", async () => {
  const claim: Replication["claim"] = async (end, epoch, inner, options) => {
    options?.onError?.(new Error("read-only"));
    await c.clock.sleep(1000, inner);
    return await memoryClaim(world.log, c.self, c.clock)(end, epoch, inner, options);
  };
  const c: Machine = await waiting(start("c", { claim }));
  await world.settle(c.member.acceptLoss(1, signal));
  const error = "The claim of slot 3 is not durable yet: read-only";
  await world.until(() => c.problems === error);
  await world.until(() => c.member.status.primary?.member === "c");
  expect(c.problems).toBeUndefined();
});

test("a standby that can't read the log doesn't call the primary alive", async () => {
  const c = start("c");
  await world.pass(1000);
  c.follower!.poll = () => Promise.reject(new MetaMasterError("DiskFull", "No space is left."));
  await world.pass(10_000);
  expect(() => c.member.planLoss()).toThrow(
    "Can't follow the log at slot 1, retrying: No space is left.",
  );
});

test("a new primary checks its tail for lost writes before it uses it", async () => {
  const calls: string[] = [];
  const c: Machine = await waiting(
    start("c", {
      tail: { ...noTail, prepare: async () => `${calls.push("prepare")}` },
      quarantineTail: async () => {
        if (c.role !== "Promoting") return undefined;
        await c.clock.sleep(100, signal);
        return void calls.push("quarantine");
      },
    }),
  );
  await world.settle(c.member.acceptLoss(1, signal));
  await world.until(() => c.role === "Primary");
  expect(calls).toEqual(["quarantine", "prepare"]);
});

test("a primary that returns first voids the acceptance", async () => {
  const c = await waiting(start("c"));
  const accepted = c.member.acceptLoss(1, signal);
  writeNamed("heartbeat");
  await expect(world.settle(accepted)).rejects.toThrow("a is back");
  await world.pass(10_000);
  expect(world.log.entries).toHaveLength(3);
  expect(c.member.planLoss().slot).toBe(2);
});

test("a caller that gives up withdraws the acceptance", async () => {
  const c = await waiting(start("c"));
  world.log.cutOff.add("c");
  await world.pass(1000);
  const caller = new AbortController();
  const accepted = codeOf(c.member.acceptLoss(1, caller.signal));
  await world.pass(1000);
  caller.abort(new Error("gone"));
  expect(await world.settle(accepted)).toBe("Error: gone");
  world.log.cutOff.clear();
  await world.pass(10_000);
  expect(world.log.entries).toHaveLength(2);
});

test("after a damaged last entry, the claim records a loss of unknown size", async () => {
  await waiting(start("c"));
  const c = world.machine("c");
  c.crash();
  await waiting(start("c", withDamaged(1, "c")));
  expect(c.member.planLoss()).toEqual({ slot: 1, epoch: 1, oldPrimary: "unknown", waitsFor: [] });
  expect(await world.settle(c.member.acceptLoss(1, signal))).toEqual({ at: 2 });
  await world.until(() => c.role === "Primary");
  expect(found).toEqual([["c", {}]]);
});

/** Lets `c` follow a log of three entries, and restarts it when the `damaged` ones can't be read. */
async function restartWithDamage(
  { peer, damaged }: { peer: typeof PEER | undefined; damaged: readonly number[] },
  waitFor: "Standby" | "Bucket",
): Promise<Machine> {
  world.log.entries.length = 0;
  writeClaim(peer);
  world.log.write("heartbeat", PRIMARY, 1);
  if (peer === undefined) world.log.write("heartbeat", PRIMARY, 1);
  else writeNamed("successor");

  const c = start("c");
  await world.until(() => c.role === "Standby");
  c.crash();
  return start("c", withDamaged(damaged, "c"), waitFor);
}

describe.each(["Standby", "Bucket"] as const)("a member with `waitFor: %s`", (waitFor) => {
  test.each([
    { what: "the first entry that lists tails", peer: PEER, damaged: [2] },
    { what: "the last two entries", peer: PEER, damaged: [1, 2] },
    { what: "the last entry and the claim", peer: undefined, damaged: [0, 2] },
  ])("waits for a person if it can't read $what", async (log) => {
    const c = await restartWithDamage(log, waitFor);
    await world.pass(10 * world.leaseMs);
    expect([c.role, world.log.entries.length]).toEqual(["Standby", 3]);

    expect(await world.settle(c.member.acceptLoss(2, signal))).toEqual({ at: 3 });
    await world.until(() => c.role === "Primary");
  });

  test("takes over after a damaged last entry of a primary without a peer address", async () => {
    const c = await restartWithDamage({ peer: undefined, damaged: [2] }, waitFor);
    await world.until(() => c.role === "Primary");
    expect(world.log.entries[3]?.header.acceptedLoss).toBeUndefined();
  });
});

test("a damaged claim counts as a loss of unknown size", async () => {
  const c = await waiting(start("c"));
  await world.settle(c.member.acceptLoss(1, signal));
  await world.until(() => c.role === "Primary");
  start("a", withDamaged(3, "a"));
  await world.until(() => found.length === 2);
  expect(found[1]).toEqual(["a", {}]);
});
