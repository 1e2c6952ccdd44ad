import { afterEach, describe, expect, test } from "@jest/globals";
import { DEFAULTS } from "../../../../api/src/settings.ts";
import { codeOf, MetaMasterError } from "../../base/errors.ts";
import { KnownDamage } from "../../replica/disk/known-damage.ts";
import { silent } from "../../base/testing/silent-logger.ts";
import type { MemberConfig } from "../member-config.ts";
import { World, type Machine } from "../testing/member-world.ts";

// The rule: a switchover succeeds only if the new master serves. If the successor can tell that it
// does not, the old primary serves again without waiting for a lease or for restarts.

const LEASE_MS = 15_000;
const OPEN_TIMEOUT_MS = 20_000;
const never = new AbortController().signal;
let world: World;

afterEach(() => world.close());

interface Successor {
  readonly machine: Machine;
  readonly damage: KnownDamage;
}

const hasEntry = (kind: string, epoch: number) => (): boolean =>
  world.log.entries.some(({ header }) => header.kind === kind && header.epoch === epoch);

const handovers = (): number[] =>
  world.log.entries.flatMap(({ header }) => (header.kind === "handover" ? [header.slot] : []));

const moments: Record<string, (successor: Machine) => () => boolean> = {
  "before the request": () => () => true,
  "after its first answer": () => () => world.log.answers.length > 0,
  "after its last answer": () => () =>
    world.log.answers.some(({ slot }) => slot === handovers()[1]),
  "after the release": () => hasEntry("release", 1),
  "after its claim": () => hasEntry("claim", 2),
  "while its master opens": (successor) => () => successor.master.running,
};

interface Fault {
  readonly inject: (successor: Successor) => void;
  /** How long the service may be away. */
  readonly outageMs: number;
  /** It lies in the master, so the successor answers and claims. */
  readonly isInMaster?: boolean;
  readonly needsHealthCheck?: boolean;
}

const faults: Record<string, Fault> = {
  "its master exits": {
    inject: ({ machine: { master } }) => {
      master.crashAfterMs = 50;
      master.crash({ code: 1, signal: undefined });
    },
    outageMs: 1000,
    isInMaster: true,
  },
  "its master can't be started": {
    inject: ({ machine: { master } }) => {
      master.startError = new Error("no such file");
      master.crash({ code: 127, signal: undefined });
    },
    outageMs: 1000,
    isInMaster: true,
  },
  "its master never passes the health check": {
    inject: ({ machine }) => (machine.master.sick = true),
    outageMs: OPEN_TIMEOUT_MS + 1000,
    isInMaster: true,
    needsHealthCheck: true,
  },
  "its disk is damaged": {
    inject: ({ machine, damage }) => {
      const report = (): void =>
        void damage.report({ path: "meta/000004.log", fault: "is cut off" });
      if (machine.master.running) report();
      else machine.master.onStart = report;
    },
    outageMs: 1000,
    isInMaster: true,
  },
  "it is stopped": {
    inject: ({ machine }) => machine.stop.abort(new Error("SIGTERM")),
    outageMs: LEASE_MS + 2000,
  },
  "it is killed": { inject: ({ machine }) => machine.crash(), outageMs: LEASE_MS + 4000 },
  "it loses the bucket": {
    inject: ({ machine }) => void world.log.cutOff.add(machine.name),
    outageMs: LEASE_MS + 4000,
  },
};

async function start(hasNoCheck: boolean, more = {}): Promise<[Machine, Successor]> {
  world = new World(LEASE_MS);
  const config: Partial<MemberConfig> = {
    health: { intervalMs: 2000, timeoutMs: 2000, failureThreshold: 3, hasNoCheck },
    failover: { restartGraceMs: 30_000, openTimeoutMs: OPEN_TIMEOUT_MS },
  };
  const old = world.machine("old").start(config);
  await world.until(() => old.role === "Primary");
  const damage = new KnownDamage(silent);
  const machine = world.machine("new").start(config, { damage, ...more });
  if (hasNoCheck) machine.master.openMs = 0;
  await world.until(() => machine.member.status.canTakeOver);
  old.write("row");
  return [old, { machine, damage }];
}

describe.each([
  ["with a health check", false, "new"],
  ["without a health check", true, "new"],
  ["with a health check and without a name", false, undefined],
])("a switchover %s", (_how, hasNoCheck, to) => {
  test("succeeds when the new master serves, and says what was observed", async () => {
    const [old, { machine }] = await start(hasNoCheck);
    const result = await world.settle(old.member.switchover({ to }, never));
    expect(result).toMatchObject({ primary: "new", master: hasNoCheck ? "Running" : "Healthy" });
    expect(result.openMs).toBeGreaterThanOrEqual(hasNoCheck ? 1900 : 1);
    expect([machine.role, machine.member.status.isCompletingSwitchover]).toEqual([
      "Primary",
      false,
    ]);
    expect(old.member.status.handedOverEpoch).toBe(1);
    // From now on a crash is no reason to go back.
    machine.master.crash({ code: 1, signal: undefined });
    await world.pass(5000);
    expect([machine.role, machine.master.epochs]).toEqual(["Primary", [2, 2]]);
  });

  test("counts the time in which the old master stops", async () => {
    const [old, { machine }] = await start(hasNoCheck);
    old.master.stopMs = 900;
    await world.settle(old.member.switchover({ to }, never));
    expect(machine.member.status.failovers.at(-1)?.stopMs).toBeGreaterThan(800);
  });

  const cells = Object.entries(faults)
    .filter(([, fault]) => !hasNoCheck || fault.needsHealthCheck !== true)
    .flatMap(([what, fault]) =>
      Object.entries(moments).map(([when, moment]) => [what, when, fault, moment] as const),
    );
  test.each(cells)("fails if %s %s", async (_what, when, fault, moment) => {
    const [old, successor] = await start(hasNoCheck);
    const isEarly = when === "before the request";
    if (isEarly) fault.inject(successor);
    const switchover = old.member.switchover({ to }, never);
    switchover.catch(() => undefined);
    await world.until(moment(successor.machine));
    if (!isEarly) fault.inject(successor);
    const isRefused = (isEarly || when === "after its first answer") && fault.isInMaster !== true;
    await expect(world.settle(switchover)).rejects.toMatchObject({
      code: isRefused ? "SwitchoverRefused" : "SwitchoverFailed",
    });
    await world.until(() => old.role === "Primary");
    const stoppedMs = old.master.ends[0]?.atMs;
    if (isRefused) expect(stoppedMs).toBeUndefined();
    else expect(old.clock.monotonicMs() - (stoppedMs ?? 0)).toBeLessThan(fault.outageMs);
    const { running, isPaused } = successor.machine.master;
    expect([running && !isPaused, world.rows]).toEqual([false, ["row"]]);
  });
});

function failToOpen(): never {
  throw new MetaMasterError("FileSystemFailure", "EIO in 000004.log");
}

interface Primary {
  readonly old: Machine;
  readonly damage: KnownDamage;
  bytesPerSecond: number;
  isHung: boolean;
  /** For how long the handover has waited. */
  seconds: number;
}

async function startSlow(election: "Log" | "Lease" = "Log"): Promise<Primary> {
  world = new World(LEASE_MS);
  const old = world.machine("old");
  const damage = new KnownDamage(silent);
  const primary = { old, damage, bytesPerSecond: 1, isHung: false, seconds: 0 };
  const settings = { election, leaseMs: LEASE_MS, durability: DEFAULTS.durability };
  old.start({ settings }, { damage, hooks: { isMasterHung: () => primary.isHung } });
  await world.until(() => old.role === "Primary");
  const next = world.machine("new").start({ settings });
  await world.until(() => next.member.status.canTakeOver);
  const shipper = old.shipper!;
  const checkpoint = shipper.checkpoint.bind(shipper);
  shipper.checkpoint = async (reason, signal) => {
    for (; primary.seconds < 600; primary.seconds++) {
      await old.clock.sleep(1000, signal);
      shipper.uploadedBytes += primary.bytesPerSecond;
    }
    return await checkpoint(reason, signal);
  };
  return primary;
}

const switchOver = ({ old }: Primary): Promise<string | undefined> =>
  old.member.switchover({}, never).then(() => undefined, codeOf);

describe("a checkpoint of ten minutes", () => {
  test("is completed while it advances and the master serves", async () => {
    const primary = await startSlow();
    expect(await world.settle(switchOver(primary), 700_000)).toBeUndefined();
    expect(primary.seconds).toBe(600);
  });

  test("fails the switchover if nothing advances", async () => {
    const primary = await startSlow();
    primary.bytesPerSecond = 0;
    expect(await world.settle(switchOver(primary))).toBe("SwitchoverFailed");
  });

  test.each<[string, (primary: Primary) => unknown]>([
    ["the upload stalls", (it) => (it.bytesPerSecond = 0)],
    ["the master accepts no connections", (it) => (it.isHung = true)],
    ["the master fails its health check", ({ old }) => (old.master.sick = true)],
    ["the term fails", ({ old }) => old.member.failTerm({ cause: "DiskFailed", reason: "x" })],
    ["a file is damaged", ({ damage }) => damage.report({ path: "meta/000004.sst", fault: "x" })],
    [
      "the master is on probation",
      ({ old }) => old.member.setProbation(() => ({ fallback: "new" })),
    ],
    ["the member is stopped", ({ old }) => old.stop.abort(new Error("SIGTERM"))],
  ])("is left out `stop.shipTimeout` after %s", async (_, inject) => {
    const primary = await startSlow();
    void switchOver(primary);
    await world.until(() => primary.seconds === 100, 110_000);
    inject(primary);
    await world.until(() => world.machine("new").role === "Primary", 40_000);
    expect(primary.seconds).toBeGreaterThan(120);
  });

  test("keeps no stop waiting for a target that has ended in the meantime", async () => {
    const primary = await startSlow();
    void switchOver(primary);
    await world.pass(5000);
    world.machine("new").crash();
    await world.pass(610_000);
    primary.old.stop.abort(new Error("SIGTERM"));
    await world.until(() => primary.old.end !== undefined, 45_000);
    expect(primary.old.end).toMatchObject({ unshipped: false });
  });

  test.each([
    ["a supervisor", "Log", 60],
    ["a pod", "Lease", 30],
  ] as const)("gets the time of a stop that %s allows for", async (_, election, seconds) => {
    const primary = await startSlow(election);
    primary.old.stop.abort(new Error("SIGTERM"));
    await world.until(() => primary.old.end !== undefined, 1000 * seconds + 1000);
    expect(primary.seconds).toBeGreaterThan(seconds - 5);
  });
});

test("the last writes are shipped for as long as that makes progress", async () => {
  const [old] = await start(false);
  const { shipper } = old;
  if (shipper === undefined) throw new Error("no shipper");
  const finish = shipper.finish.bind(shipper);
  shipper.finish = async (signal) => {
    for (; shipper.uploadedBytes < 10; shipper.uploadedBytes++) {
      await old.clock.sleep(20_000, signal);
    }
    return await finish(signal);
  };
  const result = await world.settle(old.member.switchover({}, never), 300_000);
  expect(result).toMatchObject({ primary: "new" });
});

test.each(["waits", "fails"])("no success is reported while a barrier %s", async (how) => {
  const [old, { machine }] = await start(false);
  let isBlocked = true;
  let hasSucceeded = false;
  machine.master.onStart = () => {
    const shipper = machine.shipper!;
    const barrier = shipper.barrier.bind(shipper);
    shipper.barrier = async (signal) => {
      if (isBlocked && how === "fails") failToOpen();
      if (isBlocked) await machine.clock.sleep(20_000, signal);
      return await barrier(signal);
    };
  };
  const result = old.member.switchover({}, never).finally(() => (hasSucceeded = true));
  await world.until(() => machine.role === "Primary");
  await world.pass(10_000);
  expect(hasSucceeded).toBe(false);
  isBlocked = false;
  expect(await world.settle(result)).toMatchObject({ primary: "new" });
  await world.pass(20_000);
  expect(world.log.entries.filter(({ header }) => header.kind === "healthy")).toHaveLength(1);
});

test("a standby that joins after the announcement still answers it", async () => {
  world = new World(LEASE_MS);
  const old = world.machine("old").start();
  await world.until(() => old.role === "Primary");
  const result = old.member.switchover({}, never);
  await world.until(hasEntry("handover", 1));
  world.machine("new").start();
  expect(await world.settle(result)).toMatchObject({ primary: "new" });
});

test("a successor that can't open its epoch goes back at once, however often it is tried", async () => {
  const [old, { machine }] = await start(false, { makeShipper: failToOpen });
  const third = world.machine("third").start();
  for (let round = 0; round < 3; round++) {
    await world.until(() => machine.role === "Standby" && third.role === "Standby", 120_000);
    await world.pass(500);
    await expect(world.settle(old.member.switchover({ to: "new" }, never))).rejects.toThrow(
      "The master did not start on new. Going back to old. Cause: EIO in 000004.log",
    );
    await world.until(() => old.role === "Primary", 1000);
  }
});

test("if the master fails on the old primary too, the two don't hand over to each other forever", async () => {
  const [old, { machine }] = await start(false);
  machine.master.crashAfterMs = 50;
  old.master.crashAfterMs = 50;
  await expect(world.settle(old.member.switchover({}, never))).rejects.toThrow("Going back");
  await world.pass(10_000);
  expect(world.log.last?.header.epoch).toBe(3);
});
