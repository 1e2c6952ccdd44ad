import { afterEach, expect, test } from "@jest/globals";
import { withDeadline } from "../../base/concurrency/deadline.ts";
import { silent } from "../../base/testing/silent-logger.ts";
import { testProblems } from "../../base/testing/test-problems.ts";
import type { Health } from "../../member/health.ts";
import type { MemberConfig } from "../../member/member-config.ts";
import { World, type Machine } from "../../member/testing/member-world.ts";
import { PatientCommand, PatientProbe } from "../master/patient-probe.ts";
import { ServingCheck } from "./serving-check.ts";

// The rule: no watcher blames the master for the time that it waits for barriers, and each one still
// finds a master that hangs. The table is every watcher with every kind of master.

const never = new AbortController().signal;
const HOUR_MS = 3_600_000;
/** The master itself waits for barriers. With `OnReply`, only its clients do. */
const ON_SYNC = { election: "Log", leaseMs: 15_000, durability: "OnSync" } as const;

let world: World;

afterEach(() => world.close());

/** The master pauses for `pauseMs` between two barriers, and answers a question after `answerMs`. */
interface Load {
  readonly what: string;
  readonly barrierMs: number;
  readonly pauseMs: number;
  readonly answerMs: number;
}

const working: readonly Load[] = [
  { what: "a hundred short waits", barrierMs: 30, pauseMs: 1, answerMs: 10_000 },
  { what: "a thousand short waits", barrierMs: 100, pauseMs: 1, answerMs: 100_000 },
  { what: "short waits on a busy machine", barrierMs: 40, pauseMs: 10, answerMs: 50_000 },
  { what: "a few long waits", barrierMs: 1500, pauseMs: 1, answerMs: 10_000 },
];
const hung = [
  { what: "no heartbeat", barrierMs: 30, pauseMs: HOUR_MS, withinMs: 13_000 },
  { what: "a heartbeat per second", barrierMs: 30, pauseMs: 1000, withinMs: 13_000 },
  { what: "ten heartbeats per second", barrierMs: 30, pauseMs: 70, withinMs: 16_000 },
  { what: "quick heartbeats and a near bucket", barrierMs: 3, pauseMs: 10, withinMs: 16_000 },
  { what: "heartbeats without a pause", barrierMs: 100, pauseMs: 0, withinMs: 620_000 },
].map((each) => ({ ...each, answerMs: HOUR_MS }));

/** Starts to watch the master. The result tells whether the watcher has given it up. */
type Watcher = (machine: Machine, load: Load) => () => boolean;

const answerOf =
  ({ clock }: Machine, { answerMs }: Load) =>
  async (signal: AbortSignal): Promise<Health> =>
    await clock.sleep(answerMs, signal).then(
      () => ({ ok: true, reason: "well" }),
      () => ({ ok: false, reason: "no answer" }),
    );

/** Probes like a kubelet: one second for an answer, and three failures in a row end the master. */
function kubelet({ clock }: Machine, probe: (signal: AbortSignal) => Promise<boolean>) {
  let failures = 0;
  const run = async (): Promise<void> => {
    while (failures < 3) {
      const limit = { clock, ms: 1000, what: "the probe" };
      failures = (await withDeadline(limit, probe).catch(() => false)) ? 0 : failures + 1;
      await clock.sleep(2000);
    }
  };
  void run();
  return () => failures >= 3;
}

const patience = ({ clock, member }: Machine) => ({
  clock,
  masterClock: member.masterClock,
  stopwatch: () => member.stopwatch(),
  timeoutMs: 2000,
  lateAnswerMs: () => member.lateAnswerMs,
});

const watchers: Readonly<Record<string, Watcher>> = {
  "the health check": (machine, load) => {
    machine.master.healthy = answerOf(machine, load);
    return () => machine.master.ends.length > 0;
  },
  "a health check with a time limit of its own": ({ master, clock }) => {
    master.healthy = () => clock.sleep(1000).then(() => ({ ok: false, reason: "timed out" }));
    return () => master.ends.length > 0;
  },
  "an HTTP probe": (machine, load) => {
    const probe = new PatientProbe(answerOf(machine, load), patience(machine));
    return kubelet(machine, async (signal) => (await probe.check(signal)).ok);
  },
  "an exec probe": (machine) => {
    const command = new PatientCommand(patience(machine));
    return kubelet(machine, async (signal) => {
      command.recordStart();
      do await machine.clock.sleep(400, signal);
      while (!command.isExcused);
      return true;
    });
  },
  "the operator's check of unaccepted connections": ({ member, master, clock }, { answerMs }) => {
    const connection = (): string => `${Math.floor(clock.monotonicMs() / answerMs)}`;
    const check = new ServingCheck({
      member,
      master,
      clock,
      logger: silent,
      problems: testProblems(),
      startupTimeoutMs: 120_000,
      pod: { get: async () => undefined },
      watch: { view: undefined },
      gate: { isOpen: true },
      sockets: async () => ({ ports: [80], unaccepted: new Map([[connection(), 80]]) }),
      probeFailure: async () => undefined,
    });
    void check.run(never);
    return () => check.serving?.hungPorts?.includes(80) === true;
  },
};

async function keepWriting(machine: Machine, load: Omit<Load, "what" | "answerMs">): Promise<void> {
  const { shipper, member, master, clock } = machine;
  if (shipper === undefined) throw new Error("The member is not primary.");
  shipper.barrier = async () => {
    await clock.sleep(load.barrierMs);
    return {
      position: shipper.writer.position,
      waitedMs: load.barrierMs,
      absent: undefined,
      unprotectedFiles: [],
    };
  };
  while (master.running) {
    await member.barrier(never).catch(() => clock.sleep(100));
    await clock.sleep(load.pauseMs);
  }
}

async function startPrimary(
  load: Omit<Load, "what" | "answerMs">,
  config: Partial<MemberConfig> = { settings: ON_SYNC },
): Promise<Machine> {
  world = new World(15_000);
  const machine = world.machine("a").start(config);
  await world.until(() => machine.role === "Primary");
  void keepWriting(machine, load);
  return machine;
}

for (const [name, watch] of Object.entries(watchers)) {
  test.each(working)(`${name} excuses $what`, async (load) => {
    const hasGivenUp = watch(await startPrimary(load), load);
    await expect(world.until(hasGivenUp, 240_000)).rejects.toThrow("it did not come to that");
    expect(world.scheduler.nowMs).toBeGreaterThan(239_000);
  });

  test.each(hung)(`${name} finds a hung master with $what`, async (load) => {
    const hasGivenUp = watch(await startPrimary(load), load);
    await world.until(hasGivenUp, load.withinMs);
  });
}

test.each(Object.entries(watchers))(
  "with OnReply, no wait of the clients lets %s excuse a hung master",
  async (_name, watch) => {
    const load = { what: "", barrierMs: 30, pauseMs: 1, answerMs: HOUR_MS };
    const hasGivenUp = watch(await startPrimary(load, {}), load);
    await world.until(hasGivenUp, 13_000);
  },
);

test("an exec probe is excused for as long as the health check gets late answers", async () => {
  const load = { what: "", barrierMs: 100, pauseMs: 1, answerMs: 10_000 };
  const machine = await startPrimary(load);
  machine.master.healthy = answerOf(machine, load);
  const hasGivenUp = watchers["an exec probe"]?.(machine, load);
  await world.pass(900_000);
  expect([hasGivenUp?.(), machine.master.ends]).toEqual([false, []]);
});

test("a slow barrier now and then doesn't hide a hung master that syncs all the time", async () => {
  let count = 0;
  const { master } = await startPrimary({
    get barrierMs() {
      return ++count % 1001 === 0 ? 1500 : 100;
    },
    pauseMs: 0,
  });
  master.isFrozen = true;
  await world.until(() => master.ends.length > 0, 620_000);
});

test("a slow bucket doesn't hide a hung master that pauses between its heartbeats", async () => {
  const { master } = await startPrimary({ barrierMs: 1100, pauseMs: 3000 });
  master.isFrozen = true;
  await world.until(() => master.ends.length > 0, 20_000);
});

test("a master that answers with an error fails, however much it writes", async () => {
  const { master } = await startPrimary({ barrierMs: 30, pauseMs: 0 });
  master.sick = true;
  await world.until(() => master.ends.length > 0, 7000);
});

test("the status warns while barriers keep the master from answering", async () => {
  const machine = await startPrimary({ barrierMs: 30, pauseMs: 0 });
  machine.master.isFrozen = true;
  await world.pass(35_000);
  expect(machine.member.problems).toMatchObject([{ code: "MasterOverloaded" }]);
});

test.each([
  ["is not ended", 1, 0],
  ["is ended if they are only a heartbeat", 1000, 1],
])("a start of ten minutes that waits for barriers %s", async (_outcome, pauseMs, ends) => {
  world = new World(15_000);
  const machine = world.machine("a").start({ settings: ON_SYNC });
  machine.master.openMs = 600_000;
  await world.until(() => machine.member.roles.state.writable);
  void keepWriting(machine, { barrierMs: 30, pauseMs });
  await world.until(() => machine.role === "Primary" || machine.master.ends.length > 0, 700_000);
  expect(machine.master.ends).toHaveLength(ends);
});
