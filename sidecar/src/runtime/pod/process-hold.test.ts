import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { afterEach, beforeEach, expect, test } from "@jest/globals";
import { Gate } from "./gate.ts";
import { ProcessHold } from "./process-hold.ts";
import { processInfo as info, processTable } from "./testing/fixed-process-table.ts";

const never = new AbortController().signal;

let directory: string;
beforeEach(() => {
  directory = mkdtempSync(`${tmpdir()}/metamaster-hold-`);
});
afterEach(() => rmSync(directory, { recursive: true }));

/** `kubectl exec` has started a shell (30) and a command in it (31). */
const processes = [
  info(1, 0, "pause"),
  info(10, 0, "sidecar"),
  info(20, 0, "master"),
  info(21, 20, "master"),
  info(30, 0, "master"),
  info(31, 30, "master"),
];

function hold(all = processes): { readonly gate: Gate; readonly held: ProcessHold } {
  const gate = new Gate();
  return { gate, held: new ProcessHold(gate, processTable(all), `${directory}/released`) };
}

/** Whether the process may run at once. */
async function runs(held: ProcessHold, pid: number): Promise<boolean> {
  return await Promise.race([
    held.wait(pid, never).then(() => true),
    new Promise<boolean>((resolve) => setImmediate(() => resolve(false))),
  ]);
}

test("the container's command and its children wait for the gate", async () => {
  const { gate, held } = hold();
  expect(held.unavailableReason?.code).toBe("MasterNotHeld");
  expect(await runs(held, 20)).toBe(false);
  // The command may be an init process that can't be held.
  expect(await runs(held, 21)).toBe(false);
  expect(held.unavailableReason).toBeUndefined();
  expect(held.released).toEqual([]);
  gate.open();
  expect(await runs(held, 20)).toBe(true);
  expect(held.released.map(({ pid }) => pid)).toContain(20);
});

test("a sidecar that restarts knows the processes that were let through", async () => {
  const { gate, held } = hold();
  gate.open();
  await held.wait(20, never);
  expect(hold().held.released.map(({ pid }) => pid)).toEqual([20]);
  // The kernel has given the PID to another process.
  const later = processes.map((each) => (each.pid === 20 ? { ...each, startTime: 99 } : each));
  expect(hold(later).held.released).toEqual([]);
});

test("what `kubectl exec` starts runs at once", async () => {
  const { held } = hold();
  expect(await runs(held, 30)).toBe(true);
  expect(await runs(held, 31)).toBe(true);
  expect(held.unavailableReason).toBeDefined();
});

test("where containers can't be told apart, every process waits", async () => {
  const { held } = hold(processes.map((each) => ({ ...each, cgroup: "/" })));
  expect(await runs(held, 20)).toBe(false);
  expect(await runs(held, 30)).toBe(false);
});

test("a process that has ended no longer waits", async () => {
  const { held } = hold();
  const ended = new AbortController();
  const waiting = held.wait(20, ended.signal);
  expect(held.unavailableReason).toBeUndefined();
  ended.abort(new Error("gone"));
  await expect(waiting).rejects.toThrow("gone");
  expect(held.unavailableReason).toBeDefined();
});
