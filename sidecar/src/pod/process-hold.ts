import { readFileSync, renameSync, writeFileSync } from "node:fs";
import { MetaMasterError } from "../base/errors.ts";
import { isSystemError } from "../master/process-group.ts";
import { stillRunning } from "./container-kill.ts";
import { rootProcesses, type ProcessInfo, type ProcessTable } from "./container-processes.ts";
import type { Gate } from "./gate.ts";

/**
 * `gate: HoldProcess`: the master's container runs on every member, and its process waits until the
 * gate opens, in `hold` or in the preloaded library (docs/decisions/0020).
 */
export class ProcessHold {
  readonly #gate: Gate;
  readonly #table: ProcessTable;
  /** Lists the released processes, so that the sidecar still knows them after a restart. */
  readonly #releasedFile: string;
  readonly #held = new Set<number>();
  #released: readonly ProcessInfo[];

  constructor(gate: Gate, table: ProcessTable, releasedFile: string) {
    this.#gate = gate;
    this.#table = table;
    this.#releasedFile = releasedFile;
    const before = readReleased(releasedFile);
    this.#released = table.all().filter((process) => before.has(textOf(process)));
  }

  /** The processes that were let through, also by an earlier run of the sidecar. */
  get released(): readonly ProcessInfo[] {
    return this.#released;
  }

  /** Why the master can't start now. */
  get unavailableReason(): MetaMasterError | undefined {
    if (this.#held.size > 0) return undefined;
    return new MetaMasterError(
      "MasterNotHeld",
      "No process of the master's container waits to be started.",
    );
  }

  /** Resolves when the process may run. */
  async wait(pid: number, signal: AbortSignal): Promise<void> {
    if (isExec(pid, this.#table)) return;
    this.#held.add(pid);
    try {
      await this.#gate.opened(signal);
    } finally {
      this.#held.delete(pid);
    }
    const all = this.#table.all();
    const before = stillRunning(this.#released, all).filter((each) => each.pid !== pid);
    this.#released = [...before, ...all.filter((each) => each.pid === pid)];
    writeFileSync(`${this.#releasedFile}.new`, this.#released.map(textOf).join("\n"));
    renameSync(`${this.#releasedFile}.new`, this.#releasedFile);
  }
}

function textOf({ pid, startTime }: ProcessInfo): string {
  return `${pid} ${startTime}`;
}

function readReleased(file: string): ReadonlySet<string> {
  try {
    return new Set(readFileSync(file, "utf8").split("\n"));
  } catch (error) {
    if (isSystemError(error, "ENOENT")) return new Set();
    throw error;
  }
}

/**
 * Whether the process belongs to `kubectl exec` or an exec probe and not to the container's own
 * command, which is the container's oldest process without a parent in it.
 */
function isExec(pid: number, table: ProcessTable): boolean {
  const all = table.all();
  const asking = all.find((each) => each.pid === pid);
  const own = all.find((each) => each.pid === table.self);
  // In the same cgroup, containers can't be told apart.
  if (asking === undefined || asking.cgroup === own?.cgroup) return false;
  const container = all.filter(({ cgroup }) => cgroup === asking.cgroup);
  const [first] = rootProcesses(container).toSorted(byAge);
  return rootOf(asking, container).pid !== first?.pid;
}

function byAge(a: ProcessInfo, b: ProcessInfo): number {
  return Number(a.startTime) - Number(b.startTime) || a.pid - b.pid;
}

function rootOf(process: ProcessInfo, container: readonly ProcessInfo[]): ProcessInfo {
  const parent = container.find(({ pid }) => pid === process.parent);
  return parent === undefined ? process : rootOf(parent, container);
}
