import { expect, test } from "@jest/globals";
import { ManualClock } from "../../base/testing/test-clock.ts";
import { LastService, type ServiceFacts } from "./last-service.ts";

// Each character is one second: `c` is a passed check, `a` a check and an acknowledged write, `l`
// a passed check without a standby, and `.` nothing.
test.each<[string, string, Partial<ServiceFacts>, number | undefined]>([
  ["is idle", "cccc", {}, 4],
  ["has never been healthy", "....", { isDown: true }, undefined],
  ["has failed right after one check", "c...", { isDown: true }, undefined],
  ["has failed after one client", "a...", { isDown: true }, 0],
  ["has exited", "acc.....", { isDown: true }, 2],
  ["passes its checks, but hangs", "aaccccc", { isHung: true }, 1],
  ["hangs after a long idle time", `a${"c".repeat(99)}`, { isHung: true }, 84],
  [
    "is stopped without standbys",
    "aaallllllllll",
    { grantedMs: undefined, isSwitchingOver: false },
    13,
  ],
  ["has lost clients and standbys together", "aaallllllllll", { grantedMs: undefined }, 2],
  ["has lost its standbys while it was idle", "acccccccccccclllllll", { grantedMs: undefined }, 20],
])("when a master that %s has last served", (_, seconds, facts, servedSecond) => {
  const clock = new ManualClock();
  const startMs = clock.monotonicMs();
  let now: Partial<ServiceFacts> = {};
  const service = new LastService(clock, 5000, () => ({
    isDown: false,
    isHung: false,
    isSwitchingOver: true,
    grantedMs: clock.monotonicMs(),
    ...now,
  }));
  for (const event of seconds) {
    now = event === "l" ? { grantedMs: undefined } : {};
    if (event !== ".") service.recordPassedCheck();
    if (event === "a") service.recordAcknowledged();
    clock.advance(1000);
  }

  now = facts;
  const { servedMs } = service;
  expect(servedMs === undefined ? undefined : (servedMs - startMs) / 1000).toBe(servedSecond);
});
