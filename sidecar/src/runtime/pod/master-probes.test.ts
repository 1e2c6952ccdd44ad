import { beforeEach, expect, test } from "@jest/globals";
import { SystemClock } from "../../base/system/system-clock.ts";
import type { Health, HealthCheck } from "../../member/health.ts";
import { Stopwatch } from "../../member/rules/stopwatch.ts";
import { MasterProbes, type MasterProbe, type ProbeType } from "./master-probes.ts";

const { signal } = new AbortController();
const probes: readonly MasterProbe[] = [
  { type: "startup", grace: 90_000, scheme: "HTTP", headers: [] },
  { type: "liveness", grace: 0, port: 80, scheme: "HTTP", headers: [] },
  {
    type: "readiness",
    grace: 0,
    port: 81,
    path: "/ready",
    scheme: "HTTPS",
    headers: ["Host: a: b"],
  },
];

let nowMs: number;
let cpuMs: number;
let isServing: boolean;
let isPaused: boolean;
let isHealthy: boolean;
let asked: HealthCheck[];
let master: MasterProbes;
beforeEach(() => {
  nowMs = 0;
  cpuMs = 0;
  isServing = false;
  isPaused = false;
  isHealthy = false;
  asked = [];
  master = makeProbes();
});

function makeProbes(changes: Partial<ConstructorParameters<typeof MasterProbes>[0]> = {}) {
  return new MasterProbes({
    startCount: () => 1,
    clock: Object.assign(new SystemClock(), { monotonicMs: () => nowMs }),
    masterClock: {
      monotonicMs: () => nowMs,
      get isPaused() {
        return isPaused;
      },
    },
    probes,
    isProcessHeld: true,
    stopwatch: () => new Stopwatch({ monotonicMs: () => nowMs }),
    timeoutMs: 2000,
    lateAnswerMs: () => -Infinity,
    isServing: () => isServing,
    startupTimeoutMs: 60_000,
    usage: () => ({ cpuMs, diskBytes: 0, readBytes: 0 }),
    probeOf: (check) => async () => {
      asked.push(check);
      return { ok: isHealthy, reason: "asked" };
    },
    ...changes,
  });
}

async function succeeds(type: ProbeType): Promise<boolean | undefined> {
  return (await master.check(type, "fd00::1", signal))?.ok;
}

test("probes succeed until the master serves, and then ask it at the pod's address", async () => {
  expect(await succeeds("startup")).toBeUndefined();
  expect([await succeeds("liveness"), await succeeds("readiness")]).toEqual([true, true]);
  expect(asked).toEqual([]);
  isServing = true;
  expect(await succeeds("readiness")).toBe(false);
  await master.check("liveness", "10.0.0.1", signal);
  expect(asked).toEqual([
    {
      type: "Http",
      url: "https://[fd00::1]:81/ready",
      headers: { Host: "a: b" },
      acceptsAnyCertificate: true,
    },
    { type: "Tcp", host: "10.0.0.1", port: 80 },
  ]);
});

test("a master that starts slowly isn't killed by its liveness probe", async () => {
  isServing = true;
  expect(await succeeds("liveness")).toBe(true);
  expect(master.decideIfMayFail("liveness")).toBe(false);
  isHealthy = true;
  await succeeds("liveness");
  isHealthy = false;
  expect(await succeeds("liveness")).toBe(false);
  // The next term.
  isServing = false;
  await succeeds("liveness");
  isServing = true;
  expect(await succeeds("liveness")).toBe(true);
  nowMs += 60_000;
  expect(await succeeds("liveness")).toBe(true);
  nowMs += 30_000;
  expect(await succeeds("liveness")).toBe(false);
});

test("the kubelet doesn't wait for a starting master that accepts the probe but is silent", async () => {
  let answer = Promise.withResolvers<Health>();
  master = makeProbes({ clock: new SystemClock(), probeOf: () => () => answer.promise });
  isServing = true;
  expect(await succeeds("liveness")).toBe(true);
  expect(master.decideIfMayFail("liveness")).toBe(false);

  answer.resolve({ ok: true, reason: "late" });
  await answer.promise;
  answer = Promise.withResolvers();
  await succeeds("liveness");
  expect(master.decideIfMayFail("liveness")).toBe(true);
});

test("a liveness probe that has never succeeded waits for a start that makes progress", async () => {
  isServing = true;
  for (; nowMs < 600_000; nowMs += 10_000) {
    cpuMs += 1000;
    expect(await succeeds("liveness")).toBe(true);
  }
  nowMs += 60_000;
  expect(await succeeds("liveness")).toBe(false);
});

test("with another gate, barriers don't use up the time that each start gets from liveness", async () => {
  const holds = { heldMs: 0, isHeld: () => false };
  let startCount = 0;
  master = makeProbes({
    isProcessHeld: false,
    probes: probes.map((probe) => ({ ...probe, grace: 6000 })),
    startCount: () => startCount,
    stopwatch: () => new Stopwatch({ monotonicMs: () => nowMs }, holds),
  });

  for (startCount of [1, 2]) {
    expect([await succeeds("liveness"), await succeeds("readiness")]).toEqual([true, false]);
    nowMs += 60_000;
    holds.heldMs += 55_000;
    expect(await succeeds("liveness")).toBe(true);
    nowMs += 1000;
    expect(await succeeds("liveness")).toBe(false);
  }
});

test.each([true, false])(
  "a start that waits three hours for one barrier still gets its time (process held: %s)",
  async (isProcessHeld) => {
    const holds = { heldMs: 0, isHeld: () => nowMs <= 3 * 3_600_000 };
    master = makeProbes({
      isProcessHeld,
      probes: [{ type: "liveness", grace: 60_000, port: 80, scheme: "HTTP", headers: [] }],
      stopwatch: () => new Stopwatch({ monotonicMs: () => nowMs }, holds),
    });
    isServing = true;
    for (; holds.isHeld(); nowMs += 600_000) {
      holds.heldMs = nowMs;
      expect(await succeeds("liveness")).toBe(true);
    }

    nowMs = holds.heldMs + 50_000;
    expect(await succeeds("liveness")).toBe(true);
    nowMs += 20_000;
    expect(await succeeds("liveness")).toBe(false);
  },
);

test.each([true, false])(
  "no probe fails during a pause (held process: %s)",
  async (isProcessHeld) => {
    master = makeProbes({ isProcessHeld });
    const check = () => master.check("liveness", "10.0.0.1", new AbortController().signal);
    isServing = true;
    await check();
    nowMs = 3_600_000;
    expect(await check()).toMatchObject({ ok: false });

    isPaused = true;
    expect([(await check())?.ok, master.decideIfMayFail("liveness")]).toEqual([true, false]);
    isPaused = false;
    expect(await check()).toMatchObject({ ok: false });
  },
);
