import type { Failure } from "../../../../api/src/failure-causes.ts";
import { pause } from "../../base/concurrency/scope.ts";
import { messageOf } from "../../base/errors.ts";
import type { DiskCheck } from "../failures/disk-check.ts";
import type { MemberConfig } from "../member-config.ts";
import type { MemberDeps } from "../member-deps.ts";
import type { StatusRecord } from "../status/status-record.ts";
import type { Term } from "./term.ts";

/** The fault is noticed with the next check of the disk, and the next reading after that. */
const NOTICED_MS = 5000;

interface Deps {
  readonly config: Pick<MemberConfig, "diskCheckMs">;
  readonly deps: Pick<MemberDeps, "clock" | "logger">;
  readonly disk: Pick<DiskCheck, "fault" | "rejectedMs">;
  readonly status: Pick<StatusRecord, "lastStartMs">;
}

/** A database has written no WAL since a fault. It lasts through further faults. */
interface Silence {
  /** Of the first reading after the fault, monotonic. */
  readonly sinceMs: number;
  /** The last write, by the time of the file. */
  readonly wallMs: number;
  /** The disk has failed a check. `Sudden`: the database wrote until then, so it is hardly idle. */
  readonly ofDisk: "Sudden" | "MaybeIdle" | undefined;
  /** From the database's `LOG`. */
  readonly error: string | undefined;
}

interface ReadOnly {
  readonly failure: Failure;
  /** The master has had its time to write. */
  readonly isDue: boolean;
  /** The disk has failed a check in this run of the master. */
  readonly isOfDisk: boolean;
}

/**
 * After an I/O error RocksDB rejects all writes until it is opened again, while its master may pass
 * every health check. The check of the disk or a database's `LOG` shows such a fault. Then only a
 * write to its WAL shows that the database was not affected. For one run of the master.
 */
export class SilenceAfterFault {
  readonly #deps: Deps;
  readonly #term: Pick<Term, "shipper">;
  readonly #startMs: number;
  /** The last fault of the disk that a reading has followed. */
  #rejectedMs: number;
  /** When a later one was noticed. */
  #faultWallMs: number | undefined;
  /** Those that no reading has followed. Like the silences, by the path of the database. */
  #errors = new Map<string, string>();
  #silences = new Map<string, Silence>();
  #readMs = -Infinity;

  /** `startMs`: when the run began, monotonic. */
  constructor(deps: Deps, term: Pick<Term, "shipper">, startMs: number) {
    this.#deps = deps;
    this.#term = term;
    this.#startMs = this.#rejectedMs = startMs;
  }

  /** Until `signal` aborts, or longer if the disk hangs. Never rejects. */
  async run(signal: AbortSignal): Promise<void> {
    const { clock, logger } = this.#deps.deps;
    const startWallMs = clock.wallMs() - (clock.monotonicMs() - this.#startMs);
    let last: string | undefined;
    while (await pause(clock, this.#deps.config.diskCheckMs / 2, signal)) {
      try {
        await this.#read(startWallMs);
        last = undefined;
      } catch (error) {
        const message = `Can't tell whether RocksDB takes writes: ${messageOf(error)}`;
        if (message !== last) logger.warn({ err: error }, message);
        last = message;
      }
    }
  }

  /** Undefined: no database seems to be read-only, or the disk still fails. */
  get readOnly(): ReadOnly | undefined {
    if (this.#isDiskFailing) return undefined;
    const all = [...this.#silences].flatMap(([path, each]) => this.#judge(path, each) ?? []);
    return all.find(({ isDue }) => isDue) ?? all[0];
  }

  #judge(path: string, { sinceMs, ofDisk, error }: Silence): ReadOnly | undefined {
    const { config, disk, status } = this.#deps;
    const silentMs = this.#readMs - sinceMs - (error === undefined ? config.diskCheckMs : 0);
    if (silentMs < 0) return undefined;
    // An idle database looks the same. Waiting as long as a start at most doubles an outage.
    const waitMs = error === undefined && ofDisk === "MaybeIdle" ? (status.lastStartMs ?? 0) : 0;
    const reason =
      error === undefined
        ? `it has written nothing to ${path} since its disk rejected a write, so RocksDB may be read-only`
        : `RocksDB rejects writes to ${path} after a background error: ${error}`;
    return {
      failure: { cause: "NotServing", reason },
      isDue: silentMs >= Math.max(config.diskCheckMs, waitMs),
      isOfDisk: disk.rejectedMs > this.#startMs,
    };
  }

  get #isDiskFailing(): boolean {
    return (this.#deps.disk.fault?.kind ?? "Low") !== "Low";
  }

  async #read(startWallMs: number): Promise<void> {
    const { disk, deps } = this.#deps;
    const { activity } = this.#term.shipper;
    const { rejectedMs } = disk;
    if (rejectedMs > this.#rejectedMs) this.#faultWallMs ??= deps.clock.wallMs();
    for (const [path, error] of await activity.backgroundErrors(startWallMs))
      this.#errors.set(path, error);
    // The cause may be a full disk, after which RocksDB resumes by itself.
    const countsErrors = disk.fault === undefined;
    if (!countsErrors) this.#errors.clear();
    const faultWallMs = this.#faultWallMs;
    const isQuiet = faultWallMs === undefined && this.#errors.size + this.#silences.size === 0;
    if (isQuiet || this.#isDiskFailing) return;
    const nowMs = deps.clock.monotonicMs();
    const silences = new Map<string, Silence>();
    for (const { path, wals } of await activity.writes()) {
      const { wallMs } = wals;
      const before = this.#silences.get(path);
      const kept = before?.wallMs === wallMs ? before : undefined;
      const error = this.#errors.get(path) ?? (countsErrors ? kept?.error : undefined);
      let ofDisk = kept?.ofDisk;
      if (faultWallMs !== undefined)
        ofDisk ??= wallMs > faultWallMs - NOTICED_MS ? "Sudden" : "MaybeIdle";
      if ((error ?? ofDisk) !== undefined)
        silences.set(path, { sinceMs: kept?.sinceMs ?? nowMs, wallMs, ofDisk, error });
    }
    [this.#silences, this.#errors, this.#readMs] = [silences, new Map(), nowMs];
    [this.#rejectedMs, this.#faultWallMs] = [rejectedMs, undefined];
  }
}
