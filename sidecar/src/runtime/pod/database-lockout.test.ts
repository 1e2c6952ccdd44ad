import {
  existsSync,
  linkSync,
  mkdirSync,
  mkdtempSync,
  openSync,
  readdirSync,
  rmdirSync,
  statSync,
  writeFileSync,
  closeSync,
} from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { execFileSync, spawn, type ChildProcess } from "node:child_process";
import { afterEach, beforeEach, expect, jest, test } from "@jest/globals";
import { SystemClock } from "../../base/system/system-clock.ts";
import { ContainerMaster } from "./container-master.ts";
import { lockOutAndKill, masterProcesses } from "./container-signals.ts";
import { Gate } from "./gate.ts";
import { DatabaseLockout } from "./database-lockout.ts";
import { LinuxProcessTable } from "./process-table.ts";
import { silent } from "../../base/testing/silent-logger.ts";
import { problemText, testProblems } from "../../base/testing/test-problems.ts";

let root: string;
let path: string;
let lock: string;
let lockout: DatabaseLockout;
let children: ChildProcess[];

beforeEach(() => {
  root = mkdtempSync(join(tmpdir(), "metamaster-lockout-"));
  path = join(root, "db");
  lock = join(path, "LOCK");
  lockout = new DatabaseLockout(root, []);
  children = [];
});

afterEach(() => {
  for (const child of children) child.kill("SIGKILL");
  execFileSync("rm", ["-rf", root]);
});

/** Has the file open as its standard input, and locks it (flock) if told so. */
async function opener(file: string, locks: boolean): Promise<number> {
  const descriptor = openSync(file, "r+");
  const child = spawn(
    "/bin/sh",
    // In a PID namespace, /proc/locks omits a lock whose process has ended.
    ["-c", `exec ${locks ? "flock --no-fork /dev/stdin" : ""} sh -c 'echo ready; exec sleep 100'`],
    {
      stdio: [descriptor, "pipe", "ignore"],
    },
  );
  closeSync(descriptor);
  children.push(child);
  await new Promise((resolve) => child.stdout?.once("data", resolve));
  if (child.pid === undefined) throw new Error("no process");
  return child.pid;
}

function containerMaster(
  locks: DatabaseLockout,
  clock = new SystemClock(),
  table = new LinuxProcessTable(),
): ContainerMaster {
  return new ContainerMaster({
    clock,
    logger: silent,
    probe: async () => ({ ok: true, reason: "" }),
    gate: new Gate(),
    lockout: locks,
    table,
    watchdog: {
      extend: () => undefined,
      checkAnswers: async () => true,
      untilAcknowledged: async () => undefined,
      reportMasterStopped: () => undefined,
      untilMs: Infinity,
      unavailableReason: undefined,
    },
  });
}

/** Without the spare directory. */
const displaced = (): string[] =>
  readdirSync(join(root, ".metamaster/locks")).filter((name) => !name.endsWith(".lockout"));

/** As a standby has it. */
function copyOfDatabase(directory: string, names = ["CURRENT", "IDENTITY"]): string {
  mkdirSync(directory, { recursive: true });
  for (const name of names) writeFileSync(join(directory, name), "");
  return join(directory, "LOCK");
}

test("every database is locked out, but no checkpoint and nothing that is excluded", () => {
  const locks = [
    copyOfDatabase(join(root, "shards/7")),
    copyOfDatabase(root),
    copyOfDatabase(join(root, "checkpoint"), ["CURRENT"]),
    copyOfDatabase(join(root, "cache/db")),
  ];
  lockout = new DatabaseLockout(root, ["cache"]);
  lockout.engage();
  expect(locks.map(existsSync)).toEqual([true, true, false, false]);
  lockout.release();
  expect(locks.filter(existsSync)).toEqual([]);
});

test("the lockout leaves another program's LOCK alone if that has data", () => {
  const other = join(root, "blobs/LOCK");
  copyOfDatabase(other, ["x"]);
  lockout.engage();
  lockout.release();
  expect(readdirSync(other)).toEqual(["x"]);
});

test("a database that reaches a standby later is locked out, and a process that has opened it is killed", async () => {
  const master = containerMaster(lockout);
  await master.kill(1000);
  writeFileSync(copyOfDatabase(path), "");
  await opener(lock, true);
  const ended = new AbortController();
  const guarding = master.guard(testProblems(), ended.signal);
  await new Promise((resolve) => children[0]?.once("exit", resolve));
  ended.abort();
  await guarding;
  expect(statSync(lock).isDirectory()).toBe(true);
});

test("no database can be opened during the lockout; afterwards no trace is left", () => {
  mkdirSync(path);
  closeSync(openSync(lock, "w"));
  lockout.engage();
  expect(() => openSync(lock, "w")).toThrow("EISDIR");
  lockout.release();
  expect(statSync(lock).isFile()).toBe(true);
  expect(readdirSync(path)).toEqual(["LOCK"]);
  expect(displaced()).toEqual([]);
});

test("the directory is kept for the next lockout, because a full disk has no room for a new one", () => {
  copyOfDatabase(path);
  lockout.engage();
  const { ino } = statSync(lock);
  lockout.release();
  writeFileSync(lock, "");
  new DatabaseLockout(root, []).engage();
  expect(statSync(lock).ino).toBe(ino);
});

test("a LOCK with two names, left by a process killed during the release, is displaced once", () => {
  mkdirSync(path);
  writeFileSync(lock, "");
  const { ino } = statSync(lock);
  lockout.engage();
  rmdirSync(lock);
  linkSync(join(root, ".metamaster/locks", String(displaced()[0])), lock);
  lockout.engage();
  expect(statSync(lock).isDirectory()).toBe(true);
  expect(displaced()).toEqual([expect.stringMatching(`-${ino}$`)]);
  lockout.release();
  expect(statSync(lock)).toMatchObject({ ino, nlink: 1 });
});

test("a directory displaced because sidecar and watchdog locked out at the same time does no harm", () => {
  mkdirSync(path);
  writeFileSync(lock, "");
  const { ino } = statSync(lock);
  lockout.engage();
  mkdirSync(join(root, ".metamaster/locks", "meta-123"));
  lockout.release();
  expect(statSync(lock).ino).toBe(ino);
});

class OnFullDisk extends DatabaseLockout {
  override engage(): void {
    throw new Error("no space is left");
  }
}

test("the master is killed even if the lockout fails", async () => {
  mkdirSync(path);
  writeFileSync(lock, "");
  const pid = await opener(lock, true);
  const full = new OnFullDisk(root, []);
  const { killed, lockoutError } = lockOutAndKill([], full, new LinuxProcessTable());
  expect(lockoutError).toMatchObject({ message: "no space is left" });
  expect(killed.map((each) => each.pid)).toEqual([pid]);
  await new Promise((resolve) => children[0]?.once("exit", resolve));
  expect(full.holders()).toEqual([]);
});

test.each([
  { fails: false, isOpen: true },
  { fails: true, isOpen: true },
  { fails: true, isOpen: false },
])(
  "a standby kills the holder of a new database, and reports a failed lockout: %j",
  async ({ fails, isOpen }) => {
    const clock = new SystemClock();
    const table = new LinuxProcessTable();
    const signal = jest.spyOn(table, "signal");
    const master = containerMaster(lockout, clock, table);
    await master.kill(1000);
    writeFileSync(copyOfDatabase(path), "");
    const holders = isOpen ? [await opener(lock, true)] : [];
    // A file in place of the folder makes the lockout fail.
    if (fails) writeFileSync(join(root, ".metamaster"), "");

    // The guard runs two rounds, between three pauses. The clock jumps, because only a
    // lasting failure is reported.
    const ended = new AbortController();
    const problems = testProblems();
    let reported: string | undefined;
    jest
      .spyOn(clock, "sleep")
      .mockResolvedValueOnce()
      .mockImplementationOnce(async () => {
        jest.spyOn(clock, "monotonicMs").mockReturnValue(Number.MAX_SAFE_INTEGER);
      })
      .mockImplementation(async () => {
        reported = problemText(problems);
        ended.abort();
      });
    await master.guard(problems, ended.signal);

    expect(new Set(signal.mock.calls.map(([{ pid }]) => pid))).toEqual(new Set(holders));
    expect(reported !== undefined).toBe(fails);
  },
);

test("a database that can't be locked out leaves no other one open", () => {
  expect(() => withBrokenDisk().engage()).toThrow("ENAMETOOLONG");
  expect(statSync(lock).isDirectory()).toBe(true);
});

/** Two databases. The `LOCK` of one can't be checked, as on a failing disk: its path is too long. */
function withBrokenDisk(): DatabaseLockout {
  const levels = `${"d".repeat(200)}/`.repeat(19);
  const other = join(root, levels + "d".repeat(4092 - root.length - levels.length));
  mkdirSync(other, { recursive: true });
  execFileSync("touch", ["LOCK"], { cwd: other });
  mkdirSync(join(root, levels, "later"));
  path = join(root, levels, "later");
  lock = join(path, "LOCK");
  writeFileSync(lock, "");
  return lockout;
}

test("a LOCK that can't be checked does not save the processes of the others", async () => {
  const broken = withBrokenDisk();
  const pids = [await opener(lock, true), await opener(lock, false)];
  expect(() => broken.holders()).toThrow("ENAMETOOLONG");
  const { killed, lockoutError } = lockOutAndKill([], broken, new LinuxProcessTable());
  expect(new Set(killed.map((each) => each.pid))).toEqual(new Set(pids));
  expect(lockoutError).toBeDefined();
  await Promise.all(children.map((child) => new Promise((resolve) => child.once("exit", resolve))));
});

test("a standby kills the holder of a new database, although another LOCK can't be checked", async () => {
  const clock = new SystemClock();
  const table = new LinuxProcessTable();
  const signal = jest.spyOn(table, "signal");
  const master = containerMaster(lockout, clock, table);
  await master.kill(1000);
  withBrokenDisk();
  const holder = await opener(lock, true);

  // The guard runs one round, between two pauses.
  const ended = new AbortController();
  jest
    .spyOn(clock, "sleep")
    .mockResolvedValueOnce()
    .mockImplementation(async () => ended.abort());
  await master.guard(testProblems(), ended.signal);
  expect(new Set(signal.mock.calls.map(([{ pid }]) => pid))).toEqual(new Set([holder]));
});

test("a stop fails while a LOCK can't be checked, because its holder is unknown", async () => {
  const broken = withBrokenDisk();
  await opener(lock, true);
  const master = containerMaster(broken);
  const how = { graceMs: 0, killWithinMs: 200 };
  await expect(master.stop(how)).rejects.toMatchObject({
    code: "MasterWillNotDie",
    message: expect.stringContaining("ENAMETOOLONG"),
  });
  expect(broken.lockHoldersAndFiles().holders).toEqual([]);
});

test("the release restores the same LOCK file, the newest of several: a holder we can't see keeps it locked", () => {
  copyOfDatabase(path);
  const inodes = [1, 2].map(() => {
    writeFileSync(lock, "");
    const { ino } = statSync(lock);
    lockout.engage();
    // Another process creates a new one.
    rmdirSync(lock);
    return ino;
  });
  lockout.engage();
  expect(displaced()).toHaveLength(2);
  lockout.release();
  expect(statSync(lock).ino).toBe(inodes[1]);
  expect(displaced()).toEqual([]);
});

test("a process that held the LOCK is still found, and the release is refused until it lets go", async () => {
  mkdirSync(path);
  writeFileSync(lock, "");
  await opener(lock, true);
  expect(lockout.holders()).toHaveLength(1);
  lockout.engage();
  expect(statSync(lock).isDirectory()).toBe(true);
  expect(lockout.holders()).toHaveLength(1);
  expect(() => lockout.release()).toThrow("still holds");
});

test("a process that has the LOCK open without locking it belongs to the master, too", async () => {
  mkdirSync(path);
  writeFileSync(lock, "");
  const pid = await opener(lock, false);
  lockout.engage();
  expect(lockout.holders()).toEqual([]);
  expect(masterProcesses([], lockout, new LinuxProcessTable()).map((each) => each.pid)).toContain(
    pid,
  );
});

test("a person's files beside the displaced locks stay", () => {
  mkdirSync(path);
  writeFileSync(lock, "");
  lockout.engage();
  const folder = join(root, ".metamaster/locks");
  mkdirSync(join(folder, "rescued-1"));
  const own = ["rows.txt", "db-2026", "rescued-1/rows.txt"].map((name) => join(folder, name));
  for (const each of own) writeFileSync(each, "mine");
  lockout.release();
  expect(own.filter((each) => !existsSync(each))).toEqual([]);
  expect(statSync(lock).size).toBe(0);
});
