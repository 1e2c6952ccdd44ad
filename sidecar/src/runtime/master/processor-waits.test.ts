import { afterEach, expect, test } from "@jest/globals";
import { spawn, type ChildProcess } from "node:child_process";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import { ProcessorWaits } from "./processor-waits.ts";

const SPIN = 'i=0; while [ "$i" -lt 50000000 ]; do i=$((i + 1)); done';
const children: ChildProcess[] = [];

afterEach(endAll);

async function endAll(): Promise<void> {
  const running = children.splice(0).filter((child) => child.kill("SIGKILL"));
  await Promise.all(running.map((child) => once(child, "exit")));
}

/** All of them share one processor. */
async function start(script: string): Promise<number> {
  const cpu = /^Cpus_allowed_list:\s*(\d+)/m.exec(readFileSync("/proc/self/status", "utf8"))?.[1];
  const child = spawn("taskset", ["-c", cpu ?? "0", "sh", "-c", `echo; ${script}`]);
  children.push(child);
  await once(child.stdout, "data");
  return child.pid ?? 0;
}

async function until(isDone: () => boolean): Promise<void> {
  for (let tries = 0; tries < 1000 && !isDone(); tries++) await sleep(20);
  expect(isDone()).toBe(true);
}

test("an idle process doesn't wait, busy ones do, and the count stays when they end", async () => {
  const idle = await start("read -r line");
  await until(() => readFileSync(`/proc/${idle}/stat`, "utf8").includes(") S "));
  const [quiet, busy] = [new ProcessorWaits(), new ProcessorWaits()];
  const quietMs = quiet.sampleMs([idle]);
  const all = [idle, await start(SPIN), await start(SPIN)];
  await until(() => busy.sampleMs(all) >= 200);
  expect(quiet.sampleMs([idle])).toBe(quietMs);
  await endAll();
  expect(busy.sampleMs(all)).toBeGreaterThanOrEqual(200);
});
