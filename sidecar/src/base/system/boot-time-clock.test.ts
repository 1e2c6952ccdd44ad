import { beforeEach, expect, test } from "@jest/globals";
import { BootTimeClock } from "./boot-time-clock.ts";
import { ManualClock } from "../testing/test-clock.ts";

const HOUR_MS = 3_600_000;
const BOOT_MS = 5000;

/** The running time and the timers stand still during a suspension. */
class Machine extends ManualClock {
  suspendedMs = 0;
  steppedMs = 0;
  uptimeReads = 0;
  hasUptime = true;
  onRead = (): void => undefined;

  override wallMs(): number {
    return super.wallMs() + this.suspendedMs + this.steppedMs;
  }

  /** In steps of 10 ms, like /proc/uptime. */
  uptimeMs(): number | undefined {
    this.uptimeReads += 1;
    if (!this.hasUptime) return undefined;
    const uptimeMs = BOOT_MS + this.monotonicMs() + this.suspendedMs;
    this.onRead();
    return Math.floor(uptimeMs / 10) * 10;
  }
}

let machine: Machine;
let clock: BootTimeClock;

beforeEach(() => {
  machine = new Machine();
  clock = new BootTimeClock(machine, () => machine.uptimeMs());
});

/** Runs for this long, in small steps. */
async function run(ms: number): Promise<void> {
  for (let passedMs = 0; passedMs < ms; passedMs += 7) {
    machine.advance(7);
    for (let turn = 0; turn < 5; turn++) await Promise.resolve();
  }
}

test("a suspension counts at once", () => {
  const sinceMs = clock.monotonicMs();
  machine.advance(3);
  machine.suspendedMs += HOUR_MS;
  expect(clock.monotonicMs() - sinceMs).toBeCloseTo(HOUR_MS + 3, -2);
});

test("a suspension counts, although the time of day was set back by as much", async () => {
  const sinceMs = clock.monotonicMs();
  machine.suspendedMs += HOUR_MS;
  machine.steppedMs -= HOUR_MS;
  await run(260);
  expect(clock.monotonicMs() - sinceMs).toBeGreaterThan(HOUR_MS);
});

test("a step of the time of day alone does not count", async () => {
  for (const stepMs of [HOUR_MS, -2 * HOUR_MS, 60]) {
    const sinceMs = clock.monotonicMs();
    machine.steppedMs += stepMs;
    expect(clock.monotonicMs()).toBe(sinceMs);
    await run(500);
    expect(clock.monotonicMs() - sinceMs).toBeCloseTo(504, 6);
  }
});

test("a pause of the process while it reads the clocks does not count twice", () => {
  const sinceMs = clock.monotonicMs();
  machine.advance(1000);
  let pauses = 2;
  machine.onRead = () => {
    if (pauses-- > 0) machine.advance(HOUR_MS);
  };
  clock.monotonicMs();
  expect(clock.monotonicMs() - sinceMs).toBe(2 * HOUR_MS + 1000);
});

test("a sleep ends soon after a suspension that lasted longer", async () => {
  let isOver = false;
  void clock.sleep(HOUR_MS).then(() => (isOver = true));
  await run(500);
  expect(isOver).toBe(false);
  machine.suspendedMs += HOUR_MS;
  await run(260);
  expect(isOver).toBe(true);
  expect(machine.sleeping).toBe(0);
});

test("a sleep takes its time without a suspension", async () => {
  const sinceMs = clock.monotonicMs();
  let endMs = NaN;
  void clock.sleep(1000).then(() => (endMs = clock.monotonicMs()));
  await run(1100);
  expect(endMs - sinceMs).toBeGreaterThanOrEqual(999);
  expect(endMs - sinceMs).toBeLessThan(1020);
});

test.each([0, 600])("a timer that is cancelled after %d ms leaves nothing behind", async (ms) => {
  let calls = 0;
  const timer = clock.after(1000, () => calls++);
  await run(ms);
  timer.cancel();
  expect(machine.sleeping).toBe(0);
  await run(1100);
  expect(calls).toBe(0);
});

test("the uptime is read rarely", () => {
  machine.uptimeReads = 0;
  for (let call = 0; call < 10_000; call++) {
    clock.monotonicMs();
    machine.advance(0.1);
  }
  expect(machine.uptimeReads).toBeLessThan(20);
});

test("without an uptime the running time counts, and a suspension as soon as there is one", () => {
  const sinceMs = clock.monotonicMs();
  machine.hasUptime = false;
  machine.suspendedMs += HOUR_MS;
  machine.advance(10);
  expect(clock.monotonicMs() - sinceMs).toBe(10);
  machine.hasUptime = true;
  expect(clock.monotonicMs() - sinceMs).toBeGreaterThan(HOUR_MS);
});
