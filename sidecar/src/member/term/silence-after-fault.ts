/**
 * Detects a database that RocksDB has made read-only.
 *
 * After an I/O error RocksDB rejects all writes until it is reopened, while its master may pass
 * every health check. The disk check or a database's `LOG` file shows that there was such a fault.
 * After that, only a write to its WAL proves that a database was not affected. So this file takes
 * regular readings of when each WAL was last written, and calls a database silent until it writes
 * again.
 */
import type { Failure } from "../../../../api/src/failure-causes.ts";
import { runTask, type Task } from "../../base/concurrency/run-task.ts";
import type { BackgroundError } from "../../replica/ship/ship-types.ts";
import type { DiskCheck } from "../failures/disk-check.ts";
import type { MemberConfig } from "../member-config.ts";
import type { MemberDeps } from "../member-deps.ts";
import type { StatusRecord } from "../status/status-record.ts";
import type { Term } from "./term.ts";

/** How long it may take to notice a fault: until the next disk check, and the reading after it. */
const NOTICED_MS = 5000;
/** RocksDB flushes its `LOG` every 10 s. */
const LOG_FLUSHED_MS = 12_000;

interface Deps {
  readonly config: Pick<MemberConfig, "diskCheckMs">;
  readonly deps: Pick<MemberDeps, "clock" | "logger" | "problems">;
  readonly disk: Pick<DiskCheck, "fault" | "rejectedMs">;
  readonly status: Pick<StatusRecord, "lastStartMs">;
}

/**
 * The record of a database that has written no WAL since a fault. Further faults don't reset it.
 */
interface Silence {
  /** The time of the first reading after the fault, by the master's clock. */
  readonly sinceMs: number;
  readonly sinceWallMs: number;
  /** The modification time of the WAL. */
  readonly wallMs: number;
  /**
   * Set if the disk has failed a check. `Sudden` means that the database was writing until then, so
   * it is unlikely to be idle.
   */
  readonly ofDisk: "Sudden" | "MaybeIdle" | undefined;
  /** The background error in the database's `LOG`, if there is one. */
  readonly error: BackgroundError | undefined;
  /** It may be idle, another database has written since, and its `LOG` shows no error so far. */
  readonly seemsIdle: boolean;
}

/** What one reading has found out about all databases. */
interface Reading {
  readonly nowMs: number;
  readonly nowWallMs: number;
  /** When a disk fault was noticed that no earlier reading has processed. */
  readonly faultWallMs: number | undefined;
  /** The last write to the WAL of any database. */
  readonly lastWallMs: number;
  /** The paths of the databases whose `LOG` is usable. */
  readonly withLog: ReadonlySet<string>;
}

/** The suspicion that a database is read-only. */
interface ReadOnly {
  readonly failure: Failure;
  /** The database has been silent for so long that the master counts as failed. */
  readonly isDue: boolean;
  /** The disk has failed a check in this run of the master. */
  readonly isOfDisk: boolean;
}

/** Watches one run of the master for databases that have stopped writing after a fault. */
export class SilenceAfterFault {
  readonly #deps: Deps;
  readonly #term: Pick<Term, "shipper" | "clock">;
  readonly #startMs: number;
  /** The time of the last disk fault that a reading has processed, monotonic. */
  #rejectedMs: number;
  /** When a newer disk fault was noticed. Undefined if there is none. */
  #faultWallMs: number | undefined;
  /** The errors from `LOG` files that no reading has processed yet, by the path of the database. */
  #errors = new Map<string, BackgroundError>();
  /** The silent databases by path. */
  #silences = new Map<string, Silence>();
  #readMs = -Infinity;
  /** The first reading after the last fault of the disk. */
  #faultReadMs = -Infinity;

  /**
   * Creates a watcher that ignores faults before `startMs` (monotonic), when the master started.
   */
  constructor(deps: Deps, term: Pick<Term, "shipper" | "clock">, startMs: number) {
    this.#deps = deps;
    this.#term = term;
    this.#startMs = startMs;
    this.#rejectedMs = startMs;
  }

  /**
   * Takes regular readings that keep `readOnly` up to date, and reports their errors as problems.
   * Runs until `signal` aborts, or longer if the disk hangs. Never rejects.
   */
  async run(signal: AbortSignal): Promise<void> {
    const { config, deps } = this.#deps;
    const { clock } = deps;
    const startWallMs = clock.wallMs() - (clock.monotonicMs() - this.#startMs);
    const work = async (): Promise<void> => {
      // One unreadable `LOG` must not hide the other databases.
      const errors: unknown[] = [];
      await this.#takeReading(startWallMs, (error) => {
        errors.push(error);
      });
      if (errors.length > 0) throw errors[0];
    };
    const name = "tell whether RocksDB takes writes";
    const pause = config.diskCheckMs / 2;
    const task: Task = { source: "Verification", name, work, pause, beginsWithPause: true };
    await runTask(task, deps, signal);
  }

  /**
   * Returns the suspicion against a database that seems read-only, preferably one that is due.
   * Returns undefined if there is none, or while the disk still fails.
   */
  get readOnly(): ReadOnly | undefined {
    if (this.#isDiskFailing) return undefined;
    const all = [...this.#silences].flatMap(([path, each]) => this.#judge(path, each) ?? []);
    return all.find(({ isDue }) => isDue) ?? all[0];
  }

  /**
   * Returns why a silent database seems read-only, and whether it has been silent long enough to
   * act. Returns undefined if there is no reason to suspect it yet.
   */
  #judge(path: string, silence: Silence): ReadOnly | undefined {
    const { config, disk, status } = this.#deps;
    const { sinceMs, ofDisk, seemsIdle } = silence;
    // Ignore the error while the disk is nearly full. The master still serves reads, and might not
    // start again.
    const error = disk.fault === undefined ? silence.error?.cause : undefined;
    if ((error ?? ofDisk) === undefined) return undefined;
    const silentMs = this.#readMs - sinceMs - (error === undefined ? config.diskCheckMs : 0);
    if (silentMs < 0) return undefined;

    // An idle database looks the same, so wait for as long as a restart would take. That at most
    // doubles a real outage.
    const waitMs = error === undefined && ofDisk === "MaybeIdle" ? (status.lastStartMs ?? 0) : 0;
    const reason =
      error === undefined
        ? `it has written nothing to ${path} since its disk rejected a write, so RocksDB may be read-only`
        : `RocksDB rejects writes to ${path} after a background error: ${error}`;
    return {
      failure: { cause: "NotServing", reason },
      isDue: !seemsIdle && silentMs >= Math.max(config.diskCheckMs, waitMs),
      isOfDisk: disk.rejectedMs > this.#startMs,
    };
  }

  /**
   * Returns whether the disk rejects writes or hangs at the moment. Low free space doesn't count.
   */
  get #isDiskFailing(): boolean {
    return (this.#deps.disk.fault?.kind ?? "Low") !== "Low";
  }

  /**
   * Reads each database's `LOG`, records new background errors, and forgets those from which
   * RocksDB has recovered or may recover. Returns the paths of the databases whose `LOG` is
   * usable.
   */
  async #readLogs(startWallMs: number, onError: (error: unknown) => void): Promise<Set<string>> {
    const results = await this.#term.shipper.activity.backgroundErrors(startWallMs, onError);
    for (const [path, result] of results) {
      if (result === "Writable") {
        this.#errors.delete(path);
      } else if (result !== "NoError" && this.#errors.get(path)?.isFinal !== true) {
        this.#errors.set(path, result);
      }
    }

    // The cause may be a full disk, after which RocksDB resumes by itself.
    const mayResume = (error: BackgroundError | undefined): boolean =>
      this.#deps.disk.fault !== undefined && error?.isFinal === false;
    for (const [path, error] of this.#errors) if (mayResume(error)) this.#errors.delete(path);
    for (const [path, silence] of this.#silences) {
      if (results.get(path) === "Writable" || mayResume(silence.error)) {
        this.#silences.set(path, { ...silence, error: undefined });
      }
    }
    return new Set(results.keys());
  }

  /**
   * Takes one reading: looks for new faults, and updates which databases have written no WAL since
   * a fault. It looks at the WALs only if there has been a fault and the disk works again.
   */
  async #takeReading(startWallMs: number, onError: (error: unknown) => void): Promise<void> {
    const { disk, deps } = this.#deps;
    const { rejectedMs } = disk;
    if (rejectedMs > this.#rejectedMs) this.#faultWallMs ??= deps.clock.wallMs();
    const withLog = await this.#readLogs(startWallMs, onError);

    const faultWallMs = this.#faultWallMs;
    const isQuiet = faultWallMs === undefined && this.#errors.size + this.#silences.size === 0;
    if (isQuiet || this.#isDiskFailing) return;

    const nowMs = this.#term.clock.monotonicMs();
    const nowWallMs = deps.clock.wallMs();
    if (faultWallMs !== undefined) this.#faultReadMs = nowMs;
    const writes = await this.#term.shipper.activity.writes();
    const lastWallMs = Math.max(...writes.map(({ wals }) => wals.wallMs));
    const reading = { nowMs, nowWallMs, faultWallMs, lastWallMs, withLog };

    const silences = new Map<string, Silence>();
    for (const { path, wals } of writes) {
      const silence = this.#silenceAfter(reading, path, wals.wallMs);
      if (silence !== undefined) silences.set(path, silence);
    }

    this.#silences = silences;
    this.#errors = new Map();
    this.#readMs = nowMs;
    this.#rejectedMs = rejectedMs;
    this.#faultWallMs = undefined;
  }

  /**
   * Returns since when the database at `path` has not written, and whether a disk fault or a
   * RocksDB error may be the cause. Its WAL was last written at `wallMs`. Returns undefined if
   * there is no such fault or error, or if the database has turned out to be merely idle.
   */
  #silenceAfter(reading: Reading, path: string, wallMs: number): Silence | undefined {
    const { nowMs, nowWallMs, faultWallMs, lastWallMs, withLog } = reading;
    const before = this.#silences.get(path);
    // A write to the WAL ends the earlier silence.
    const kept = before?.wallMs === wallMs ? before : undefined;

    const error = this.#currentError(path, kept);
    let ofDisk = kept?.ofDisk;
    if (faultWallMs !== undefined) {
      ofDisk ??= wallMs > faultWallMs - NOTICED_MS ? "Sudden" : "MaybeIdle";
    }
    if (error === undefined && ofDisk === undefined) return undefined;

    const { sinceMs = nowMs, sinceWallMs = nowWallMs } = kept ?? {};
    const hasNoError = error === undefined && withLog.has(path);
    const seemsIdle = ofDisk === "MaybeIdle" && hasNoError && lastWallMs > sinceWallMs;
    // By now, an error would have appeared in the database's `LOG`.
    if (seemsIdle && nowMs - this.#faultReadMs >= LOG_FLUSHED_MS) return undefined;
    return { sinceMs, sinceWallMs, wallMs, ofDisk, error, seemsIdle };
  }

  /** Returns a database's newest background error, unless the one in `kept` is already final. */
  #currentError(path: string, kept: Silence | undefined): BackgroundError | undefined {
    return kept?.error?.isFinal ? kept.error : (this.#errors.get(path) ?? kept?.error);
  }
}
