import { readFileSync, renameSync, writeFileSync } from "node:fs";
import { MetaMasterError } from "../../base/errors.ts";
import { errnoOf } from "../../base/system/node-file-errors.ts";
import { isExec, stillRunning } from "./container-processes.ts";
import type { Gate } from "./gate.ts";
import type { ProcessInfo, ProcessTable } from "./process-table.ts";

/**
 * Implements `gate: HoldProcess`. The master's container runs on every member, but its process
 * waits until the gate opens, either in the `hold` program or in the preloaded library. This class
 * tracks which processes wait, and which were released.
 *
 * Both ways are needed. `hold` must know the command, and the operator doesn't know an image's
 * entry point. A statically linked program doesn't load the library.
 */
export class ProcessHold {
  readonly #gate: Gate;
  readonly #table: ProcessTable;
  /** Lists the released processes, so that the sidecar still knows them after a restart. */
  readonly #releasedFile: string;
  readonly #held = new Set<number>();
  #released: readonly ProcessInfo[];
  #hasHeld = false;

  /**
   * Loads from `releasedFile` which running processes an earlier run of the sidecar has released.
   */
  constructor(gate: Gate, table: ProcessTable, releasedFile: string) {
    this.#gate = gate;
    this.#table = table;
    this.#releasedFile = releasedFile;
    const before = readReleased(releasedFile);
    this.#released = table.all().filter((process) => before.has(textOf(process)));
  }

  /** Returns whether a process has waited at the gate since this sidecar started. */
  get hasHeld(): boolean {
    return this.#hasHeld;
  }

  /** Returns the processes that have passed the gate, even before a restart of the sidecar. */
  get released(): readonly ProcessInfo[] {
    return this.#released;
  }

  /**
   * Returns `MasterNotHeld` if no process waits at the gate, so that the master can't start now.
   */
  get unavailableReason(): MetaMasterError | undefined {
    if (this.#held.size > 0) return undefined;
    return new MetaMasterError(
      "MasterNotHeld",
      "No process of the master's container waits to be started.",
    );
  }

  /** Kills the waiting processes, so that the kubelet starts the master's container again. */
  killHeld(): void {
    for (const each of this.#table.all()) {
      if (this.#held.has(each.pid)) this.#table.signal(each, "SIGKILL");
    }
  }

  /**
   * Waits on behalf of a process until the gate opens, and then records it as released, in memory
   * and in the file. Resolves at once for a process of `kubectl exec` or an exec probe.
   */
  async wait(pid: number, signal: AbortSignal): Promise<void> {
    // Note its start time now, because the process may exit while it waits, and its PID may be
    // reused.
    const asking = this.#table.all().filter((each) => each.pid === pid);
    if (asking.some((each) => isExec(each, this.#table))) return;

    this.#held.add(pid);
    this.#hasHeld = true;
    try {
      await this.#gate.untilOpen(signal);
    } finally {
      this.#held.delete(pid);
    }

    const before = this.#released.filter((each) => each.pid !== pid);
    this.#released = stillRunning([...before, ...asking], this.#table.all());
    writeFileSync(`${this.#releasedFile}.new`, this.#released.map(textOf).join("\n"));
    renameSync(`${this.#releasedFile}.new`, this.#releasedFile);
  }
}

/** Formats a process as a line of the file of released processes: its PID and its start time. */
function textOf({ pid, startTime }: ProcessInfo): string {
  return `${pid} ${startTime}`;
}

/** Reads the lines of the file of released processes. A missing file has none. */
function readReleased(file: string): ReadonlySet<string> {
  try {
    return new Set(readFileSync(file, "utf8").split("\n"));
  } catch (error) {
    if (errnoOf(error) === "ENOENT") return new Set();
    throw error;
  }
}
