import { expect, test } from "@jest/globals";
import { noFaults } from "../environment/network.ts";
import type { Profile } from "../profile.ts";
import { simulate } from "../simulation.ts";
import { Stage } from "./stage.ts";

/** Each request takes this long, and everything else next to nothing. So time counts requests. */
const REQUEST_MS = 400;
const DETECTION_MS = 5000;

const instant = (profile: Profile): Profile => ({
  ...profile,
  network: { ...noFaults, delayMsMax: 0, listDelayMsMax: 0, deadlineMs: 30_000 },
  files: { ...profile.files, slowShare: 0 },
  ship: { ...profile.ship, checkpointIntervalMs: 1e9 },
  master: {
    ...profile.master,
    process: { ...profile.master.process, jobEveryMs: 1e9, stopMsMax: 1, flushesOnStop: false },
  },
});

type Event = "Takeover" | "Switchover" | "Restart";

/** Returns how many requests were made in a row, from the event until the next master started. */
async function requestsInARow(
  event: Event,
  election: Profile["election"],
  seed = 1,
): Promise<number> {
  let count = NaN;
  const cell = ["Protected", "Standby", election];
  const options = { seed, scenario: "StalledStore", cell, bug: { adjust: instant } } as const;
  const { violation, recent } = await simulate(options, async (context) => {
    const { scheduler } = context.environment;
    const stage = await Stage.set(context);
    const { primary, cluster } = stage;
    const { master } = primary;
    // A switchover is prepared while the master serves, so those requests don't count.
    const delayMs = (): number =>
      event === "Switchover" && primary.master === master ? 0 : REQUEST_MS;
    for (const { route } of cluster.machines) route.slowStore = delayMs;
    await stage.pass(10_000);

    if (event === "Takeover") stage.lose(primary);
    if (event === "Switchover") {
      primary.member?.switchover({}, new AbortController().signal).catch(() => {});
    }
    if (event === "Restart") {
      for (const standby of stage.standbys) stage.lose(standby);
      primary.crash();
      primary.start();
    }
    await context.until("the master has exited", 60_000, () => primary.master !== master);
    const sinceMs = scheduler.nowMs + (event === "Takeover" ? DETECTION_MS : 0);
    const hasStarted = (): boolean => cluster.machines.some((each) => each.master !== undefined);
    await context.until("a master starts", 60_000, hasStarted);
    count = Math.round((scheduler.nowMs - sinceMs) / REQUEST_MS);
    await stage.finish();
  });
  if (violation !== undefined) throw new Error(recent.join("\n"), { cause: violation });
  return count;
}

test.each([
  ["Takeover", "Log", 7],
  ["Takeover", "Lease", 7],
  ["Switchover", "Log", 7],
  ["Switchover", "Lease", 7],
] as const)("a %s (%s) makes at most %i requests in a row", async (event, election, most) => {
  const count = await requestsInARow(event, election);
  expect(count).toBeGreaterThan(1);
  expect(count).toBeLessThanOrEqual(most);
});

// A new process knows nothing of the bucket. It compares its disk with the log, and does so again
// after it has uploaded its tail, because the tail may have writes that its WAL has lost. A single
// restart takes 16 to 42 requests, depending on the moment of the crash and on the master's files.
test.each(["Log", "Lease"] as const)(
  "a Restart (%s) typically makes at most 34 requests in a row",
  async (election) => {
    const counts: number[] = [];
    for (let seed = 1; seed <= 15; seed++) {
      counts.push(await requestsInARow("Restart", election, seed));
    }
    expect(Math.min(...counts)).toBeGreaterThan(1);
    expect(counts.toSorted((a, b) => a - b)[7]).toBeLessThanOrEqual(34);
  },
  // Each of the simulations may take as long as another test's only one.
  15 * 120_000,
);
