import { hasCode } from "../../src/base/errors.ts";
import type { MasterExit } from "../../src/member/master.ts";
import type { SimulatedProcess } from "../environment/sim-process.ts";
import type { Timer } from "../environment/scheduler.ts";
import type { SeededRandom } from "../environment/seeded-random.ts";
import { Violation } from "../checks/violation.ts";
import type { Step } from "./model-files.ts";
import type { Workload } from "./workload.ts";

/** The share of the sidecar's synchronous calls before which the master acts, and how much. */
const HURRY_SHARE = 0.05;
const HURRY_STEPS_MAX = 8;
/** A hurried master starts a job as often as it otherwise does in this time. */
const HURRY_MS = 6;

export interface ProcessConfig {
  readonly writeEveryMs: number;
  readonly jobEveryMs: number;
  /** Longest time between two steps of a job. */
  readonly stepMsMax: number;
  /** Share of writes that are followed by a barrier. */
  readonly barrierShare: number;
  /** Jobs are followed by a barrier, too. Some write rows without the WAL, and some write nothing. */
  readonly barriersAfterJobs: boolean;
  /** Longest time from SIGTERM to the exit. */
  readonly stopMsMax: number;
  /** Flushes the memtables before a graceful exit. */
  readonly flushesOnStop: boolean;
  /** Share of the calls of `maybeHurry` that also start a job, if it acts at all. */
  readonly hurriedJobShare?: number;
  /** It computes for so long before it opens its databases. */
  readonly loadMs?: number;
}

export interface ProcessDeps {
  readonly process: SimulatedProcess;
  readonly random: SeededRandom;
  readonly workload: Workload;
  /** True: the master stays open, but writes nothing. */
  readonly quiet: () => boolean;
  /** True: the same, because its disk has failed. It can't open a database either. */
  readonly isDiskBroken: () => boolean;
  /** True: a barrier follows every write. */
  readonly barriersAlways: () => boolean;
  /** Calls the sidecar's barrier after this row. */
  readonly barrier: (row: number) => Promise<void>;
  readonly acknowledged: (row: number) => void;
  readonly report: (error: unknown) => void;
  readonly onExit: (exit: MasterExit) => void;
}

/**
 * One run of the model master: opens the databases, writes rows and runs background jobs until it
 * is stopped, killed, or its disk is full.
 */
export class MasterProcess {
  readonly #config: ProcessConfig;
  readonly #deps: ProcessDeps;
  #exit: MasterExit | undefined;
  #ending = false;
  /** A background job is running. Two of them would write to one MANIFEST. */
  #working = true;
  #writing = false;
  /** The next step of the writer and of the job, with their timers. */
  readonly #nextSteps: { readonly timer: Timer; readonly step: () => void }[] = [];
  #isHurrying = false;
  /** The health check fails. With `writes` the master still writes. `deaf` ignores SIGTERM, too. */
  hung: "no" | "silent" | "writes" | "deaf" = "no";
  /** It answers, but writes nothing. */
  isStalled = false;
  /** The inodes of the LOCK files that the job of a scenario has taken. */
  readonly locks = new Set<bigint>();
  /** Calls that have not returned. */
  barriers = 0;
  /**
   * Time until a SIGKILL takes effect, as in uninterruptible sleep. The process writes nothing
   * after the signal.
   */
  dyingMs = 0;

  constructor(config: ProcessConfig, deps: ProcessDeps) {
    this.#config = config;
    this.#deps = deps;
    if (config.loadMs === undefined) this.#open();
    else deps.process.after(config.loadMs, () => this.#open());
  }

  #open(): void {
    if (this.#deps.isDiskBroken()) return this.crash();
    this.#drive(this.#deps.workload.open(), () => {
      this.#working = false;
      this.#writeSoon();
      this.#workSoon();
    });
  }

  crash(): void {
    this.#deps.process.crash();
    this.#end({ code: 1, signal: undefined });
  }

  get exit(): MasterExit | undefined {
    return this.#exit;
  }

  get healthy(): boolean {
    return this.#exit === undefined && this.hung === "no" && this.#deps.workload.opened;
  }

  get isPaused(): boolean {
    return this.#deps.process.paused;
  }

  /** SIGSTOP: it writes and answers nothing until `continue`. */
  pause(): void {
    this.#deps.process.pause();
  }

  continue(): void {
    this.#deps.process.continue();
  }

  get written(): number {
    return this.#deps.workload.written;
  }

  /** Whether it holds the LOCK of a database that is not open for the whole run. */
  holdsLock(inode: bigint | undefined): boolean {
    if (inode === undefined) return false;
    return inode === this.#deps.workload.shards?.lock || this.locks.has(inode);
  }

  /** Nothing is being written, and no write will start. */
  get settled(): boolean {
    return this.#idle && !this.#working && !this.#writing;
  }

  get #idle(): boolean {
    const isStuck = this.hung === "silent" || this.hung === "deaf" || this.isStalled;
    return isStuck || this.#deps.quiet() || this.#deps.isDiskBroken();
  }

  /** Runs a job of a scenario, after the job that is running. */
  runJob(job: (workload: Workload) => Step, onDone?: () => void): void {
    if (this.#ending || this.#deps.isDiskBroken()) return;
    if (this.#working) return void this.#deps.process.after(1, () => this.runJob(job, onDone));
    this.#working = true;
    this.#drive(job(this.#deps.workload), () => {
      this.#working = false;
      onDone?.();
    });
  }

  /**
   * Sometimes takes a few steps at once. The sidecar calls it between two synchronous calls, where
   * no event can run. A real master runs on another CPU, and doesn't wait for them.
   */
  maybeHurry(): void {
    const { process, random } = this.#deps;
    if (!process.alive || process.frozen || process.paused || !random.chance(HURRY_SHARE)) return;

    this.#isHurrying = true;
    const { jobEveryMs, hurriedJobShare = HURRY_MS / jobEveryMs } = this.#config;
    if (random.chance(hurriedJobShare)) this.#startJob();
    for (let left = random.float() * HURRY_STEPS_MAX; left > 0; left--) {
      const [next] = this.#nextSteps.splice(Math.floor(random.float() * this.#nextSteps.length), 1);
      next?.timer.cancel();
      next?.step();
    }
    this.#isHurrying = false;
  }

  /** Schedules a step, which `maybeHurry` may take earlier. */
  #stepAfter(delayMs: number, step: () => void): void {
    const timer = this.#deps.process.after(delayMs, () => {
      const index = this.#nextSteps.findIndex((each) => each.timer === timer);
      // A frozen process gets its events later, and the step may have been taken by then.
      if (index >= 0) this.#nextSteps.splice(index, 1)[0]?.step();
    });
    this.#nextSteps.push({ timer, step });
  }

  /** Runs an action that calls the sidecar, but not in the middle of the sidecar's own code. */
  #betweenEvents(action: () => void): void {
    if (this.#isHurrying) this.#deps.process.after(0, action);
    else action();
  }

  kill(): void {
    if (this.#exit !== undefined || !this.#deps.process.alive) return;
    const { process } = this.#deps;
    const end = (): void => this.#end({ code: undefined, signal: "SIGKILL" });
    if (this.dyingMs > 0) process.afterDeath(this.dyingMs, end);
    process.crash();
    if (this.dyingMs === 0) end();
  }

  terminate(): void {
    if (this.#exit !== undefined || this.#ending || this.hung === "deaf") return;
    this.#ending = true;
    const { process, random, workload } = this.#deps;
    const done = (): void => {
      process.crash();
      this.#end({ code: 0, signal: undefined });
    };
    const stop = (): void => {
      if (!this.#config.flushesOnStop || this.#deps.isDiskBroken()) done();
      else if (this.#working) process.after(1, stop);
      else this.#drive(workload.close(), done);
    };
    process.after(random.float() * this.#config.stopMsMax, stop);
  }

  #end(exit: MasterExit): void {
    if (this.#exit !== undefined) return;
    this.#exit = exit;
    this.#deps.onExit(exit);
  }

  #writeSoon(): void {
    const { random } = this.#deps;
    this.#stepAfter(random.float() * 2 * this.#config.writeEveryMs, () => {
      if (this.#ending) return;
      if (this.#idle) {
        this.#writeSoon();
      } else {
        this.#writing = true;
        this.#drive(this.#deps.workload.write(), () => {
          this.#writing = false;
          if (random.chance(this.#config.barrierShare) || this.#deps.barriersAlways()) {
            this.#barrier();
          }
          this.#writeSoon();
        });
      }
    });
  }

  #workSoon(): void {
    const { process, random } = this.#deps;
    process.after(random.float() * 2 * this.#config.jobEveryMs, () => {
      if (this.#ending) return;
      if (!this.#startJob(() => this.#workSoon())) this.#workSoon();
    });
  }

  /** Starts a random job, and returns false if the master can't do that now. */
  #startJob(onDone?: () => void): boolean {
    if (this.#ending || this.#idle || this.#working) return false;
    this.#working = true;
    this.#drive(this.#deps.workload.job(), () => {
      this.#working = false;
      if (this.#config.barriersAfterJobs) this.#barrier();
      onDone?.();
    });
    return true;
  }

  #barrier(): void {
    const { process, workload, acknowledged, report } = this.#deps;
    const row = workload.written;
    this.barriers++;
    const barrier = this.#deps.barrier(row);
    const returned = (): void => void this.barriers--;
    void barrier.then(returned, returned);
    barrier.then(
      () =>
        process.deliver(() => {
          try {
            acknowledged(row);
          } catch (error) {
            report(error);
          }
        }),
      // The row is not acknowledged: its client gets an error.
      () => undefined,
    );
  }

  /** Runs a job to its end, with delays between its steps. */
  #drive(work: Step, done: () => void): void {
    const { random, report } = this.#deps;
    const next = (): void => {
      try {
        if (work.next().done === true) this.#betweenEvents(done);
        else this.#stepAfter(random.float() * this.#config.stepMsMax, next);
      } catch (error) {
        if (error instanceof Violation || !hasCode(error, "DiskFull")) report(error);
        this.#betweenEvents(() => this.crash());
      }
    };
    this.#stepAfter(random.float() * this.#config.stepMsMax, next);
  }
}
