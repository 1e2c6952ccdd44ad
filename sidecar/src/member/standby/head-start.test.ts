import { expect, test } from "@jest/globals";
import { defaultMemberConfig } from "../testing/default-config.ts";
import { HeadStart } from "./head-start.ts";

const config = defaultMemberConfig({ member: "b", nonce: "0" });
const NO_PING = undefined;

/** A poll at each of these times. The primary counts as gone from `vacantMs` on. */
function polled(timesMs: readonly number[], vacantMs = Infinity): HeadStart {
  const headStart = new HeadStart(config, true);
  for (const ms of timesMs) {
    headStart.recordAnswer(ms, false);
    headStart.markIdleUntil(ms, ms >= vacantMs);
  }
  return headStart;
}

test.each<[string, readonly number[], number, number]>([
  ["prompt answers give none", [0, 2000, 4500], Infinity, 0],
  ["a slow start gives none", [60_000], Infinity, 0],
  ["a gap gives a lease and 10 s", [0, 2600], Infinity, 25_000],
  ["it runs while answers come", [0, 15_000, 17_000], 15_000, 23_000],
  ["a second gap begins it again while the primary counts", [0, 3000, 9000], Infinity, 25_000],
  ["a second gap only interrupts it afterwards", [0, 15_000, 75_000], 15_000, 22_500],
  ["a gap after the primary was gone gives none", [0, 60_000], 0, 0],
])("%s", (_name, timesMs, vacantMs, leftMs) => {
  expect(polled(timesMs, vacantMs).leftMs(timesMs.at(-1) ?? 0, NO_PING)).toBe(leftMs);
});

test.each<[string, readonly number[]]>([
  ["for the first time", []],
  ["again, after another member has filled a vacancy", [0]],
])("an outage that begins just as the standby joins %s gives one", (_name, timesMs) => {
  const headStart = polled(timesMs, 0);
  headStart.recordJoin(100, false);
  headStart.recordAnswer(20_000, false);
  expect(headStart.leftMs(20_000, NO_PING)).toBe(25_000);
});

test("a store that needs a minute for each answer doesn't postpone the takeover forever", () => {
  const timesMs = Array.from({ length: 13 }, (_, index) => index * 60_000);
  expect(polled(timesMs, 60_000).leftMs(720_000, NO_PING)).toBe(0);
});

test("the pause between two polls is no gap, but a machine that oversleeps has one", () => {
  const idle = polled([0]);
  const paused = polled([0]);
  for (const each of [idle, paused]) each.markIdleUntil(30_000);
  idle.recordAnswer(30_100, false);
  paused.recordAnswer(40_000, false);
  expect([idle.leftMs(30_100, NO_PING), paused.leftMs(40_000, NO_PING)]).toEqual([0, 25_000]);
});

test("answers don't end a gap while a claim would fail", () => {
  const headStart = polled([0]);
  for (let ms = 1000; ms <= 100_000; ms += 1000) {
    headStart.recordAnswer(ms, true);
    headStart.markIdleUntil(ms, ms > 15_000);
  }
  expect(headStart.leftMs(100_000, NO_PING)).toBe(25_000);
});

test("only a ping after the old primary's retries ends it", () => {
  const headStart = polled([0, 5000, 7000, 9000, 11_000, 13_000, 15_000, 16_000]);
  expect([14_000, 15_500].map((ms) => headStart.leftMs(16_000, ms))).toEqual([14_000, 0]);
});

test("a reboot gives one, until the first ping", () => {
  const headStart = new HeadStart(config, true, 1000);
  expect([NO_PING, 1500].map((ms) => headStart.leftMs(2000, ms))).toEqual([24_000, 0]);
});
