import { readdirSync, readFileSync } from "node:fs";
import { parseStat } from "../../sidecar/src/runtime/proc/processes.ts";
import { until } from "./wait.ts";

/** False for a zombie too. */
export function isRunning(pid: number): boolean {
  try {
    return !/^State:\s*Z/m.test(readFileSync(`/proc/${pid}/status`, "utf8"));
  } catch {
    return false;
  }
}

export async function untilExited(pid: number): Promise<void> {
  await until(`process ${pid} has ended`, () => !isRunning(pid));
}

/** Returns whether SIGSTOP has stopped the process. */
export function isPaused(pid: number): boolean {
  return parseStat(readFileSync(`/proc/${pid}/stat`, "latin1"))?.state === "T";
}

export async function untilPaused(pid: number): Promise<void> {
  await until(`process ${pid} is paused`, () => isPaused(pid));
}

function parentOf(pid: number): number | undefined {
  try {
    const stat = readFileSync(`/proc/${pid}/stat`, "utf8");
    // The name of the command is in parentheses and may contain any character.
    return Number(stat.slice(stat.lastIndexOf(")") + 2).split(" ")[1]);
  } catch {
    return undefined;
  }
}

/** Returns a process and its descendants, parents first. */
export function processTree(root: number): number[] {
  const children = new Map<number, number[]>();
  for (const name of readdirSync("/proc")) {
    const pid = Number(name);
    const parent = Number.isInteger(pid) ? parentOf(pid) : undefined;
    if (parent !== undefined) children.set(parent, [...(children.get(parent) ?? []), pid]);
  }
  const found = [root];
  for (let i = 0; i < found.length; i += 1) found.push(...(children.get(found[i] ?? -1) ?? []));
  return found;
}

/** Kills a process and its descendants. */
export function killTree(root: number): void {
  signalTree(root, "SIGKILL");
}

/** Sends a signal to a process and its descendants. */
export function signalTree(root: number, signal: NodeJS.Signals): void {
  signalEach(processTree(root), signal);
}

/** Sends the signal to each of the processes that still exists. */
export function signalEach(pids: readonly number[], signal: NodeJS.Signals): void {
  for (const pid of pids) {
    try {
      process.kill(pid, signal);
    } catch {
      // It has already exited.
    }
  }
}
