import type { Clock } from "../../base/clock.ts";
import { pause } from "../../base/concurrency/scope.ts";
import { errorWithContext, MetaMasterError } from "../../base/errors.ts";
import type { DiskSpace, FileSystem } from "../../base/file-system.ts";
import { isDiskFailure } from "../rules/decisions.ts";

/** A fault counts as lasting once this many checks in a row have found one. */
const LASTING_CHECKS = 3;
/**
 * A write counts as hanging after this many intervals. Intervals are counted instead of time, so
 * that a pause of this process doesn't look like a hanging disk.
 */
const HANGING_INTERVALS = 4;
/**
 * Free space is low if it is below both this and `LOW_SHARE` of the disk. After ENOSPC, RocksDB
 * deletes the table that didn't fit. It then rejects writes until a whole write buffer would fit,
 * by default 64 MiB (`SstFileManagerImpl::ClearError`).
 */
const LOW_BYTES = 64 << 20;
const LOW_SHARE = 0.02;
const BLOCK = new Uint8Array(4096);

/** What is wrong with a member's disk. */
export interface DiskFault {
  /**
   * - `Rejects`: the test write has failed.
   * - `Hangs`: the test write doesn't return.
   * - `Low`: the disk accepts writes, but has so little free space that the master may reject them.
   * - `CantShip`: the disk passes the check, but the primary can't upload the files on it.
   */
  readonly kind: "Rejects" | "Hangs" | "Low" | "CantShip";
  readonly error: Error;
  /** The fault has lasted long enough for a primary to hand over. */
  readonly isLasting: boolean;
}

/**
 * Tests the disk by writing, syncing and deleting a small file in `folder`, and returns the disk's
 * size and free space. A file that a crash left behind is simply overwritten.
 */
export async function probeDisk(fs: FileSystem, folder: string): Promise<DiskSpace> {
  const path = `${folder}/disk-check`;
  const file = await fs.open(path, "readWrite");
  try {
    await file.write(BLOCK, 0);
    await file.sync("Data");
  } finally {
    await file.close();
  }
  await fs.unlink(path);
  return await fs.space(folder);
}

/**
 * Checks regularly, in every role, whether this member's disk accepts writes. The master's health
 * check is not enough, because many masters still pass it on a failed disk.
 */
export class DiskCheck {
  readonly #clock: Clock;
  readonly #intervalMs: number;
  #fault: DiskFault | undefined;
  #failedChecks = 0;
  #rejectedMs = -Infinity;
  /** The disk error from a standby's own work, until it saves its state again. */
  #recordedError: Error | undefined;
  /** For how many intervals the current check has been running. Undefined between checks. */
  #waitedIntervals: number | undefined;

  constructor(clock: Clock, intervalMs: number) {
    this.#clock = clock;
    this.#intervalMs = intervalMs;
  }

  /** Returns the fault that the checks currently show, or undefined if the disk works. */
  get fault(): DiskFault | undefined {
    return this.#fault;
  }

  /**
   * Returns the error of the current fault, or an error if the running check is slow and may soon
   * show one. This early sign matters because members notice a shared fault at different times.
   */
  get doubt(): Error | undefined {
    const isSlow = (this.#waitedIntervals ?? 0) > 0;
    return this.#fault?.error ?? (isSlow ? this.#lateError(1) : undefined);
  }

  /** Returns why no master could write to this disk, if so. Low free space doesn't count. */
  get error(): Error | undefined {
    return this.#recordedError ?? (this.#fault?.kind === "Low" ? undefined : this.#fault?.error);
  }

  /**
   * Returns when a check last hit an error after which RocksDB rejects all writes until it is
   * reopened (`ErrorHandler::SetBGError`). The time is monotonic, and -Infinity means never.
   */
  get rejectedMs(): number {
    return this.#rejectedMs;
  }

  /**
   * Records an error from a standby's work if it is a disk failure, and ignores any other. That
   * work may fail although the small test write succeeds. `error` reports it until
   * `clearRecordedError` is called.
   */
  recordError(error: unknown): void {
    if (isDiskFailure(error)) this.#recordedError = rejectedWriteError(error);
  }

  /**
   * Clears the error from `recordError`. Call it when the standby has applied the log and saved its
   * state.
   */
  clearRecordedError(): void {
    this.#recordedError = undefined;
  }

  /**
   * Starts `probe` once per interval, and records the result. While a probe is running, it starts
   * no other and eventually records a hang. Resolves when `signal` aborts, even if the disk hangs.
   * Never rejects.
   */
  async run(probe: () => Promise<DiskSpace>, signal: AbortSignal): Promise<void> {
    do {
      if (this.#waitedIntervals === undefined) {
        this.#waitedIntervals = 0;
        void this.#check(probe).finally(() => {
          this.#waitedIntervals = undefined;
        });
      } else {
        this.#waitedIntervals += 1;
        if (this.#waitedIntervals >= HANGING_INTERVALS) {
          this.#setFault("Hangs", this.#lateError(HANGING_INTERVALS));
        }
      }
    } while (await pause(this.#clock, this.#intervalMs, signal));
  }

  /**
   * Runs `probe` once, and sets or clears the fault according to its result. An error that is no
   * disk failure changes nothing. One that would leave RocksDB read-only also sets `rejectedMs`.
   */
  async #check(probe: () => Promise<DiskSpace>): Promise<void> {
    try {
      const { freeBytes, sizeBytes } = await probe();
      const isLow = freeBytes < Math.min(LOW_BYTES, LOW_SHARE * sizeBytes);
      this.#failedChecks = isLow ? this.#failedChecks + 1 : 0;
      this.#fault = undefined;
      if (!isLow) return;

      const message = `Its disk has less than ${Math.floor(freeBytes / 2 ** 20) + 1} MiB free, so the master may reject writes.`;
      this.#setFault("Low", new MetaMasterError("DiskFull", message));
    } catch (error) {
      // A folder that is gone is no fault of the disk, and has its own check.
      if (!isDiskFailure(error)) return;
      this.#failedChecks += 1;
      if (stopsRocksDb(error)) this.#rejectedMs = this.#clock.monotonicMs();
      this.#setFault("Rejects", rejectedWriteError(error));
    }
  }

  /** Builds the `DiskHangs` error for a write that has been running for this many intervals. */
  #lateError(intervals: number): Error {
    const seconds = Math.round((intervals * this.#intervalMs) / 1000);
    const message = `Its disk has not completed a write for more than ${seconds} s.`;
    return new MetaMasterError("DiskHangs", message);
  }

  /**
   * Sets the current fault, and marks it as lasting if it is a hang or has been seen repeatedly.
   */
  #setFault(kind: DiskFault["kind"], error: Error): void {
    const isLasting = kind === "Hangs" || this.#failedChecks >= LASTING_CHECKS;
    this.#fault = { kind, error, isLasting };
  }
}

/**
 * Returns whether the same disk error would leave RocksDB read-only until it is reopened. RocksDB
 * resumes by itself after a full disk, and the sidecar's limits on open files and memory don't
 * apply to the master.
 */
function stopsRocksDb(error: unknown): boolean {
  const errno = error instanceof MetaMasterError ? error.details["errno"] : undefined;
  return errno !== "ENOSPC" && errno !== "EMFILE" && errno !== "ENOMEM";
}

/** Wraps a file system error, to say that this member's disk rejects writes. */
function rejectedWriteError(error: unknown): Error {
  return errorWithContext("Its disk rejects writes", error);
}
