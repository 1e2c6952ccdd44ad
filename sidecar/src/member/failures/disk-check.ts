import type { Clock } from "../../base/clock.ts";
import { pause } from "../../base/concurrency/scope.ts";
import { explained, MetaMasterError } from "../../base/errors.ts";
import type { DiskSpace, FileSystem } from "../../base/file-system.ts";
import { isDiskFailure } from "../rules/decisions.ts";

/** A fault lasts if so many checks in a row have found one. */
const LASTING_CHECKS = 3;
/** A write hangs after so many intervals. They are counted, so a pause of this process is none. */
const HANGING_INTERVALS = 4;
/**
 * After ENOSPC, RocksDB deletes the table that didn't fit. It then rejects writes until a whole
 * write buffer would fit, by default 64 MiB (`SstFileManagerImpl::ClearError`).
 */
const LOW_BYTES = 64 << 20;
const LOW_SHARE = 0.02;
const BLOCK = new Uint8Array(4096);

export interface DiskFault {
  /**
   * - `Low`: it accepts writes, but has so little space that the master may not.
   * - `CantShip`: it passes the check, but the primary can't ship the files on it.
   */
  readonly kind: "Rejects" | "Hangs" | "Low" | "CantShip";
  readonly error: Error;
  readonly isLasting: boolean;
}

/** Writes a new file, syncs it and removes it. It needs no record of what a crash left. */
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
 * Knows whether this member's disk takes writes, in every role. Many masters stay up when it
 * doesn't, and pass their health check.
 */
export class DiskCheck {
  readonly #clock: Clock;
  readonly #intervalMs: number;
  #fault: DiskFault | undefined;
  #failedChecks = 0;
  #rejectedMs = -Infinity;
  #noted: Error | undefined;
  /** The intervals for which the present check has run. Undefined: none runs. */
  #waited: number | undefined;

  constructor(clock: Clock, intervalMs: number) {
    this.#clock = clock;
    this.#intervalMs = intervalMs;
  }

  get fault(): DiskFault | undefined {
    return this.#fault;
  }

  /** The fault, or what may soon become one. Members notice the same fault at different times. */
  get doubt(): Error | undefined {
    const isSlow = (this.#waited ?? 0) > 0;
    return this.#fault?.error ?? (isSlow ? this.#lateError(1) : undefined);
  }

  /** Why no master could write here. */
  get error(): Error | undefined {
    return this.#noted ?? (this.#fault?.kind === "Low" ? undefined : this.#fault?.error);
  }

  /**
   * When the disk last returned an error after which RocksDB rejects all writes until it is opened
   * again, monotonic (`ErrorHandler::SetBGError`).
   */
  get rejectedMs(): number {
    return this.#rejectedMs;
  }

  /** Takes any error of a standby's work, which may need more than a check does. */
  note(error: unknown): void {
    if (isDiskFailure(error)) this.#noted = rejected(error);
  }

  /** The standby has applied the log and saved its state. */
  saved(): void {
    this.#noted = undefined;
  }

  /** Until `signal` aborts, also if the disk hangs then. Never rejects. */
  async run(probe: () => Promise<DiskSpace>, signal: AbortSignal): Promise<void> {
    do {
      if (this.#waited === undefined) {
        this.#waited = 0;
        void this.#check(probe).then(() => (this.#waited = undefined));
      } else if (++this.#waited >= HANGING_INTERVALS)
        this.#set("Hangs", this.#lateError(HANGING_INTERVALS));
    } while (await pause(this.#clock, this.#intervalMs, signal));
  }

  async #check(probe: () => Promise<DiskSpace>): Promise<void> {
    try {
      const { freeBytes, sizeBytes } = await probe();
      const isLow = freeBytes < Math.min(LOW_BYTES, LOW_SHARE * sizeBytes);
      this.#failedChecks = isLow ? this.#failedChecks + 1 : 0;
      this.#fault = undefined;
      if (!isLow) return;
      const message = `Its disk has less than ${Math.floor(freeBytes / 2 ** 20) + 1} MiB free, so the master may reject writes.`;
      this.#set("Low", new MetaMasterError("DiskFull", message));
    } catch (error) {
      // A folder that is gone is no fault of the disk, and has its own check.
      if (!isDiskFailure(error)) return;
      this.#failedChecks += 1;
      if (stopsRocksDb(error)) this.#rejectedMs = this.#clock.monotonicMs();
      this.#set("Rejects", rejected(error));
    }
  }

  #lateError(intervals: number): Error {
    const seconds = Math.round((intervals * this.#intervalMs) / 1000);
    const message = `Its disk has not completed a write for more than ${seconds} s.`;
    return new MetaMasterError("DiskHangs", message);
  }

  #set(kind: DiskFault["kind"], error: Error): void {
    const isLasting = kind === "Hangs" || this.#failedChecks >= LASTING_CHECKS;
    this.#fault = { kind, error, isLasting };
  }
}

/** RocksDB resumes by itself only after a full disk. It doesn't share our own limits. */
function stopsRocksDb(error: unknown): boolean {
  const errno = error instanceof MetaMasterError ? error.details["errno"] : undefined;
  return errno !== "ENOSPC" && errno !== "EMFILE" && errno !== "ENOMEM";
}

function rejected(error: unknown): Error {
  return explained("Its disk rejects writes", error);
}
