import { spawn, spawnSync, type ChildProcess } from "node:child_process";
import {
  closeSync,
  existsSync,
  openSync,
  readdirSync,
  readFileSync,
  rmSync,
  statSync,
} from "node:fs";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { expect, jest, test as anyTest } from "@jest/globals";
import { podTest as test } from "../tools/pod-test.ts";
import { variants } from "../tools/all-tests.ts";
import { slowTest } from "../tools/slow-test.ts";
import { listKeys, put } from "./key-value.ts";
import { MasterContainer } from "./master-container.ts";
import {
  KV_MASTER,
  MemberProcess,
  METAMASTER,
  POD_ENVIRONMENT,
  type MemberOptions,
} from "./member-process.ts";
import { WatchdogContainer } from "./watchdog-container.ts";
import { TestCluster } from "./test-cluster.ts";
import { freePort } from "../tools/free-port.ts";
import { untilExited, untilPaused } from "../tools/processes.ts";
import { until } from "../tools/wait.ts";

jest.setTimeout(180_000);

const cluster = new TestCluster();

interface Pod {
  readonly member: MemberProcess;
  readonly master: MasterContainer;
  readonly watchdog: WatchdogContainer;
}

function pod(name: string, more: Partial<MemberOptions> = {}): Pod {
  const member = cluster.member(name, more);
  const watchdog = cluster.endsWithTest(new WatchdogContainer(member));
  member.startSidecar();
  return { member, master: startMaster(member), watchdog };
}

function startMaster(member: MemberProcess): MasterContainer {
  return cluster.endsWithTest(new MasterContainer(member));
}

async function untilHeld({ member, master }: Pod): Promise<void> {
  await until("the master's process waits", () => master.isHeld, { details: () => member.output });
}

async function write(member: MemberProcess, ...rows: string[]): Promise<void> {
  const url = await member.masterUrl();
  for (const row of rows) await put(url, row, "v");
}

async function rowsOf(member: MemberProcess): Promise<readonly string[]> {
  return await listKeys(await member.masterUrl());
}

test("a standby locks its database against every master until it takes over", async () => {
  const a = pod("alpha");
  await a.member.untilRole("Primary");
  await write(a.member, "a", "b");
  const b = pod("beta");
  await b.member.untilRole("Standby");
  await untilHeld(b);
  // A master that comes earlier is killed instead, and prints nothing.
  const lock = join(b.member.database, "LOCK");
  await until("the new database is locked", () => existsSync(lock));
  const forced = spawnSync(
    process.execPath,
    [KV_MASTER, "--db", b.member.database, "--port", "0"],
    {
      encoding: "utf8",
      timeout: 20_000,
    },
  );
  expect(forced.status).not.toBe(0);
  expect(forced.stderr).toMatch(/LOCK/);
  const { pid } = a.master;
  a.member.signal("SIGKILL");
  await a.master.end();
  if (pid !== undefined) await untilExited(pid);
  expect(await rowsOf(b.member)).toEqual(["a", "b"]);
  expect(statSync(join(a.member.database, "LOCK")).isDirectory()).toBe(true);
});

test("the master of a frozen sidecar is paused, and killed once that sidecar finds itself replaced", async () => {
  const a = pod("alpha");
  await a.member.untilRole("Primary");
  await write(a.member, "a");
  const b = pod("beta");
  await b.member.untilRole("Standby");
  const { pid } = a.master;
  if (pid === undefined) throw new Error("The master is not running");
  a.member.signal("SIGSTOP");
  await untilPaused(pid);
  expect(await rowsOf(b.member)).toEqual(["a"]);
  await write(b.member, "b");
  a.member.signal("SIGCONT");
  await untilExited(pid);
  await a.member.untilRole("Standby");
  // The container restarts, and its process waits again.
  await untilHeld(a);
  expect(await listKeys(await b.member.masterUrl())).toEqual(["a", "b"]);
});

/** Starts a primary with one row. */
async function primary(
  name: string,
  more: Partial<MemberOptions> = {},
): Promise<Pod & { readonly pid: number }> {
  const found = pod(name, more);
  await found.member.untilRole("Primary");
  await write(found.member, "a");
  const { pid } = found.master;
  if (pid === undefined) throw new Error("The master is not running");
  return { ...found, pid };
}

const isLockedOut = (member: MemberProcess): boolean =>
  statSync(join(member.database, "LOCK"), { throwIfNoEntry: false })?.isDirectory() === true;

/** The kill comes before the lockout, because that writes to a disk which may hang. */
async function untilFenced(old: { pid: number; member: MemberProcess }): Promise<void> {
  await untilExited(old.pid);
  await until("the databases are locked", () => isLockedOut(old.member), { timeoutMs: 2000 });
}

test("the watchdog stops the master of a killed sidecar, which ships the last writes when it restarts", async () => {
  // As in a pod, the port stays: the master's process gets it before the new sidecar starts.
  const a = await primary("alpha", { lease: "60s", address: `127.0.0.1:${await freePort()}` });
  a.member.signal("SIGKILL");
  await untilFenced(a);
  await a.member.ended;
  a.member.startSidecar();
  expect(await rowsOf(a.member)).toEqual(["a"]);
  await write(a.member, "b");
});

test("a paused master continues if no other member has taken over", async () => {
  const a = await primary("alpha");
  a.member.signal("SIGSTOP");
  await untilPaused(a.pid);
  a.member.signal("SIGCONT");
  await write(a.member, "b");
  expect([a.master.pid, a.master.starts]).toEqual([a.pid, 1]);
});

test("the master survives a restart of the watchdog", async () => {
  const a = await primary("alpha", { lease: "30s" });
  a.watchdog.signal("SIGKILL");
  await a.watchdog.untilReconnected();
  expect(a.member.output).toContain("Lost the watchdog");
  await write(a.member, "b");
  expect([a.master.pid, a.master.starts]).toEqual([a.pid, 1]);
  a.member.signal("SIGKILL");
  await untilExited(a.pid);
});

test.each(variants<NodeJS.Signals>(["SIGSTOP"], ["SIGKILL"]))(
  "the sidecar stops its master when the watchdog is down for a whole lease after %s",
  async (signal) => {
    const a = await primary("alpha", { lease: "6s" });
    const b = pod("beta", { lease: "6s" });
    await b.member.untilRole("Standby");
    if (signal === "SIGKILL") await a.watchdog.end();
    else a.watchdog.signal(signal);
    await untilFenced(a);
    await a.member.untilLogs("the watchdog doesn't answer, killing the master");
    // Alpha tries to restart its master in place, but can't without a watchdog.
    await a.master.stop();
    await a.member.stop();
    expect(await rowsOf(b.member)).toEqual(["a"]);
  },
);

slowTest("sidecar and watchdog are killed together: a new watchdog stops the master", async () => {
  const a = await primary("alpha", { lease: "6s" });
  const b = pod("beta", { lease: "6s" });
  await b.member.untilRole("Standby");
  a.member.signal("SIGKILL");
  await a.watchdog.end();
  await a.member.ended;
  process.kill(a.pid, 0);
  a.watchdog.start();
  await untilFenced(a);
  expect(await rowsOf(b.member)).toEqual(["a"]);
});

slowTest(
  "sidecar and watchdog are killed together: a new sidecar stops the master and waits for a watchdog",
  async () => {
    const a = await primary("alpha");
    a.member.signal("SIGKILL");
    await a.watchdog.end();
    await a.member.ended;
    a.member.startSidecar();
    await untilExited(a.pid);
    await a.member.untilLogs("can't run without a watchdog");
    expect(isLockedOut(a.member)).toBe(true);
    a.watchdog.start();
    expect(await rowsOf(a.member)).toEqual(["a"]);
  },
);

slowTest("a standby without a watchdog is ineligible until the watchdog is back", async () => {
  const a = await primary("alpha", { lease: "3s" });
  const b = pod("beta", { lease: "3s" });
  await b.member.untilRole("Standby");
  await b.watchdog.end();
  a.member.signal("SIGKILL");
  await a.master.end();
  await b.member.untilLogs("Lost the watchdog");
  await sleep(10_000);
  expect(await b.member.status()).toMatchObject({ role: "Standby", epoch: 1 });
  expect(b.master.isHeld).toBe(true);
  b.watchdog.start();
  expect(await rowsOf(b.member)).toEqual(["a"]);
});

test("the watchdog of a deleted pod ends after its sidecar", async () => {
  const a = await primary("alpha", { lease: "60s" });
  const ended = a.watchdog.stop();
  await write(a.member, "b");
  await a.master.stop();
  await a.member.stop();
  expect(await ended).toBe(0);
});

test("a sidecar without the socket of a watchdog does not start", async () => {
  expect(
    await cluster.member("alpha", { environment: POD_ENVIRONMENT }).cli("sidecar"),
  ).toMatchObject({
    code: 2,
    err: expect.stringContaining("needs `watchdogSocket`"),
  });
});

slowTest("a crashed master restarts in place without a new epoch", async () => {
  // The default lease of these tests may expire on a busy machine, which would be a new epoch.
  const a = pod("alpha", { lease: "60s" });
  await a.member.untilRole("Primary");
  await write(a.member, "a");
  const { pid } = a.master;
  if (pid === undefined) throw new Error("The master is not running");
  const before = (await a.member.status())?.["epoch"];
  process.kill(pid, "SIGKILL");
  await untilExited(pid);
  await a.member.untilLogs("Restarting the master in place");
  expect(await rowsOf(a.member)).toEqual(["a"]);
  expect((await a.member.status())?.["epoch"]).toBe(before);
});

slowTest("a deleted pod ships its last writes and hands over at once", async () => {
  const a = pod("alpha", { lease: "60s" });
  await a.member.untilRole("Primary");
  const b = pod("beta", { lease: "60s" });
  await b.member.untilRole("Standby");
  await write(a.member, "a");
  await a.master.stop();
  expect(await a.member.stop()).toEqual({ code: 0, signal: null });
  expect(await rowsOf(b.member)).toEqual(["a"]);
});

slowTest(
  "two switchovers return the leadership to the first member without losing a row",
  async () => {
    const a = pod("alpha", { lease: "60s" });
    await a.member.untilRole("Primary");
    await write(a.member, "a");
    const b = pod("beta", { lease: "60s" });
    await b.member.untilRole("Standby");
    expect(await a.member.cli("switchover", "--to", "beta")).toMatchObject({ code: 0 });
    expect(await rowsOf(b.member)).toEqual(["a"]);
    await a.member.untilRole("Standby");
    await write(b.member, "b");
    expect(await b.member.cli("switchover", "--to", "alpha")).toMatchObject({ code: 0 });
    expect(await rowsOf(a.member)).toEqual(["a", "b"]);
  },
);

const asRoot = process.getuid?.() === 0 ? test : anyTest.skip;
asRoot(
  "the successor of a pod that was deleted by force waits until the old pod has released the volume",
  async () => {
    const a = pod("alpha", { lease: "60s" });
    await a.member.untilRole("Primary");
    await write(a.member, "a");
    const log = openSync(join(cluster.root, "successor.log"), "a");
    const output = (): string => readFileSync(join(cluster.root, "successor.log"), "utf8");
    const command = [process.execPath, METAMASTER, ...a.member.sidecarArguments];
    const successor = spawn(
      "unshare",
      ["--pid", "--fork", "--mount-proc", "--kill-child", ...command],
      {
        stdio: ["ignore", log, log],
        env: { ...process.env, ...POD_ENVIRONMENT },
      },
    );
    closeSync(log);
    const ended = new Promise((resolve) => successor.once("exit", resolve));
    try {
      const waits = async (): Promise<boolean> => output().includes("waiting for it to exit");
      await until("it waits", waits, { details: output });
      await write(a.member, "b");
      expect((await a.member.status())?.["role"]).toBe("Primary");
      await a.master.stop();
      expect(await a.member.stop()).toEqual({ code: 0, signal: null });
      await until("the successor continues", () => output().includes("listens on http"), {
        details: output,
      });
    } finally {
      successor.kill("SIGKILL");
      await ended;
    }
    a.member.startSidecar();
    startMaster(a.member);
    expect(await rowsOf(a.member)).toEqual(["a", "b"]);
  },
);

function podWithHoldStart(name: string): Omit<Pod, "watchdog"> {
  const member = cluster.member(name, { more: "gate: HoldStart", lease: "60s" });
  cluster.endsWithTest(new WatchdogContainer(member));
  member.startSidecar();
  return { member, master: cluster.endsWithTest(new MasterContainer(member, "HoldStart")) };
}

test("with HoldStart, the master's container starts only on the primary, and is locked out after its term", async () => {
  const a = podWithHoldStart("alpha");
  await a.member.untilRole("Primary");
  await write(a.member, "a");
  expect(await (await fetch(`${a.member.url}/v1/gate`)).json()).toMatchObject({
    open: true,
    role: "Primary",
  });
  const b = podWithHoldStart("beta");
  await b.member.untilRole("Standby");
  const refused = await fetch(`${b.member.url}/v1/gate?waitSeconds=0`);
  expect([refused.status, await refused.json()]).toMatchObject([
    503,
    { open: false, role: "Standby" },
  ]);
  expect((await fetch(`${b.member.url}/livez`)).status).toBe(200);
  expect(b.master.starts).toBe(0);
  expect(await a.member.cli("switchover", "--to", "beta")).toMatchObject({ code: 0 });
  expect(await rowsOf(b.member)).toEqual(["a"]);
  // The start-up probe has succeeded before, so the container restarts, and fails each time.
  await until("the old master has failed to start", () => a.master.starts > 2);
  expect(isLockedOut(a.member)).toBe(true);
});

asRoot(
  "a member writes nothing while a master of an earlier pod, invisible in its namespace, still runs",
  async () => {
    // On a busy machine a shorter lease ends before the clean stop.
    const a = pod("alpha", { lease: "6s" });
    await a.member.untilRole("Primary");
    await write(a.member, "a");
    await a.master.stop();
    await a.member.stop();
    await a.watchdog.end();
    const oldMaster = await startUnlockedMaster(a.member);
    try {
      const before = filesOf(a.member.database);
      a.member.startSidecarInNamespace();
      await a.member.untilProblem("Sync", "MasterWillNotDie", /in another PID namespace/);
      expect(await a.member.status()).toMatchObject({ role: "Syncing" });
      expect(oldMaster.exitCode ?? oldMaster.signalCode).toBeNull();
      expect(filesOf(a.member.database)).toEqual(before);
    } finally {
      oldMaster.kill("SIGKILL");
    }
    // That master has changed an extra file, its SESSION_ID, after a clean stop.
    await a.member.untilLogs("Syncing -> Standby: the disk is repaired");
    // The sidecar in the namespace can't see a master of this test, so another one replaces it.
    await a.member.end();
    a.watchdog.start();
    a.member.startSidecar();
    startMaster(a.member);
    expect(await rowsOf(a.member)).toEqual(["a"]);
  },
);

/**
 * Removes the lock of the dead sidecar and starts a master. Retries, because the watchdog may lock
 * the database once more.
 */
async function startUnlockedMaster(member: MemberProcess): Promise<ChildProcess> {
  const logFile = join(cluster.root, "old-master.log");
  let master: ChildProcess | undefined;
  await until("the master has opened its database", () => {
    if (master !== undefined && master.exitCode === null) {
      return readFileSync(logFile, "utf8").includes("kv-master listens");
    }
    rmSync(join(member.database, "LOCK"), { recursive: true, force: true });
    const log = openSync(logFile, "w");
    master = spawn(process.execPath, [KV_MASTER, "--db", member.database, "--port", "0"], {
      stdio: ["ignore", log, log],
    });
    closeSync(log);
    return undefined;
  });
  if (master === undefined) throw new Error("The master is not running");
  return master;
}

function filesOf(directory: string): readonly string[] {
  return readdirSync(directory)
    .filter((name) => name !== "LOCK" && !name.startsWith("LOG"))
    .map((name) => {
      const { ino, size } = statSync(join(directory, name));
      return `${name} ${ino} ${size}`;
    });
}
