import { spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { expect, test } from "@jest/globals";
import { watchdogMessageBytes, watchdogScript } from "./child-watchdog-script.ts";

test("after a suspension that lasts past the deadline the watchdog kills the master", async () => {
  const directory = mkdtempSync(join(tmpdir(), "mm-watchdog-"));
  const uptime = join(directory, "uptime");
  writeFileSync(uptime, "1000.00 0.00\n");
  const master = spawn("sleep", ["1000"], { detached: true, stdio: "ignore" });
  const script = watchdogScript.replaceAll("/proc/uptime", uptime);
  const watchdog = spawn("/bin/sh", ["-c", script, "test", String(master.pid)]);
  try {
    await once(watchdog.stdout, "data");
    watchdog.stdin.write("until 160000".padEnd(watchdogMessageBytes));
    // The timers stand still, the uptime does not.
    setTimeout(() => writeFileSync(uptime, "4600.00 0.00\n"), 500);
    const [, signal] = (await once(master, "exit")) as [number | null, string | null];
    expect(signal).toBe("SIGKILL");
  } finally {
    master.kill("SIGKILL");
    watchdog.kill("SIGKILL");
    rmSync(directory, { recursive: true });
  }
});
