import { afterEach, beforeEach, expect, test } from "@jest/globals";
import { World, type Machine } from "../testing/member-world.ts";

/** The default of `health.startupTimeout`. */
const LIMIT_MS = 120_000;
const HOUR_MS = 3_600_000;
const never = new AbortController().signal;

let world: World;
let a: Machine;
let b: Machine;

beforeEach(() => {
  world = new World(15_000);
  a = world.machine("a");
  b = world.machine("b");
});

afterEach(() => {
  world.close();
  for (const { failure } of [a, b]) expect(failure).toBeUndefined();
});

/** Each returns the member on which a master is about to start. */
const occasions: Readonly<Record<string, () => Promise<Machine>>> = {
  "first start": async () => a.start(),
  restart: async () => {
    await world.startPair(a, b);
    a.master.crash({ code: 1, signal: undefined });
    return a;
  },
  failover: async () => {
    await world.startPair(a, b);
    a.crash();
    return b;
  },
  switchover: async () => {
    await world.startPair(a, b);
    a.member.switchover({ to: "b" }, never).catch(() => undefined);
    return b;
  },
};

const starts = [
  { does: "works for three times the limit", openMs: 3 * LIMIT_MS, busyMs: 3 * LIMIT_MS },
  { does: "is idle", openMs: Infinity, busyMs: 0, endsMs: LIMIT_MS },
  { does: "becomes idle", openMs: Infinity, busyMs: 200_000, endsMs: 200_000 + LIMIT_MS },
  { does: "spins", openMs: Infinity, busyMs: Infinity, endsMs: HOUR_MS + LIMIT_MS },
];

const cases = Object.keys(occasions)
  .flatMap((name) => starts.map((start) => ({ name, ...start })))
  // A restart without any progress has a shorter limit, and its own tests.
  .filter(({ name, busyMs }) => name !== "restart" || busyMs > 0);

test.each(cases)("a $name that $does", async ({ name, openMs, busyMs, endsMs }) => {
  const { master, member } = await occasions[name]!();
  Object.assign(master, { openMs, busyMs });
  const before = master.starts;
  await world.until(() => master.starts > before);
  await world.pass(LIMIT_MS / 2);
  expect(member.status.masterStart?.elapsedMs).toBeCloseTo(LIMIT_MS / 2, -1);
  await world.pass((endsMs ?? openMs) - LIMIT_MS / 2 - 3000);
  expect([master.running, master.starts]).toEqual([true, before + 1]);
  await world.pass(8000);
  if (endsMs !== undefined) {
    expect(master.ends).toHaveLength(before + 1);
  } else {
    expect([master.starts, member.roles.state.role, member.problems]).toEqual([
      before + 1,
      "Primary",
      [],
    ]);
    expect(member.status.masterStart?.elapsedMs).toBeUndefined();
    expect(member.status.masterStart?.lastMs).toBeLessThan(1.01 * openMs);
  }
});

test.each([
  ["is idle", 0, 10_000],
  ["becomes idle", 200_000, 200_000 + LIMIT_MS],
  ["spins", Infinity, HOUR_MS + LIMIT_MS],
])("a standby takes over from a restart that %s", async (_, busyMs, endsMs) => {
  await world.startPair(a, b);
  Object.assign(a.master, { openMs: Infinity, busyMs });
  a.master.crash({ code: 1, signal: undefined });
  await world.pass(endsMs - 2000);
  expect([a.master.running, a.master.starts]).toEqual([true, 2]);
  await world.until(() => b.role === "Primary", 8000);
});

test("a restart may be idle for as long as the last start took", async () => {
  a.start().master.openMs = 100_000;
  await world.until(() => a.role === "Primary", LIMIT_MS);
  await world.pass(LIMIT_MS);
  a.master.crash({ code: 1, signal: undefined });
  await world.pass(2 * LIMIT_MS);
  expect([a.role, a.master.starts, a.problems]).toEqual(["Primary", 2, undefined]);
});

test("a master that serves for less time than it starts is not restarted in place forever", async () => {
  await world.startPair(a, b);
  Object.assign(a.master, { openMs: 200_000, busyMs: Infinity, crashAfterMs: 300_000 });
  a.master.crash({ code: 1, signal: undefined });
  await world.until(() => b.role === "Primary", 310_000);
});

test("a start that the kubelet holds back fails after `restartGrace`", async () => {
  await world.startPair(a, b);
  a.master.openMs = Infinity;
  a.master.crash({ code: 1, signal: undefined });
  a.member.setContainerBackOff({ cause: "Exited", code: "1", reason: "it exited with code 1" });
  await world.until(() => b.role === "Primary", 15_000);
});

test.each([
  ["reads from its disk", () => Object.assign(a.master, { bytesPerMs: 1000, isReading: true })],
  ["writes tables", () => Object.assign(a.shipper ?? {}, { isCompacting: true })],
  ["computes in a compaction", () => (a.master.threads = () => ({ switches: 1, isActive: true }))],
  [
    "waits for a rate limit",
    () => (a.master.threads = () => ({ switches: a.clock.monotonicMs(), isActive: false })),
  ],
])("a master that fails its checks while it %s gets `startupTimeout`", async (_, work) => {
  await world.startPair(a, b);
  a.master.sick = true;
  work();
  await world.pass(LIMIT_MS - 5000);
  expect([a.master.starts, a.role, a.problems]).toEqual([
    1,
    "Primary",
    expect.stringContaining("in a row"),
  ]);
  await world.until(() => a.master.starts === 2, 15_000);
});

test("a master that fails its checks and writes only a text log is restarted", async () => {
  await world.startPair(a, b);
  Object.assign(a.master, { sick: true, bytesPerMs: 1000 });
  await world.until(() => a.master.starts === 2, 15_000);
});

test.each([
  ["much WAL is left alone", 1 << 20, 1],
  ["a text log and a heartbeat is restarted", 100, 2],
])("a master that fails its checks and writes %s", async (_, bytes, runs) => {
  await world.startPair(a, b);
  Object.assign(a.master, { sick: true, bytesPerMs: 1000 });
  for (let second = 0; second < 15; second++) {
    a.write(`row ${second}`, bytes);
    await world.pass(1000);
  }
  expect(a.master.starts).toBe(runs);
});
