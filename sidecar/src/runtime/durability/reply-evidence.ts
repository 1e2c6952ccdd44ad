import { Notify, sleepOrNotified } from "../../base/concurrency/notify.ts";
import { runTask, type Task, type TaskDeps } from "../../base/concurrency/run-task.ts";
import { FileChanges } from "./file-changes.ts";
import type { Verdict } from "./protection.ts";
import { tickMsFor } from "./sync-evidence.ts";
import type { SyncedFilesDeps } from "./synced-files.ts";

interface ReplyEvidenceDeps extends SyncedFilesDeps {
  readonly isServing: () => boolean;
  /** Without one, only a client shows that the master's start has ended. */
  readonly hasHealthCheck: boolean;
}

/** What one run of the master has shown. */
interface Run {
  readonly changes: FileChanges;
  hasClient?: true;
  hasWalWrite?: true;
  extraFiles?: readonly string[];
}

/**
 * With `durability: OnReply`: whether this run of the master puts its clients' writes into files. A
 * reply doesn't show that, and neither does what the master writes at its start or before its first
 * client.
 */
export class ReplyEvidence {
  /** Notify it when the master begins to serve. Only what it writes from then on counts. */
  readonly serving = new Notify();
  readonly #deps: ReplyEvidenceDeps;
  #run: Run;

  constructor(deps: ReplyEvidenceDeps) {
    this.#deps = deps;
    this.#run = { changes: new FileChanges(deps) };
  }

  masterStarting(): void {
    this.#run = { changes: new FileChanges(this.#deps) };
  }

  clientConnected(): void {
    if (!this.#run.hasClient) this.serving.notify();
    this.#run.hasClient = true;
  }

  /** Only a reason to look now: it may be the WAL of the master's start. */
  walShipped(): void {
    if (!this.#run.hasWalWrite) this.serving.notify();
  }

  /** For a master whose replies have passed the proxy. */
  get verdict(): Verdict {
    const { hasWalWrite, extraFiles } = this.#run;
    if (hasWalWrite) return { reason: "OnReply" };
    return extraFiles ? { reason: "OnReply", files: extraFiles } : { reason: "RepliesOnly" };
  }

  /** Until `signal` aborts. */
  run(deps: TaskDeps, signal: AbortSignal): Promise<void> {
    const { serving: notify } = this;
    const tickMs = (): number => tickMsFor(this.#run.changes.count);
    const task: Task = {
      source: "Verification",
      name: "look for the master's writes",
      work: () => this.check(),
      pause: () => sleepOrNotified(deps.clock, tickMs(), { notify, since: notify.count }, signal),
    };
    return runTask(task, deps, signal);
  }

  /** A master with a journal of its own may never write to a WAL. */
  async check(): Promise<void> {
    const run = this.#run;
    const { isServing, hasHealthCheck } = this.#deps;
    if (run.hasWalWrite || !(hasHealthCheck || run.hasClient) || !isServing()) return;
    const changed = await run.changes.next();
    if (!run.hasClient || changed.length === 0) return;
    if (changed.some(({ isWal }) => isWal)) run.hasWalWrite = true;
    else run.extraFiles ??= changed.map(({ path }) => path);
  }
}
