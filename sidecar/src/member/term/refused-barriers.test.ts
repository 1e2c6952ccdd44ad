import { afterEach, beforeEach, expect, test } from "@jest/globals";
import { MetaMasterError } from "../../base/errors.ts";
import { codeOf } from "../../base/testing/error-code.ts";
import type { BarrierCaller } from "../rules/acknowledgement.ts";
import { World, type Machine } from "../testing/member-world.ts";

const { signal } = new AbortController();
const CALLERS = [
  { durability: "OnReply", caller: "Reply" },
  { durability: "OnSync", caller: "Sync" },
  { durability: "Async", caller: "Call" },
] as const;

let world: World;
let a: Machine;
let isUnprotected: boolean;
let announcedStarts: number;

beforeEach(() => {
  world = new World(15_000);
  a = world.machine("a");
  isUnprotected = true;
  announcedStarts = 0;
});
afterEach(() => world.close());

/** Starts `a` as primary, and a standby that could take over. */
async function start(durability: (typeof CALLERS)[number]["durability"]): Promise<void> {
  const hooks = {
    findUnprotected: () =>
      isUnprotected ? new MetaMasterError("WritesUnprotected", "A file is mapped.") : undefined,
    masterStarting: () => void announcedStarts++,
  };
  a.start({ settings: { election: "Log", leaseMs: world.leaseMs, durability } }, { hooks });
  await world.until(() => a.role === "Primary");
  const b = world.machine("b").start();
  await world.until(() => b.member.status.canTakeOver);
}

function barrier(caller: BarrierCaller): Promise<unknown> {
  return world.settle(codeOf(a.member.barrier(signal, caller)));
}

test.each(CALLERS)(
  "with $durability, a master that is silent for 15 minutes of refused barriers is left alone",
  async ({ durability, caller }) => {
    await start(durability);
    a.master.isFrozen = true;
    for (let ms = 0; ms < 900_000; ms += 5000) {
      expect(await barrier(caller)).toBe("WritesUnprotected");
      await world.pass(5000);
    }

    isUnprotected = false;
    await world.settle(a.member.barrier(signal, caller));
    a.master.isFrozen = false;
    await world.pass(60_000);
    expect([world.primaries, a.master.starts]).toEqual([[a], 1]);
  },
);

test("one refused call doesn't hide a master that hangs", async () => {
  await start("Async");
  expect(await barrier("Call")).toBe("WritesUnprotected");
  a.master.isFrozen = true;
  await world.pass(60_000);
  expect(a.master.ends).not.toEqual([]);
});

test("refused replies stay refused when the master dies, until its restart is announced", async () => {
  await start("OnReply");
  expect(await barrier("Reply")).toBe("WritesUnprotected");
  a.master.crash({ code: 1, signal: undefined });
  isUnprotected = false;
  expect([await barrier("Reply"), announcedStarts]).toEqual(["WritesUnprotected", 1]);

  await world.until(() => a.master.starts === 2);
  expect(announcedStarts).toBe(2);
  await world.settle(a.member.barrier(signal, "Reply"));
});
