import { spawn, type ChildProcess } from "node:child_process";
import { once } from "node:events";
import {
  existsSync,
  mkdirSync,
  mkdtempSync,
  readFileSync,
  rmSync,
  statSync,
  writeFileSync,
} from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterEach, beforeEach, describe, expect, jest } from "@jest/globals";
import { podTest as test } from "../tools/pod-test.ts";
import { SystemClock } from "../../sidecar/src/base/system/system-clock.ts";
import { ChildMaster } from "../../sidecar/src/runtime/master/child-master.ts";
import { WatchdogClient } from "../../sidecar/src/runtime/pod/watchdog-client.ts";
import { ContainerMaster } from "../../sidecar/src/runtime/pod/container-master.ts";
import { LinuxProcessTable } from "../../sidecar/src/runtime/pod/process-table.ts";
import { Gate } from "../../sidecar/src/runtime/pod/gate.ts";
import { DatabaseLockout } from "../../sidecar/src/runtime/pod/database-lockout.ts";
import { lockHolders } from "../../sidecar/src/runtime/proc/lock-holders.ts";
import type { Master, MasterDeadlines } from "../../sidecar/src/member/master.ts";
import { livingStatOf } from "../../sidecar/src/runtime/proc/processes.ts";
import { METAMASTER, POD_ENVIRONMENT } from "../cli/member-process.ts";
import { isPaused } from "../tools/processes.ts";
import { until } from "../tools/wait.ts";
import { lockHolder } from "./lock-holder.ts";
import { silent } from "../../sidecar/src/base/testing/silent-logger.ts";

// Tests the contract of `Master` with both implementations, a child process and a container, and
// with real processes that lock a file.
jest.setTimeout(60_000);

const LONG_MS = 600_000;
const gracefully = { graceMs: 20_000, killWithinMs: 20_000 };

const clock = new SystemClock();
let root: string;
let database: string;
let ends: (() => Promise<void>)[];
/** The result of the health check. */
let health: () => Promise<{ readonly ok: boolean; readonly reason: string }>;

beforeEach(() => {
  root = mkdtempSync(join(tmpdir(), "mm-masters-"));
  database = join(root, "db");
  mkdirSync(database);
  ends = [];
  health = async () => ({ ok: true, reason: "healthy" });
});

afterEach(async () => {
  for (const end of ends) await end();
  rmSync(root, { recursive: true, force: true });
});

const holderArgs = (onSigterm: string): string[] => [
  "--no-warnings",
  "-e",
  lockHolder,
  join(database, "LOCK"),
  root,
  onSigterm,
];

function child(onSigterm: string): Master {
  const master = new ChildMaster(
    {
      command: process.execPath,
      args: holderArgs(onSigterm),
      cwd: root,
      env: process.env,
      url: () => "http://127.0.0.1:1",
      member: "m",
      cluster: "c",
      dataDirectory: root,
      lockDirectories: () => [database],
    },
    { clock, logger: silent, probe: () => health() },
  );
  ends.push(async () => await master.kill(20_000));
  return master;
}

/** Starts the master the way a kubelet does: once the gate opens, and again whenever it ends. */
function container(onSigterm: string): Master {
  const gate = new Gate();
  const lockout = new DatabaseLockout(root, []);
  lockout.engage();
  const table = new LinuxProcessTable();
  const socket = join(root, "watchdog.sock");
  const options = ["--socket", socket, "--data", root];
  const watchdogProcess = spawn(process.execPath, [METAMASTER, "watchdog", ...options], {
    stdio: "inherit",
    env: { ...process.env, ...POD_ENVIRONMENT },
  });
  const watchdogEnded = once(watchdogProcess, "exit");
  const watchdog = new WatchdogClient(socket, clock, silent, (pid) => (table.peer = pid));
  const master = new ContainerMaster({
    clock,
    logger: silent,
    probe: () => health(),
    gate,
    lockout,
    table,
    watchdog,
  });
  const over = new AbortController();
  const kubelet = runLikeKubelet(gate, onSigterm, over.signal);
  ends.push(async () => {
    over.abort();
    await kubelet;
    await master.kill(20_000);
    watchdog.close();
    watchdogProcess.kill("SIGKILL");
    await watchdogEnded;
  });
  return master;
}

async function runLikeKubelet(gate: Gate, onSigterm: string, over: AbortSignal): Promise<void> {
  await gate.untilOpen(over).catch(() => undefined);
  while (!over.aborted) {
    const started: ChildProcess = spawn(process.execPath, holderArgs(onSigterm), {
      stdio: "ignore",
      detached: true,
    });
    const onOver = (): void => void started.kill("SIGKILL");
    over.addEventListener("abort", onOver, { once: true });
    await new Promise((resolve) => started.once("exit", resolve));
    over.removeEventListener("abort", onOver);
    await clock.sleep(50);
  }
}

function isAlive(pid: number): boolean {
  return livingStatOf(pid) !== undefined;
}

/** Waits until the master holds its lock. Returns the process ids of the master and its child. */
async function untilLocked(): Promise<readonly number[]> {
  await until(
    "the master holds its lock",
    () => lockHolders([database]).length > 0 && existsSync(join(root, "pids")),
  );
  const pids = readFileSync(join(root, "pids"), "latin1").split(" ").map(Number);
  rmSync(join(root, "pids"));
  return pids;
}

/** Waits until the `Master` has noticed that its databases are open. */
async function untilHealthy(master: Master): Promise<void> {
  const { signal } = new AbortController();
  await until("the master is healthy", async () => (await master.healthy(signal)).ok);
}

/** Checks that no process remains and that the lock is free. */
function expectGone(pids: readonly number[]): void {
  expect(pids.filter((pid) => isAlive(pid))).toEqual([]);
  const held = existsSync(join(database, "LOCK")) && statSync(join(database, "LOCK")).isFile();
  expect(held ? lockHolders([database]) : []).toEqual([]);
}

/** Returns deadlines that pause the master in `ms`. */
function after(ms: number): MasterDeadlines {
  const stopMs = clock.monotonicMs() + ms;
  return { stopMs, deadMs: stopMs + 20_000 };
}

describe.each([
  ["child process", child],
  ["container", container],
])("a master as a %s", (_name, make) => {
  test("can be stopped and extended before its first start", async () => {
    const master = make("graceful");
    expect(master.running).toBe(false);
    await master.exited();
    await master.kill(20_000);
    await master.stop(gracefully);
    master.extend(after(LONG_MS));
    expect(await master.healthy(new AbortController().signal)).toMatchObject({ ok: false });
    expect(master.running).toBe(false);
  });

  test("exits gracefully with its children and can restart", async () => {
    const master = make("graceful");
    for (const epoch of [1, 2]) {
      await master.start(epoch, LONG_MS);
      expect(master.running).toBe(true);
      const pids = await untilLocked();
      await expect(master.start(epoch, LONG_MS)).rejects.toMatchObject({
        code: "MasterStillRunning",
      });
      const exited = master.exited();
      await master.stop(gracefully);
      expectGone(pids);
      expect(master.running).toBe(false);
      await exited;
      expect(existsSync(join(root, "finished"))).toBe(true);
      rmSync(join(root, "finished"));
    }
  });

  test("is killed after the grace period, or at once by a forced stop, if it ignores SIGTERM", async () => {
    const master = make("stubborn");
    const forceStop = AbortSignal.abort(new Error("forced stop"));
    for (const how of [
      { ...gracefully, graceMs: 100 },
      { ...gracefully, graceMs: LONG_MS, forceStop },
    ]) {
      await master.start(1, LONG_MS);
      const pids = await untilLocked();
      await master.stop(how);
      expectGone(pids);
      expect(existsSync(join(root, "finished"))).toBe(false);
    }
  });

  test("is killed with its children, without a graceful exit", async () => {
    const master = make("graceful");
    await master.start(1, LONG_MS);
    const pids = await untilLocked();
    const exited = master.exited();
    await master.kill(20_000);
    expectGone(pids);
    await exited;
    expect([master.running, existsSync(join(root, "finished"))]).toEqual([false, false]);
  });

  test("never gets its lock if it is killed before", async () => {
    const master = make("graceful");
    const starting = master.start(1, LONG_MS);
    starting.catch(() => undefined);
    await master.kill(20_000);
    await starting.catch(() => undefined);
    await master.kill(20_000);
    expect(master.running).toBe(false);
    expectGone([]);
  });

  test("takes its children with it when it ends by itself", async () => {
    const master = make("graceful");
    await master.start(1, LONG_MS);
    const pids = await untilLocked();
    // A container master finds its processes by polling, so it may miss one that ends at once.
    await untilHealthy(master);
    writeFileSync(join(root, "end"), "");
    await until("its first process has ended", () => !isAlive(pids[0] ?? 0));
    await master.kill(20_000);
    await master.exited();
    expectGone(pids);
    expect(master.running).toBe(false);
  });

  test("is paused with its children while its lease has expired, and can be killed then", async () => {
    const master = make("stubborn");
    await master.start(1, LONG_MS);
    const pids = await untilLocked();
    master.extend(after(300));
    await until("it is paused", () => pids.every(isPaused));
    master.extend(after(LONG_MS));
    await until("it continues", () => !pids.some(isPaused));
    expect(master.running).toBe(true);

    master.extend(after(0));
    await until("it is paused again", () => pids.every(isPaused));
    await master.kill(20_000);
    expectGone(pids);
  });

  test("keeps running when its lease is extended", async () => {
    const master = make("graceful");
    await master.start(1, 5000);
    master.extend(after(LONG_MS));
    const pids = await untilLocked();
    await clock.sleep(5500);
    expect([master.running, pids.some(isPaused)]).toEqual([true, false]);
  });

  test("reports the result of its health check, or its error", async () => {
    const master = make("graceful");
    await master.start(1, LONG_MS);
    await untilLocked();
    const { signal } = new AbortController();
    await untilHealthy(master);
    expect(await master.healthy(signal)).toEqual({ ok: true, reason: "healthy" });
    health = async () => ({ ok: false, reason: "unhealthy" });
    expect(await master.healthy(signal)).toEqual({ ok: false, reason: "unhealthy" });
    health = () => Promise.reject(new Error("no response"));
    expect(await master.healthy(signal)).toEqual({ ok: false, reason: "no response" });
  });
});
