import type { Failure } from "../../../../api/src/failure-causes.ts";
import { runTask, type Task } from "../../base/concurrency/run-task.ts";
import type { BackgroundError } from "../../replica/ship/ship-types.ts";
import type { DiskCheck } from "../failures/disk-check.ts";
import type { MemberConfig } from "../member-config.ts";
import type { MemberDeps } from "../member-deps.ts";
import type { StatusRecord } from "../status/status-record.ts";
import type { Term } from "./term.ts";

/** The fault is noticed with the next check of the disk, and the next reading after that. */
const NOTICED_MS = 5000;
/** RocksDB flushes its `LOG` every 10 s. */
const LOG_FLUSHED_MS = 12_000;

interface Deps {
  readonly config: Pick<MemberConfig, "diskCheckMs">;
  readonly deps: Pick<MemberDeps, "clock" | "logger" | "problems">;
  readonly disk: Pick<DiskCheck, "fault" | "rejectedMs">;
  readonly status: Pick<StatusRecord, "lastStartMs">;
}

/** A database has written no WAL since a fault. It lasts through further faults. */
interface Silence {
  /** Of the first reading after the fault, monotonic. */
  readonly sinceMs: number;
  readonly sinceWallMs: number;
  /** The last write, by the time of the file. */
  readonly wallMs: number;
  /** The disk has failed a check. `Sudden`: the database wrote until then, so it is hardly idle. */
  readonly ofDisk: "Sudden" | "MaybeIdle" | undefined;
  /** From the database's `LOG`. */
  readonly error: BackgroundError | undefined;
  /** It may be idle, another database has written since, and its `LOG` shows no error so far. */
  readonly seemsIdle: boolean;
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
  #errors = new Map<string, BackgroundError>();
  #silences = new Map<string, Silence>();
  #readMs = -Infinity;
  /** The first reading after the last fault of the disk. */
  #faultReadMs = -Infinity;

  /** `startMs`: when the run began, monotonic. */
  constructor(deps: Deps, term: Pick<Term, "shipper">, startMs: number) {
    this.#deps = deps;
    this.#term = term;
    this.#startMs = this.#rejectedMs = startMs;
  }

  /** Until `signal` aborts, or longer if the disk hangs. Never rejects. */
  async run(signal: AbortSignal): Promise<void> {
    const { config, deps } = this.#deps;
    const { clock } = deps;
    const startWallMs = clock.wallMs() - (clock.monotonicMs() - this.#startMs);
    const work = async (): Promise<void> => {
      // One unreadable `LOG` must not hide the other databases.
      const errors: unknown[] = [];
      await this.#read(startWallMs, (error) => void errors.push(error));
      if (errors.length > 0) throw errors[0];
    };
    const [name, pause] = ["tell whether RocksDB takes writes", config.diskCheckMs / 2];
    const task: Task = { source: "Verification", name, work, pause, beginsWithPause: true };
    await runTask(task, deps, signal);
  }

  /** Undefined: no database seems to be read-only, or the disk still fails. */
  get readOnly(): ReadOnly | undefined {
    if (this.#isDiskFailing) return undefined;
    const all = [...this.#silences].flatMap(([path, each]) => this.#judge(path, each) ?? []);
    return all.find(({ isDue }) => isDue) ?? all[0];
  }

  #judge(path: string, silence: Silence): ReadOnly | undefined {
    const { config, disk, status } = this.#deps;
    const { sinceMs, ofDisk, seemsIdle } = silence;
    // The master still serves reads, and may not start on a nearly full disk.
    const error = disk.fault === undefined ? silence.error?.cause : undefined;
    if ((error ?? ofDisk) === undefined) return undefined;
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
      isDue: !seemsIdle && silentMs >= Math.max(config.diskCheckMs, waitMs),
      isOfDisk: disk.rejectedMs > this.#startMs,
    };
  }

  get #isDiskFailing(): boolean {
    return (this.#deps.disk.fault?.kind ?? "Low") !== "Low";
  }

  /** Returns the databases whose `LOG` is usable. */
  async #readLogs(startWallMs: number, onError: (error: unknown) => void): Promise<Set<string>> {
    const results = await this.#term.shipper.activity.backgroundErrors(startWallMs, onError);
    for (const [path, result] of results) {
      if (result === "Writable") this.#errors.delete(path);
      else if (result !== "NoError" && this.#errors.get(path)?.isFinal !== true)
        this.#errors.set(path, result);
    }
    // The cause may be a full disk, after which RocksDB resumes by itself.
    const mayResume = (error: BackgroundError | undefined): boolean =>
      this.#deps.disk.fault !== undefined && error?.isFinal === false;
    for (const [path, error] of this.#errors) if (mayResume(error)) this.#errors.delete(path);
    for (const [path, silence] of this.#silences)
      if (results.get(path) === "Writable" || mayResume(silence.error))
        this.#silences.set(path, { ...silence, error: undefined });
    return new Set(results.keys());
  }

  async #read(startWallMs: number, onError: (error: unknown) => void): Promise<void> {
    const { disk, deps } = this.#deps;
    const { rejectedMs } = disk;
    if (rejectedMs > this.#rejectedMs) this.#faultWallMs ??= deps.clock.wallMs();
    const withLog = await this.#readLogs(startWallMs, onError);
    const faultWallMs = this.#faultWallMs;
    const isQuiet = faultWallMs === undefined && this.#errors.size + this.#silences.size === 0;
    if (isQuiet || this.#isDiskFailing) return;
    const [nowMs, nowWallMs] = [deps.clock.monotonicMs(), deps.clock.wallMs()];
    if (faultWallMs !== undefined) this.#faultReadMs = nowMs;
    const silences = new Map<string, Silence>();
    const writes = await this.#term.shipper.activity.writes();
    const lastWallMs = Math.max(...writes.map(({ wals }) => wals.wallMs));
    for (const { path, wals } of writes) {
      const { wallMs } = wals;
      const before = this.#silences.get(path);
      const kept = before?.wallMs === wallMs ? before : undefined;
      const error = kept?.error?.isFinal ? kept.error : (this.#errors.get(path) ?? kept?.error);
      let ofDisk = kept?.ofDisk;
      if (faultWallMs !== undefined)
        ofDisk ??= wallMs > faultWallMs - NOTICED_MS ? "Sudden" : "MaybeIdle";
      if ((error ?? ofDisk) === undefined) continue;
      const { sinceMs = nowMs, sinceWallMs = nowWallMs } = kept ?? {};
      const hasNoError = error === undefined && withLog.has(path);
      const seemsIdle = ofDisk === "MaybeIdle" && hasNoError && lastWallMs > sinceWallMs;
      if (seemsIdle && nowMs - this.#faultReadMs >= LOG_FLUSHED_MS) continue;
      silences.set(path, { sinceMs, sinceWallMs, wallMs, ofDisk, error, seemsIdle });
    }
    [this.#silences, this.#errors, this.#readMs] = [silences, new Map(), nowMs];
    [this.#rejectedMs, this.#faultWallMs] = [rejectedMs, undefined];
  }
}
