import { beforeAll, expect, test } from "@jest/globals";
import { spawn, type ChildProcess } from "node:child_process";
import { once } from "node:events";
import { existsSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { createInterface } from "node:readline";
import { Machine } from "./machine.ts";
import { installRequirements } from "./requirements.ts";
import { isRunning } from "../../tools/processes.ts";
import { eventually } from "../../tools/wait.ts";

const WAIT_MS_MAX = 60_000;

beforeAll(async () => {
  await installRequirements((line) => console.log(line));
}, 10 * 60_000);

test("two clusters at the same time have separate slots, folders and networks", async () => {
  const first = await Machine.take("/bin/false");
  const second = await Machine.take("/bin/false");
  try {
    expect(second.slot).not.toBe(first.slot);
    expect(second.folder).not.toBe(first.folder);
    await first.do("network", 2);
    await second.do("network", 2);
    expect(links(first)).toBe(3);
    await second.release();
    expect(links(first)).toBe(3);
    expect(links(second)).toBe(0);
  } finally {
    await second.release();
    await first.release();
  }
  expect(links(first)).toBe(0);
  expect(existsSync(first.folder)).toBe(false);
});

test("the guard removes the cluster of a killed test run", async () => {
  const run = await holdMachine();
  run.child.kill("SIGKILL");
  await eventually("the cluster is removed", async () => isGone(run), { timeoutMs: WAIT_MS_MAX });
});

test("the next test run removes a cluster whose guard was killed too", async () => {
  const run = await holdMachine();
  process.kill(run.guardPid, "SIGKILL");
  run.child.kill("SIGKILL");
  await once(run.child, "exit");
  expect(isGone(run)).toBe(false);
  const next = await Machine.take("/bin/false");
  try {
    expect(run.pids.filter(isRunning)).toEqual([]);
    expect(existsSync(run.folder)).toBe(false);
  } finally {
    await next.release();
  }
});

test("a process that reuses the process id of the cluster is not killed", async () => {
  const bystander = spawn("sleep", ["1000000"]);
  const machine = await Machine.take("/bin/false");
  try {
    writeFileSync(join(machine.folder, "pids/sleeper"), `${bystander.pid} 12345\n`);
    await machine.release();
    expect(bystander.exitCode ?? bystander.signalCode).toBeNull();
    expect(isRunning(bystander.pid ?? 0)).toBe(true);
  } finally {
    bystander.kill("SIGKILL");
    await machine.release();
  }
});

interface HeldMachine {
  readonly child: ChildProcess;
  readonly folder: string;
  readonly slot: number;
  readonly guardPid: number;
  readonly pids: readonly number[];
}

async function holdMachine(): Promise<HeldMachine> {
  const script = join(import.meta.dirname, "hold-machine.ts");
  const child = spawn(process.execPath, ["--no-warnings", script], {
    stdio: ["ignore", "pipe", "inherit"],
  });
  const [line] = (await once(createInterface({ input: child.stdout }), "line")) as [string];
  const { slot, folder, guardPid } = JSON.parse(line);
  const pids = await eventually(
    "the processes are running",
    async () =>
      ["sleeper", "node1"].map((name) =>
        Number(readFileSync(join(folder, "pids", name), "utf8").split(" ")[0]),
      ),
    { timeoutMs: WAIT_MS_MAX },
  );
  expect(pids.filter(isRunning)).toEqual(pids);
  return { child, folder, slot, guardPid, pids };
}

function isGone(run: HeldMachine): boolean {
  return !existsSync(run.folder) && !run.pids.some(isRunning) && links(run) === 0;
}

/** The number of network links of a slot. */
function links({ slot }: { readonly slot: number }): number {
  const names = readFileSync("/proc/net/dev", "utf8").match(/\S+(?=:)/g) ?? [];
  return names.filter((name) => name === `mm${slot}` || name.startsWith(`mm${slot}-`)).length;
}
