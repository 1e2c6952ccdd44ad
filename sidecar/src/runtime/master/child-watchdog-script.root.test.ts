import { spawn, type ChildProcess } from "node:child_process";
import { once } from "node:events";
import {
  closeSync,
  mkdtempSync,
  openSync,
  readFileSync,
  rmSync,
  writeFileSync,
  writeSync,
} from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterEach, describe, expect, test } from "@jest/globals";
import { SystemClock } from "../../base/system/system-clock.ts";
import { deadlineRecord, watchdogScript } from "./child-watchdog-script.ts";
import { ChildWatchdog } from "./child-watchdog.ts";
import { livingMembers, parseStat } from "../proc/processes.ts";

const clock = new SystemClock();
const ends: (() => unknown)[] = [];

afterEach(() => {
  for (const end of ends.splice(0)) end();
});

function startMaster(): ChildProcess {
  const master = spawn("sleep", ["1000"], { detached: true, stdio: "ignore" });
  ends.push(() => master.kill("SIGKILL"));
  return master;
}

function isPaused({ pid }: ChildProcess): boolean {
  return parseStat(readFileSync(`/proc/${pid}/stat`, "latin1"))?.state === "T";
}

async function untilPaused(master: ChildProcess): Promise<void> {
  while (!isPaused(master)) await clock.sleep(5);
}

async function untilGone(group: number): Promise<void> {
  while (livingMembers(group).length > 0) await clock.sleep(10);
}

/**
 * The script with an uptime that the test sets, at first 1000 s. `sleep` replaces the command: one
 * that never ends shows that no timer was needed.
 */
async function startScript(shell: readonly string[], deadline: number | "forever", sleep: string) {
  const directory = mkdtempSync(join(tmpdir(), "mm-watchdog-"));
  const uptime = join(directory, "uptime");
  const file = openSync(join(directory, "deadline"), "w+");
  const setUptime = (seconds: number): void =>
    writeFileSync(uptime, `${seconds}.00 0.00\n`, { flag: "r+" });
  const write = (record: string): void => void writeSync(file, record, 0);
  writeFileSync(uptime, "1000.00 0.00\n");
  write(deadlineRecord(deadline));
  const master = startMaster();
  const script = watchdogScript.replace("/proc/uptime", uptime).replace("  sleep ", `  ${sleep} `);
  const [command = "", ...args] = shell;
  const watchdog = spawn(command, [...args, "-c", script, "test", `${master.pid}`], {
    detached: true,
    stdio: ["pipe", "pipe", "inherit", file],
  });
  // The script may read its end from the file, and exit before it is woken.
  watchdog.stdin?.on("error", () => undefined);
  const group = watchdog.pid ?? NaN;
  ends.push(() => {
    if (livingMembers(group).length > 0) process.kill(-group, "SIGKILL");
    closeSync(file);
    rmSync(directory, { recursive: true });
  });
  // The shell, its timer and its reader.
  while (livingMembers(group).length < 3) await clock.sleep(5);
  return { master, stdin: watchdog.stdin, group, setUptime, write };
}

/** `make test-system` installs BusyBox. */
const shells = [["dash"], ["bash"], ["busybox", "sh"]];

describe.each(shells.map((shell) => [shell.join(" "), shell] as const))("in %s", (_name, shell) => {
  const endless = "sleep 1000";

  test.each([160_000, "forever"] as const)(
    "an earlier deadline than %s wakes it",
    async (first) => {
      const { master, stdin, group, write } = await startScript(shell, first, endless);
      write(deadlineRecord(100_000));
      stdin?.write("\n");
      await untilPaused(master);
      stdin?.end();
      expect(await once(master, "exit")).toEqual([null, "SIGKILL"]);
      await untilGone(group);
    },
  );

  test("the end of the sidecar wakes it", async () => {
    const { master, stdin, group } = await startScript(shell, "forever", endless);
    stdin?.end();
    expect(await once(master, "exit")).toEqual([null, "SIGKILL"]);
    await untilGone(group);
  });

  test("it pauses after a suspension that lasts past the deadline, until a later one", async () => {
    const { master, setUptime, write } = await startScript(shell, 100_005, "sleep");
    setUptime(4600);
    await untilPaused(master);
    write(deadlineRecord(460_100));
    while (isPaused(master)) await clock.sleep(5);
    expect(master.signalCode).toBeNull();
  });

  test.each([
    ["a deadline that was moved while it slept", deadlineRecord(460_100)],
    ["a record that is half written", `${"1".padEnd(16)}${"460100".padEnd(16)}\n`],
  ])("it doesn't pause for %s", async (_what, record) => {
    const { master, stdin, group, setUptime, write } = await startScript(shell, 100_100, endless);
    write(record);
    setUptime(4600);
    stdin?.write("\n");
    await clock.sleep(50);
    write(deadlineRecord("end"));
    stdin?.end("\n");
    await untilGone(group);
    master.kill("SIGTERM");
    expect(await once(master, "exit")).toEqual([null, "SIGTERM"]);
  });

  test("the last of many deadlines counts", async () => {
    const master = startMaster();
    const watchdog = new ChildWatchdog(clock, master.pid ?? NaN, Infinity, shell);
    await watchdog.ready;
    for (let count = 0; count < 1000; count++) {
      watchdog.extend(clock.monotonicMs() + 600_000 + (count % 7) * 100);
    }
    const deadlineMs = clock.monotonicMs() + 150;
    watchdog.extend(deadlineMs);
    await untilPaused(master);
    // The uptime has hundredths of a second.
    expect(clock.monotonicMs()).toBeGreaterThan(deadlineMs - 30);
    while (!watchdog.hasPaused) await clock.sleep(5);
    watchdog.dismiss();
    await untilGone(watchdog.pid ?? NaN);
  });
});
