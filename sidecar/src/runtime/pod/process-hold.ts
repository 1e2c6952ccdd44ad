import { readFileSync, renameSync, writeFileSync } from "node:fs";
import { MetaMasterError } from "../../base/errors.ts";
import { errnoOf } from "../../base/system/node-file-errors.ts";
import { isExec, stillRunning } from "./container-processes.ts";
import type { Gate } from "./gate.ts";
import type { ProcessInfo, ProcessTable } from "./process-table.ts";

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
    // The process may end while it waits, and another one may get its PID.
    const asking = this.#table.all().filter((each) => each.pid === pid);
    if (asking.some((each) => isExec(each, this.#table))) return;
    this.#held.add(pid);
    try {
      await this.#gate.opened(signal);
    } finally {
      this.#held.delete(pid);
    }
    const before = this.#released.filter((each) => each.pid !== pid);
    this.#released = stillRunning([...before, ...asking], this.#table.all());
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
    if (errnoOf(error) === "ENOENT") return new Set();
    throw error;
  }
}
