import { afterEach, beforeEach, describe, expect, test } from "@jest/globals";
import { BEGINNINGS } from "../../replica/testing/beginnings.ts";
import { MetaMasterError } from "../../base/errors.ts";
import { Notify } from "../../base/concurrency/notify.ts";
import type { Election } from "../election/election.ts";
import { ModelFollower, modelReconcile } from "../testing/model-replica.ts";
import { memoryReader } from "../testing/memory-log.ts";
import { World, type Machine } from "../testing/member-world.ts";

let world: World;
let a: Machine;
let b: Machine;
const never = new AbortController().signal;
const crash = { code: 1, signal: undefined };

function foreign(): Promise<never> {
  return Promise.reject(new MetaMasterError("ForeignCluster", "uid differs", { hint: "look" }));
}

/** The members that have claimed, in order. */
function claims(): string[] {
  return world.log.entries
    .filter(({ header }) => header.kind === "claim")
    .map(({ header }) => header.writer.member);
}

beforeEach(() => {
  world = new World();
  a = world.machine("a");
  b = world.machine("b");
});

afterEach(() => {
  world.close();
  for (const { failure } of [a, b]) expect(failure).toBeUndefined();
});

const pair = (settings = {}): Promise<void> => world.startPair(a, b, settings);

describe("a failing master", () => {
  test("is restarted in place after a crash, in the same epoch, and shipping learns of it first", async () => {
    await pair();
    a.write("row");
    a.master.crash(crash);
    await world.until(() => a.master.starts === 2 && a.master.running);
    await world.pass(2000);
    expect(world.primaries).toEqual([a]);
    expect(a.master.epochs).toEqual([1, 1]);
    expect(a.shipper?.masterStarts).toBe(2);
    expect(world.rows).toEqual(["row"]);
    expect(a.member.status).toMatchObject({ restarts: 1 });
    expect(a.problems).toBeUndefined();
  });

  test("that keeps crashing is handed over within the grace, and this member lets others go first", async () => {
    await pair({ failover: { restartGraceMs: 5000, openTimeoutMs: 10_000 } });
    a.master.crashAfterMs = 10;
    a.master.crash(crash);
    const failedMs = world.scheduler.nowMs;
    await world.until(() => b.role === "Primary");
    expect(world.scheduler.nowMs - failedMs).toBeGreaterThan(4000);
    expect(world.scheduler.nowMs - failedMs).toBeLessThan(17_000);
    expect(a.master.starts).toBeGreaterThan(2);
    expect(
      world.log.entries.some(({ header }) => header.kind === "release" && header.epoch === 1),
    ).toBe(true);
    await world.pass(20_000);
    expect(world.primaries).toEqual([b]);
    expect(a.role).toBe("Standby");
  });

  test("that can't be started is handed over, too", async () => {
    await pair({ failover: { restartGraceMs: 3000, openTimeoutMs: 10_000 } });
    a.master.startError = new MetaMasterError("MasterStartFailed", "no such command");
    a.master.crash(crash);
    await world.until(() => b.role === "Primary", 20_000);
  });

  test("is restarted after the configured number of failed health checks, not before", async () => {
    await pair({ health: { intervalMs: 1000, timeoutMs: 500, failureThreshold: 3 } });
    a.master.sick = true;
    await world.pass(1500);
    expect(a.master.starts).toBe(1);
    await world.until(() => a.master.ends.length === 1, 5000);
    a.master.sick = false;
    await world.until(() => a.master.starts === 2 && a.master.running);
    await world.pass(3000);
    expect(world.primaries).toEqual([a]);
  });

  test("that never becomes healthy loses leadership", async () => {
    await pair({ failover: { restartGraceMs: 4000, openTimeoutMs: 6000 } });
    a.master.openMs = Infinity;
    a.master.crash(crash);
    await world.until(() => b.role === "Primary", 30_000);
    expect(a.master.running).toBe(false);
  });

  test("whose exit code is unknown, as in a pod, is reported without one", async () => {
    await pair({ failover: { restartGraceMs: 60_000, openTimeoutMs: 60_000 } });
    a.master.openMs = 30_000;
    a.master.crash({ code: undefined, signal: undefined });
    await world.until(() => a.master.starts === 2);
    await world.pass(1000);
    expect(a.problems).toBe("The master failed: its process has ended. See the master's log.");
  });

  test("that opens slowly shows its health check in the status until it is healthy", async () => {
    await pair({ failover: { restartGraceMs: 60_000, openTimeoutMs: 60_000 } });
    a.master.openMs = 30_000;
    a.master.crash(crash);
    await world.until(() => a.master.starts === 2);
    await world.pass(5000);
    expect(a.problems).toMatch(/^The master failed: /);
    await world.pass(10_000);
    expect(a.problems).toMatch(/^The master is not healthy yet: opening\. If this persists/);
    await world.until(() => a.problems === undefined, 60_000);
    expect(world.primaries).toEqual([a]);
  });

  test("that survives SIGKILL halts the member, which claims and acknowledges nothing until it has ended", async () => {
    await pair();
    a.master.immortal = true;
    world.log.write("claim", { member: "x", nonce: "x" }, 2);
    await world.until(() => a.role === "Halted");
    expect(a.member.status.halt).toMatchObject({ reason: "MasterWillNotDie" });
    expect(a.records.halt).toMatchObject({ reason: "MasterWillNotDie" });
    await expect(a.member.barrier(never)).rejects.toMatchObject({ code: "NotPrimary" });
    expect(() => a.member.resume("MasterWillNotDie")).toThrow(
      expect.objectContaining({ code: "MasterStillRunning" }),
    );
    a.stop.abort(new Error("SIGTERM"));
    await world.pass(60_000);
    expect(a.end).toBeUndefined();
    expect(a.lines.filter((line) => line.includes("The master still runs")).length).toBeGreaterThan(
      5,
    );
    a.master.immortal = false;
    await world.until(() => a.end !== undefined);
    expect(a.master.running).toBe(false);
  });

  test("that survives SIGKILL is reported when a stop is forced", async () => {
    await pair();
    a.master.immortal = true;
    world.log.write("claim", { member: "x", nonce: "x" }, 2);
    await world.until(() => a.role === "Halted");
    a.stop.abort(new Error("SIGTERM"));
    a.member.forceStop();
    await world.until(() => a.end !== undefined);
    expect(a.end).toMatchObject({ reason: "MasterWillNotDie" });
  });
});

describe("a master that can start nowhere", () => {
  const exit = { code: 1, signal: undefined, output: "Found 1 prepared transactions!" };
  const settings = {
    failover: { restartGraceMs: 5000, openTimeoutMs: 10_000, triesAfterRestart: true },
  };
  function breakMaster(machine: Machine): void {
    machine.master.onStart = () => {
      void machine.clock.sleep(10).then(() => machine.master.crash(exit));
    };
  }

  test("is tried once on each member, then with growing pauses on one, with the reason in the status", async () => {
    a.start(settings);
    breakMaster(a);
    b.start(settings);
    breakMaster(b);
    const c = world.machine("c").start(settings);
    breakMaster(c);
    await world.until(() => new Set(claims()).size === 3);
    const last = claims().at(-1);
    await world.until(() => claims().length === 4, 60_000);
    expect(claims().at(-1)).toBe(last);
    await world.pass(10 * 60_000);
    expect(new Set(claims().slice(2))).toEqual(new Set([last]));
    expect(claims().length).toBeLessThan(20);
    for (const { problems } of [a, b, c]) {
      expect(problems).toContain("exited with code 1: Found 1 prepared");
    }
    // The cause is fixed, and a restarted member does not wait.
    a.crash();
    a.start(settings);
    await world.until(() => a.role === "Primary", 2 * world.leaseMs + 5000);
  });
});

const unnamed = (): Promise<never> =>
  Promise.reject(new MetaMasterError("DatabaseExcluded", "the database meta is excluded"));

describe("a halt", () => {
  test("survives a restart until it is resumed with its reason", async () => {
    a.start({}, { reconcile: foreign });
    await world.until(() => a.role === "Halted");
    a.crash();
    a.start();
    await world.until(() => a.role === "Halted");
    expect(a.member.status.halt).toMatchObject({
      reason: "ForeignCluster",
      code: "ForeignCluster",
      hint: "look",
    });
    expect(a.member.status.halt?.remedy).toContain("resume");
    expect(() => a.member.resume("LogGap")).toThrow(
      expect.objectContaining({ code: "ResumeReasonMismatch" }),
    );
    await world.pass(10_000);
    expect(a.role).toBe("Halted");
    a.member.resume("ForeignCluster");
    await world.until(() => a.role === "Primary");
    expect(a.records.halt).toBeUndefined();
    expect(() => a.member.resume("ForeignCluster")).toThrow(
      expect.objectContaining({ code: "NotHalted" }),
    );
  });

  test("is not ended by a request to resume that was meant for the halt before it", async () => {
    let attempts = 0;
    const reconcile = (): Promise<never> => {
      attempts++;
      return foreign();
    };
    a.start({}, { reconcile });
    await world.until(() => a.role === "Halted");
    const clearHalt = a.records.clearHalt.bind(a.records);
    a.records.clearHalt = async () => {
      a.records.clearHalt = clearHalt;
      a.member.resume("ForeignCluster");
      await clearHalt();
    };

    a.member.resume("ForeignCluster");
    await world.pass(10_000);
    expect(a.role).toBe("Halted");
    expect(attempts).toBe(2);
  });

  test("needs another request to resume if it could not be removed from the disk", async () => {
    a.start({}, { reconcile: foreign });
    await world.until(() => a.role === "Halted");
    let attempts = 0;
    a.records.clearHalt = () => {
      attempts++;
      return Promise.reject(new Error("read-only file system"));
    };

    a.member.resume("ForeignCluster");
    await world.pass(60_000);
    expect(a.role).toBe("Halted");
    expect(attempts).toBe(1);
  });

  test("that the configuration caused is checked again at the next start", async () => {
    a.start({}, { reconcile: unnamed });
    await world.until(() => a.role === "Halted");
    a.crash();
    a.start({}, { reconcile: unnamed });
    await world.until(() => a.role === "Halted");
    expect(a.records.halt).toMatchObject({ reason: "LocalUnusable" });
    a.crash();
    a.start();
    await world.until(() => a.role === "Primary");
    expect(a.records.halt).toBeUndefined();
  });

  test("does not follow from a temporary error, which is retried and shown in the status", async () => {
    let failures = 5;
    const reader = () => memoryReader(world.log, "a", a.clock);
    a.start(
      {},
      {
        reconcile: (signal) => {
          if (failures-- > 0) return Promise.reject(new MetaMasterError("DiskFull", "no space"));
          return modelReconcile(a.disk, reader(), signal);
        },
      },
    );
    await world.until(
      () =>
        a.problems?.startsWith("Can't reconcile the disk with the log, retrying: no space.") ===
        true,
    );
    await world.until(() => a.role === "Primary");
    expect(a.problems).toBeUndefined();
  });

  test("follows from the second entry of another process under this name, not from a late one", async () => {
    await pair();
    const late = { member: "b", nonce: "b#0" };
    const twin = { member: "b", nonce: "twin" };
    world.log.write("claim", late, 2);
    await world.until(() => a.role === "Standby");
    await world.pass(500);
    expect(b.role).toBe("Standby");
    world.log.write("claim", twin, 3);
    world.log.write("heartbeat", twin, 3);
    await world.until(() => b.role === "Halted");
    expect(b.member.status.halt).toMatchObject({ reason: "DuplicateIdentity" });
  });

  test("does not follow from a member of another Kubernetes cluster with the same name", async () => {
    await pair();
    b.crash();
    const election: Election = {
      locate: async () => {},
      namespace: undefined,
      startStandby: () => {},
      endStandby: async () => {},
      giveUpLease: () => {},
      ineligibleReason: new MetaMasterError("LedElsewhere", "Another one leads."),
      isWithoutLease: false,
      leaseRenewedWallMs: undefined,
      isCutOff: false,
      wantsHandover: false,
      isVacant: () => false,
      isElectedHere: () => false,
      changed: new Notify(),
      recordEntry: () => {},
      recordEmptyPoll: () => {},
      updateDeadlines: () => {},
      pollDelayMs: () => 100,
      wantToLead: () => {},
      hasTimeToLead: () => true,
      candidacy: () => undefined,
      lead: async () => ({ reason: "Stopped" }),
    };
    const c = world.machine("c").start({}, { election });
    await world.until(() => c.role === "Standby");
    await world.pass(500);
    const twin = { member: "c", nonce: "twin" };
    world.log.write("claim", twin, 2);
    world.log.write("heartbeat", twin, 2);
    await world.pass(1000);
    expect(c.member.status).toMatchObject({
      role: { role: "Standby" },
      canTakeOver: false,
      ineligibleReason: "LedElsewhere",
    });
    expect(c.problems).toContain(
      "This member can't become primary: Another one leads. To try out a copy",
    );
  });

  test("does not follow from entries before this start, even of a forgotten run", async () => {
    await pair();
    b.crash();
    const wiped = { member: "c", nonce: "forgotten" };
    world.log.write("claim", wiped, 2);
    world.log.write("heartbeat", wiped, 2);
    world.log.write("heartbeat", wiped, 2);
    const c = world.machine("c").start();
    await world.until(() => c.role === "Standby");
    await world.pass(1000);
    expect(c.role).not.toBe("Halted");
  });

  test("follows from the second new entry of a run that this directory lists: it is a clone", async () => {
    await pair();
    b.crash();
    b.start();
    await world.until(() => b.role === "Standby");
    await world.pass(500);
    world.log.write("claim", { member: "b", nonce: "b#1" }, 2);
    await world.pass(500);
    expect(b.role).not.toBe("Halted");
    world.log.write("heartbeat", { member: "b", nonce: "b#1" }, 2);
    await world.until(() => b.role === "Halted");
    expect(b.member.status.halt?.message).toMatch(/This data directory is a clone/);
  });
});

describe("a claim", () => {
  test("in a slot that was deleted long ago is void", async () => {
    const reader = (machine: Machine) => memoryReader(world.log, machine.name, machine.clock);
    let orphans = 1;
    a.start(
      {},
      {
        reader: {
          cluster: { formatVersion: 1, name: "test", uid: "test", createdAt: "" },
          next: (position, signal) => reader(a).next(position, signal),
          read: (slot, signal) => reader(a).read(slot, signal),
          findGap: async () => (orphans-- > 0 ? "trimmed" : undefined),
        },
      },
    );
    await world.until(() => a.role === "Primary");
    expect(a.lines.join("\n")).toContain("The claim of epoch 1 is void");
    expect(a.master.epochs).toEqual([2]);
  });

  test("followed by entries of another cluster halts the member instead of retrying forever", async () => {
    a.start({}, { reader: { ...memoryReader(world.log, "a", world.log.clock), findGap: foreign } });
    await world.until(() => a.role === "Halted");
    expect(a.member.status.halt).toMatchObject({ reason: "ForeignCluster" });
    expect(a.records.halt).toMatchObject({ code: "ForeignCluster" });
    expect(a.master.starts).toBe(0);
  });

  test("with bootstrap Adopt never comes from a member without databases before they are in the bucket", async () => {
    b.start({}, { beginning: BEGINNINGS.Adopt });
    await world.pass(30_000);
    expect(b.role).toBe("Standby");
    expect(b.problems).toMatch(/can't become primary: .*data of its founder/);
    expect(world.log.entries).toHaveLength(0);
    a.disk.rows.push("mine");
    a.start({}, { beginning: BEGINNINGS.Adopt });
    await world.until(() => a.role === "Primary");
    await world.until(() => world.rows.length === 1);
    a.crash();
    await world.until(() => b.role === "Primary");
    expect(b.disk.rows).toEqual(["mine"]);
  });

  test("with a RoleAware master keeps the running process; fencing ends it", async () => {
    world.log.latencyMs = 1;
    a.start({ gate: "RoleAware" });
    await world.until(() => a.role === "Primary");
    a.write("row");
    await world.settle(a.member.barrier(never));
    let announced = 0;
    b.start({ gate: "RoleAware" }, { hooks: { masterStarting: () => void announced++ } });
    await world.until(() => b.role === "Standby" && b.master.running);
    b.member.recordRoleRequest(false);
    a.crash();
    await world.until(() => b.role === "Primary");
    expect(b.master.starts).toBe(1);
    expect(b.member.roles.state.writable).toBe(true);
    expect([b.shipper?.masterStarts, announced]).toEqual([1, 1]);
    world.log.cutOff.add("b");
    await world.until(() => b.master.isPaused);
    expect(b.member.roles.state.writable).toBe(true);
    world.log.write("claim", { member: "x", nonce: "x" }, 3);
    world.log.cutOff.delete("b");
    await world.until(() => !b.master.running);
    expect(b.member.roles.state.writable).toBe(false);
  });
});

test("no file is compared or replaced while a master has the databases open", async () => {
  world.log.latencyMs = 1;
  a.start();
  await world.until(() => a.role === "Primary");
  a.write("row");
  let trimmed = false;
  const runningThen: boolean[] = [];
  const reader = () => memoryReader(world.log, "b", b.clock);
  b.start(
    { gate: "RoleAware" },
    {
      reconcile: (signal) => {
        runningThen.push(b.master.running);
        return modelReconcile(b.disk, reader(), signal);
      },
      makeFollower: () => {
        const follower = new ModelFollower(b.disk, reader());
        const poll = follower.poll.bind(follower);
        follower.poll = async (signal) => {
          if (!trimmed) return await poll(signal);
          trimmed = false;
          throw new MetaMasterError("TrimmedAway", "gone");
        };
        return follower;
      },
    },
  );
  await world.until(() => b.master.running);
  trimmed = true;
  await world.until(() => runningThen.length === 2);
  expect(runningThen).toEqual([false, false]);
});

describe("roles", () => {
  test("a long poll returns at the next change, and at once if it missed one", async () => {
    a.start();
    const { version } = a.member.roles.state;
    const next = await world.settle(a.member.roles.after(version, never));
    expect(next.version).toBe(version + 1);
    await world.until(() => a.role === "Primary");
    expect((await world.settle(a.member.roles.after(1, never))).role).toBe("Primary");
    const gone = new AbortController();
    const waiting = a.member.roles.after(a.member.roles.state.version, gone.signal);
    gone.abort(new Error("gone"));
    await expect(waiting).rejects.toThrow("gone");
  });
});
