import type { Clock } from "../../base/clock.ts";
import { MetaMasterError } from "../../base/errors.ts";
import type {
  Master,
  MasterDeadlines,
  MasterExit,
  MasterUsage,
  RocksDbThreads,
  StopOptions,
} from "../master.ts";
import { pause, Scope } from "../../base/concurrency/scope.ts";

/** A master in memory that fails as a test wants. It is paused while its deadline has passed. */
export class FakeMaster implements Master {
  readonly #clock: Clock;
  #exited = Promise.withResolvers<MasterExit>();
  #deadlineMs = Infinity;
  running = false;
  /** `start` throws this error. */
  startError: Error | undefined;
  ineligibleReason: Error | undefined;
  crashAfterMs: number | undefined;
  openMs = 100;
  /** It uses a whole core for so long after each start. */
  busyMs = 0;
  bytesPerMs = 0;
  /** Otherwise it writes these bytes. */
  isReading = false;
  stopMs = 20;
  sick = false;
  /** It answers no health check. */
  isFrozen = false;
  threads = (): RocksDbThreads => ({ switches: 0, isActive: false });
  immortal = false;
  starts = 0;
  readonly epochs: number[] = [];
  /** Monotonic times at which it ended, and how. */
  readonly ends: { readonly atMs: number; readonly exit: MasterExit }[] = [];
  onStart: () => void = () => {};
  /** Runs at the end of a graceful stop. */
  onStop: () => void = () => {};
  #startedMs = 0;

  constructor(clock: Clock) {
    this.#clock = clock;
    // It is not running yet.
    this.#exited.resolve({ code: undefined, signal: undefined });
  }

  async start(epoch: number, leaseMs: number): Promise<void> {
    if (this.running) throw new Error("runs already");
    this.starts += 1;
    this.epochs.push(epoch);
    this.onStart();
    if (this.startError !== undefined) throw this.startError;
    this.running = true;
    this.#startedMs = this.#clock.monotonicMs();
    this.#exited = Promise.withResolvers();
    this.#deadlineMs = this.#startedMs + leaseMs;
    if (this.crashAfterMs !== undefined) {
      void this.#clock
        .sleep(this.crashAfterMs)
        .then(() => this.crash({ code: 1, signal: undefined }));
    }
  }

  get isPaused(): boolean {
    return this.running && this.#clock.monotonicMs() >= this.#deadlineMs;
  }

  extend({ stopMs }: MasterDeadlines): void {
    this.#deadlineMs = stopMs;
  }

  async healthy(signal: AbortSignal): Promise<{ readonly ok: boolean; readonly reason: string }> {
    await this.#clock.sleep(this.isFrozen ? 3_600_000 : 1, signal);
    while (this.isPaused) await this.#clock.sleep(50, signal);
    if (this.#clock.monotonicMs() - this.#startedMs < this.openMs) {
      return { ok: false, reason: "opening" };
    }
    return this.sick ? { ok: false, reason: "sick" } : { ok: true, reason: "well" };
  }

  usage(): MasterUsage {
    const cpuMs = Math.min(this.busyMs, this.#clock.monotonicMs() - this.#startedMs);
    const diskBytes = this.bytesPerMs * this.#clock.monotonicMs();
    return { cpuMs, diskBytes, readBytes: this.isReading ? diskBytes : 0 };
  }

  rocksDbThreads(): RocksDbThreads {
    return this.threads();
  }

  exited(): Promise<MasterExit> {
    return this.#exited.promise;
  }

  async stop(how: StopOptions): Promise<MasterExit> {
    if (!this.running) return await this.#exited.promise;
    const rest = new Scope(...(how.forceStop === undefined ? [] : [how.forceStop]));
    const unforced = await pause(this.#clock, Math.min(this.stopMs, how.graceMs), rest.signal);
    rest.close();
    if (unforced && !this.isPaused && this.stopMs <= how.graceMs) {
      this.onStop();
      this.crash({ code: 0, signal: undefined });
    } else {
      await this.kill(how.killWithinMs);
    }
    return await this.#exited.promise;
  }

  async kill(withinMs: number): Promise<void> {
    if (!this.running) return;
    if (this.immortal) {
      await this.#clock.sleep(withinMs);
      throw new MetaMasterError("MasterWillNotDie", "still there");
    }
    await this.#clock.sleep(5);
    this.crash({ code: undefined, signal: "SIGKILL" });
  }

  crash(exit: MasterExit): void {
    if (!this.running || this.immortal) return;
    this.running = false;
    this.ends.push({ atMs: this.#clock.monotonicMs(), exit });
    this.#exited.resolve(exit);
  }
}
