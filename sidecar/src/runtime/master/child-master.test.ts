import { spawn } from "node:child_process";
import {
  existsSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  rmSync,
  writeFileSync,
} from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { fileURLToPath } from "node:url";
import { afterEach, beforeEach, describe, expect, jest, test } from "@jest/globals";
import type { Logger } from "../../base/logger.ts";
import { standardError } from "../../base/output.ts";
import { SystemClock } from "../../base/system/system-clock.ts";
import type { MasterDeadlines } from "../../member/master.ts";
import { ChildMaster, type ChildMasterConfig, type ChildMasterSystem } from "./child-master.ts";
import { healthProbe } from "./health-probes.ts";
import { groupOf, livingMembers, parseStat } from "../proc/processes.ts";
import { deviceText, lockHolders, parseLocks } from "../proc/lock-holders.ts";

const realClock = new SystemClock();
let directory: string;
const started: ChildMaster[] = [];
/** Process groups that a failing test would leave behind. */
const groups: number[] = [];
const lines: string[] = [];
const logger: Logger = {
  debug: () => {},
  info: () => {},
  warn: (_fields, message) => lines.push(message),
  error: (_fields, message) => lines.push(message),
};

// A master's errors are passed on, and would appear among the results of the tests.
jest.spyOn(standardError, "write").mockReturnValue();

beforeEach(() => {
  directory = mkdtempSync(join(tmpdir(), "mm-child-"));
  lines.length = 0;
});

afterEach(async () => {
  for (const master of started.splice(0)) await master.kill(5000).catch(() => {});
  for (const group of groups.splice(0)) {
    if (livingMembers(group).length > 0) process.kill(-group, "SIGKILL");
  }
  rmSync(directory, { recursive: true, force: true });
});

function makeMaster(
  script: string,
  config: Partial<ChildMasterConfig> = {},
  system: Partial<ChildMasterSystem> = {},
): ChildMaster {
  const master = new ChildMaster(
    {
      command: "sh",
      args: ["-c", script],
      cwd: directory,
      env: process.env,
      url: () => "http://127.0.0.1:1",
      member: "m1",
      cluster: "c1",
      dataDirectory: directory,
      lockDirectories: () => [directory],
      ...config,
    },
    {
      clock: realClock,
      logger,
      probe: healthProbe({ type: "None" }, { env: process.env, cwd: directory }),
      system,
    },
  );
  started.push(master);
  return master;
}

async function until(condition: () => boolean): Promise<void> {
  while (!condition()) await realClock.sleep(10);
}

function file(name: string): string {
  return join(directory, name);
}

function read(name: string): string {
  return existsSync(file(name)) ? readFileSync(file(name), "utf8") : "";
}

/** Processes whose command line contains the text, without zombies. */
function processesWith(text: string): number[] {
  return readdirSync("/proc")
    .filter((name) => /^\d+$/.test(name))
    .filter((name) => {
      try {
        const state = parseStat(readFileSync(`/proc/${name}/stat`, "latin1"))?.state;
        return state !== "Z" && readFileSync(`/proc/${name}/cmdline`, "latin1").includes(text);
      } catch {
        return false;
      }
    })
    .map(Number);
}

/** Whether SIGSTOP has stopped the process. */
function isPaused(pid: number): boolean {
  return parseStat(readFileSync(`/proc/${pid}/stat`, "latin1"))?.state === "T";
}

/** Deadlines in `ms`, after which the watchdog has `marginMs` to pause the master. */
function after(ms: number, marginMs = 60_000): MasterDeadlines {
  const stopMs = realClock.monotonicMs() + ms;
  return { stopMs, deadMs: stopMs + marginMs };
}

/** The watchdog of a process group: its shell and its timers. */
function watchdogsOf(group: number): number[] {
  return processesWith(`metamaster-watchdog\0${group}\0`);
}

const gentle = { graceMs: 10_000, killWithinMs: 5000 };

describe("a child", () => {
  test("gets its environment, keeps its exit code and leaves no process behind", async () => {
    const master = makeMaster(`env > env.txt; exit 7`);
    await master.start(42, 60_000);
    const group = master.pid ?? 0;
    expect(await master.exited()).toEqual({ code: 7, signal: undefined });
    expect(master.running).toBe(false);
    const environment = read("env.txt").split("\n");
    expect(environment).toEqual(
      expect.arrayContaining([
        "METAMASTER_URL=http://127.0.0.1:1",
        "METAMASTER_MEMBER=m1",
        "METAMASTER_CLUSTER=c1",
        "METAMASTER_EPOCH=42",
      ]),
    );
    await until(() => watchdogsOf(group).length === 0);
    expect(existsSync(`/proc/${group}`)).toBe(false);
  });

  test("stops on SIGTERM, and its whole group may finish even if the first process exits at once", async () => {
    const master = makeMaster(
      `sh -c 'trap "sleep 0.3; echo finished > out.txt; exit 0" TERM; echo up > up.txt; while :; do sleep 0.05; done' & wait`,
    );
    await master.start(1, 60_000);
    await until(() => read("up.txt") !== "");
    expect(await master.stop(gentle)).toMatchObject({ code: undefined, signal: "SIGTERM" });
    expect(read("out.txt")).toBe("finished\n");
  });

  test("is killed after the grace period, or on a forced stop, if it ignores SIGTERM", async () => {
    const master = makeMaster(`trap '' TERM; echo up > up.txt; while :; do sleep 1; done`);
    for (const how of [
      { graceMs: 100, killWithinMs: 5000 },
      { graceMs: 1_000_000, killWithinMs: 5000, forceStop: AbortSignal.abort(new Error("forced")) },
    ]) {
      await master.start(1, 60_000);
      const group = master.pid ?? 0;
      await until(() => read("up.txt") !== "");
      expect(await master.stop(how)).toEqual({ code: undefined, signal: "SIGKILL" });
      expect(livingMembers(group)).toEqual([]);
      rmSync(file("up.txt"));
    }
  });

  test("leaves no process of its group behind when it exits by itself", async () => {
    const master = makeMaster(`sleep 1000 & echo $! > pid.txt; exit 3`);
    await master.start(1, 60_000);
    const group = master.pid ?? 0;
    expect(await master.exited()).toEqual({ code: 3, signal: undefined });
    await until(() => livingMembers(group).length === 0);
    await master.kill(5000);
    await until(() => watchdogsOf(group).length === 0);
    await master.start(2, 60_000);
  });

  test("reports the last lines of its standard error, also while a daemon keeps that open", async () => {
    const loud = makeMaster(`seq 150 >&2; echo "Found 1 prepared transactions!" >&2; exit 1`);
    await loud.start(1, 60_000);
    const { code, output } = await loud.exited();
    expect([code, output?.endsWith("149 | 150 | Found 1 prepared transactions!")]).toEqual([
      1,
      true,
    ]);
    expect(output?.length).toBeLessThan(500);
    await loud.kill(5000);
    const left = makeMaster(`setsid sleep 5 & echo no disk >&2; exit 2`);
    await left.start(1, 60_000);
    expect(await left.exited()).toEqual({ code: 2, signal: undefined, output: "no disk" });
  });

  test("does not start if the command or its directory is missing", async () => {
    const start = (command: string, cwd = directory) =>
      makeMaster("", { command, args: [], cwd }).start(1, 1000);
    await expect(start("no-such-command-here")).rejects.toMatchObject({
      code: "MasterStartFailed",
    });
    await expect(start("./nothing")).rejects.toMatchObject({ code: "MasterStartFailed" });
    writeFileSync(file("plain"), "");
    await expect(start("./plain")).rejects.toMatchObject({ code: "MasterStartFailed" });
    await expect(start("sh", join(directory, "gone"))).rejects.toMatchObject({
      code: "MasterStartFailed",
    });
  });

  test("is ineligible until its command exists", async () => {
    const master = makeMaster("", { command: "./late", args: [] });
    expect(master.ineligibleReason).toMatchObject({ code: "MasterStartFailed" });
    writeFileSync(file("late"), "", { mode: 0o755 });
    await until(() => master.ineligibleReason === undefined);
  });

  test("never runs if it is killed during the start", async () => {
    const master = makeMaster(`echo ran > ran.txt`);
    const starting = master.start(1, 60_000);
    starting.catch(() => {});
    await master.kill(5000);
    await expect(starting).rejects.toMatchObject({ code: "MasterStartFailed" });
    expect(read("ran.txt")).toBe("");
    expect(master.running).toBe(false);
  });

  test("that can't be killed is reported with its process IDs", async () => {
    const master = makeMaster(`sleep 1000`, {}, { signalGroup: () => {} });
    await master.start(1, 60_000);
    const group = master.pid ?? 0;
    await expect(master.kill(100)).rejects.toMatchObject({
      code: "MasterWillNotDie",
      message: expect.stringContaining(`${group}`),
    });
    process.kill(-group, "SIGKILL");
    await master.kill(5000);
  });

  test("has not ended while a process holds a LOCK", async () => {
    let holders = [{ path: file("LOCK"), pid: 4711, isPidCertain: true }];
    const master = makeMaster(`exit 0`, {}, { lockHolders: () => holders });
    await master.start(1, 60_000);
    await master.exited();
    await expect(master.kill(50)).rejects.toMatchObject({
      code: "MasterWillNotDie",
      message: `A process that is not in the master's process group uses a database: process 4711 holds ${file("LOCK")}.`,
    });
    holders = [];
    await master.kill(50);
  });

  test("gives up the ID of its process group once that is empty, also if a LOCK is still held", async () => {
    let members = [4711];
    const signalGroup = jest.fn<ChildMasterSystem["signalGroup"]>();
    const holders = [{ path: file("LOCK"), pid: 4712, isPidCertain: true }];
    const system = { livingMembers: () => members, lockHolders: () => holders, signalGroup };
    const master = makeMaster(`exit 0`, {}, system);
    await master.start(1, 60_000);
    await master.exited();
    members = [];
    await expect(master.kill(50)).rejects.toMatchObject({ code: "MasterWillNotDie" });
    // Another group has the ID now.
    members = [4713];
    signalGroup.mockClear();
    holders.length = 0;
    await master.kill(50);
    expect(signalGroup).not.toHaveBeenCalled();
  });

  test("has not ended while a process that /proc does not show holds a LOCK", async () => {
    let held = [file("LOCK")];
    const master = makeMaster(`exit 0`, {}, { lockedByAnyProcess: () => held });
    await master.start(1, 60_000);
    await master.exited();
    await expect(master.kill(50)).rejects.toMatchObject({
      code: "MasterWillNotDie",
      message: expect.stringContaining("another PID namespace"),
    });
    held = [];
    await master.kill(50);
  });
});

describe("the watchdog", () => {
  test("keeps the whole group paused while its lease is not extended", async () => {
    const master = makeMaster(`trap '' TERM; sleep 1000 & wait`);
    await master.start(1, Infinity);
    const group = master.pid ?? 0;
    await until(() => livingMembers(group).length === 2);
    master.extend(after(100));
    await until(() => livingMembers(group).every(isPaused));

    process.kill(-group, "SIGCONT");
    await until(() => livingMembers(group).every(isPaused));
    master.extend(after(60_000));
    await until(() => !livingMembers(group).some(isPaused));

    master.extend(after(0, 1000));
    await realClock.sleep(1200);
    expect([master.running, isPaused(group), lines]).toEqual([true, true, []]);
    await master.kill(5000);
    expect(livingMembers(group)).toEqual([]);
    await until(() => watchdogsOf(group).length === 0);
  });

  test("lets the group live as long as its lease is extended, and obeys a shorter one", async () => {
    const master = makeMaster(`while :; do sleep 0.05; done`);
    await master.start(1, 1500);
    master.extend(after(60_000));
    // Longer than the first lease, and than one wait of the watchdog.
    await realClock.sleep(2300);
    expect(isPaused(master.pid ?? 0)).toBe(false);
    master.extend(after(200));
    await until(() => isPaused(master.pid ?? 0));
  });

  test("is backed up by the sidecar, which kills a master that is not paused in time", async () => {
    const master = makeMaster(`exec sleep 1000`);
    await master.start(1, 60_000);
    const watchdog = watchdogsOf(master.pid ?? 0).find((pid) => groupOf(pid) === pid) ?? NaN;
    groups.push(watchdog);
    process.kill(watchdog, "SIGSTOP");
    master.extend(after(0, 200));
    expect(await master.exited()).toEqual({ code: undefined, signal: "SIGKILL" });
  });

  test("guards the rest of a group that stops, after its first process has ended", async () => {
    const master = makeMaster(`(trap '' TERM; : > ready; exec sleep 1000) & wait`);
    await master.start(1, Infinity);
    await until(() => existsSync(file("ready")));
    const group = master.pid ?? 0;
    const forced = new AbortController();
    const stopped = master.stop({ graceMs: 600_000, killWithinMs: 5000, forceStop: forced.signal });
    await until(() => !master.running);
    master.extend(after(0));
    await until(() => livingMembers(group).some(isPaused));
    forced.abort();
    expect(await stopped).toMatchObject({ signal: "SIGTERM" });
  });

  test("is replaced when it is killed, and the new one ends the pause of the old", async () => {
    const master = makeMaster(`while :; do sleep 0.05; done`);
    await master.start(1, 60_000);
    const group = master.pid ?? 0;
    const watchdog = watchdogsOf(group).find((pid) => groupOf(pid) === pid) ?? NaN;
    master.extend(after(0));
    await until(() => isPaused(group));
    process.kill(watchdog, "SIGKILL");
    master.extend(after(60_000));
    await until(() => lines.length === 1);
    expect(master.running).toBe(true);
    expect(watchdogsOf(group)).not.toContain(watchdog);
    await until(() => !isPaused(group));
    master.extend(after(100));
    await until(() => isPaused(group));
    await master.kill(5000);
    await until(() => watchdogsOf(group).length === 0);
  });

  /** A minimal sidecar: starts a process group with a watchdog, prints its ID and waits. */
  const sidecar = `
    const { spawn } = require("node:child_process");
    const [, module, leaseMs] = process.argv;
    const master = spawn("sh", ["-c", "trap '' TERM HUP INT; sleep 1000 & while :; do sleep 0.05; done"], { detached: true, stdio: "ignore" });
    const { ChildWatchdog } = require(module);
    const watchdog = new ChildWatchdog({ monotonicMs: () => 0 }, master.pid, Infinity);
    watchdog.ready.then(() => {
      watchdog.extend(Number(leaseMs));
      process.stdout.write(master.pid + "\\n");
    });
    setInterval(() => {}, 1000);
  `;

  async function startSidecar(
    leaseMs: number,
  ): Promise<{ pid: number; group: number; end: () => void }> {
    const module = fileURLToPath(new URL("child-watchdog.ts", import.meta.url));
    const child = spawn(process.execPath, ["-e", sidecar, module, `${leaseMs}`], {
      stdio: ["ignore", "pipe", "inherit"],
    });
    const group = await new Promise<number>((resolve) => {
      child.stdout.once("data", (data: Buffer) => resolve(Number(data.toString())));
    });
    groups.push(group);
    expect(livingMembers(group).length).toBeGreaterThan(0);
    return { pid: child.pid ?? 0, group, end: () => child.kill("SIGKILL") };
  }

  test("kills the master at once when the sidecar is killed", async () => {
    const { group, end } = await startSidecar(1_000_000);
    end();
    await until(() => livingMembers(group).length === 0);
    await until(() => watchdogsOf(group).length === 0);
  });

  test("pauses the master of a frozen sidecar, and kills it when that sidecar dies", async () => {
    const { pid, group, end } = await startSidecar(1000);
    process.kill(pid, "SIGSTOP");
    await until(() => isPaused(group));
    end();
    await until(() => livingMembers(group).length === 0);
    await until(() => watchdogsOf(group).length === 0);
  });
});

describe("/proc", () => {
  test("a zombie with a running thread counts as running", () => {
    const process = (pid: number, state: string, group: number, threads: string[]) => {
      mkdirSync(file(`${pid}/task`), { recursive: true });
      writeFileSync(file(`${pid}/stat`), `${pid} (x) ${state} 1 ${group} 1 0`);
      for (const [index, thread] of threads.entries()) {
        mkdirSync(file(`${pid}/task/${pid + index}`));
        writeFileSync(
          file(`${pid}/task/${pid + index}/stat`),
          `${pid + index} (x) ${thread} 1 ${group} 1 0`,
        );
      }
    };
    process(10, "Z", 7, ["Z"]);
    process(20, "Z", 7, ["Z", "S"]);
    process(30, "T", 7, ["T"]);
    process(40, "S", 8, ["S"]);
    mkdirSync(file("self"));
    expect(livingMembers(7, directory)).toEqual([20, 30]);
  });

  test("a process name may contain spaces and parentheses", () => {
    expect(parseStat("12 (a) S 9 (b) R 1 77 77 0 -1 4194564 0 0 0 0 0 0 0 0 20 0 1 0 815")).toEqual(
      { state: "R", parent: 1, group: 77, isExiting: true, startTime: 815 },
    );
    expect(parseStat("garbage")).toBeUndefined();
  });

  test("waiting locks and other lines are no held locks", () => {
    const text = [
      "1: POSIX  ADVISORY  WRITE 1234 08:01:131075 0 EOF",
      "1: -> POSIX  ADVISORY  WRITE 99 08:01:131075 0 EOF",
      "2: FLOCK  ADVISORY  READ 5 00:2f:7 0 EOF",
      "3: OFDLCK ADVISORY  WRITE -1 103:02:8 0 EOF",
      "4: LEASE  ACTIVE    READ 6 00:2f:9 0 EOF",
      "",
    ].join("\n");
    expect(parseLocks(text)).toEqual([
      { pid: 1234, isPidCertain: true, device: "08:01", inode: 131075n },
      { pid: 5, isPidCertain: false, device: "00:2f", inode: 7n },
      { pid: -1, isPidCertain: false, device: "103:02", inode: 8n },
    ]);
  });

  test.each([
    [0x801n, "08:01"],
    [0x2fn, "00:2f"],
    [0x10302n, "103:02"],
    [0xfff00000n, "00:fff00"],
  ])("device %s is %s", (device, text) => {
    expect(deviceText(device)).toBe(text);
  });

  test("the holder of a lock is found by device and inode", async () => {
    writeFileSync(file("LOCK"), "");
    expect(lockHolders([directory, join(directory, "gone")])).toEqual([]);
    const holder = spawn("flock", ["-x", file("LOCK"), "sh", "-c", "echo held; exec sleep 1000"], {
      stdio: ["ignore", "pipe", "inherit"],
      detached: true,
    });
    await new Promise((resolve) => holder.stdout.once("data", resolve));
    expect(lockHolders([directory])).toEqual([
      { path: file("LOCK"), pid: holder.pid, isPidCertain: false },
    ]);
    process.kill(-(holder.pid ?? 0), "SIGKILL");
    await until(() => lockHolders([directory]).length === 0);
  });
});
