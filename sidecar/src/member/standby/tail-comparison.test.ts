import { expect, test } from "@jest/globals";
import { silent } from "../../base/testing/silent-logger.ts";
import { ManualClock } from "../../base/testing/test-clock.ts";
import type { EntryHeader } from "../../log/format/entry.ts";
import { TailComparison } from "./tail-comparison.ts";

const { signal } = new AbortController();
const successor = { connection: "c", detectionMs: 5000, tails: { logged: 1 } };
const last = { slot: 7, successor } as EntryHeader;
const own = { last, readLastPiece: async () => ({ number: 90, aheadMs: 60_000 }) };

async function put(works: boolean): Promise<void> {
  if (!works) throw new Error("refused");
}

/** A rebooted owner with a backlog of a minute. */
function owner() {
  const clock = new ManualClock();
  const state = { takes: "All" as "All" | "OnlyEmpty" | "Nothing", hasGranted: false };
  const answers = {
    reportTail: () => put(state.takes !== "Nothing"),
    tryPut: () => put(state.takes === "All"),
    longestTail: async () => 0,
  };
  const deps = { clock, logger: silent, leaseMs: 15_000, nonce: "n", answers };
  const comparison = new TailComparison({ ...deps, hasGranted: () => state.hasGranted });

  /** Polls once per second, and returns whether the owner still yields. */
  const yieldsAfter = async (seconds: number): Promise<boolean> => {
    for (let second = 0; second < seconds; second++) {
      await comparison.update(own, signal).catch(() => undefined);
      clock.advance(1000);
    }
    return comparison.yields(last);
  };
  return { clock, state, comparison, yieldsAfter };
}

test.each(["Nothing", "OnlyEmpty"] as const)(
  "the other owner gets three leases after a time in which the bucket takes %s",
  async (takes) => {
    const { state, yieldsAfter } = owner();
    state.takes = takes;
    expect(await yieldsAfter(600)).toBe(true);
    state.takes = "All";
    expect([await yieldsAfter(44), await yieldsAfter(2)]).toEqual([true, false]);
  },
);

test("a request that hangs through an outage doesn't use up the wait", async () => {
  const { clock, comparison, yieldsAfter } = owner();
  await yieldsAfter(10);
  clock.advance(600_000);
  expect(comparison.yields(last)).toBe(true);
});

test("a successor that has resumed is no copy, and yields to nobody", async () => {
  const { state, comparison, yieldsAfter } = owner();
  state.takes = "Nothing";
  await yieldsAfter(1);
  state.hasGranted = true;
  expect(comparison.yields(last)).toBe(false);
});
