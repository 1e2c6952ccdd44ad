import type { NewestFiles } from "../../replica/ship/ship-types.ts";
import type { DiskCheck } from "../failures/disk-check.ts";
import type { MemberDeps } from "../member-deps.ts";
import { BackgroundReading } from "./background-reading.ts";
import type { Term } from "./term.ts";

/** The fault is noticed with the next check of the disk, and the next health check after that. */
const NOTICED_MS = 5000;

interface Deps {
  readonly deps: Pick<MemberDeps, "clock" | "logger">;
  readonly disk: Pick<DiskCheck, "fault" | "rejectedMs">;
}

interface Watch {
  readonly wal: BackgroundReading<NewestFiles>;
  readonly faultWallMs: number;
  hasRead: boolean;
}

interface Silence {
  /** Since the disk has first worked again, monotonic. */
  readonly sinceMs: number;
  /** The last write, by the time of the file. */
  readonly wallMs: number;
  /** The master wrote until the fault, so it is hardly idle. */
  readonly isSudden: boolean;
}

/**
 * After an I/O error RocksDB rejects all writes until it is opened again, while its master may pass
 * every health check. Only a write to a WAL shows that one run of the master was not affected.
 */
export class SilenceAfterFault {
  readonly #deps: Deps;
  readonly #term: Pick<Term, "shipper">;
  #faultMs: number;
  /** Undefined: the master has written since the last fault. */
  #watch: Watch | undefined;
  /** It lasts through further faults. */
  #silence: Silence | undefined;

  /** `startMs`: when the run began, monotonic. */
  constructor(deps: Deps, term: Pick<Term, "shipper">, startMs: number) {
    this.#deps = deps;
    this.#term = term;
    this.#faultMs = startMs;
  }

  /** Call it at each health check. Undefined: there is none, or the disk still fails. */
  check(): Silence | undefined {
    const { deps, disk } = this.#deps;
    if (disk.rejectedMs > this.#faultMs) {
      this.#faultMs = disk.rejectedMs;
      const read = (): Promise<NewestFiles> => this.#term.shipper.measureNewest(["wal"]);
      const faultWallMs =
        this.#watch?.hasRead === false ? this.#watch.faultWallMs : deps.clock.wallMs();
      this.#watch = { wal: new BackgroundReading(read, deps.logger), faultWallMs, hasRead: false };
    }
    const watch = this.#watch;
    if (watch === undefined || (disk.fault?.kind ?? "Low") !== "Low") return undefined;
    const { wallMs } = watch.wal.next() ?? {};
    if (wallMs === undefined) return undefined;
    if (wallMs !== this.#silence?.wallMs) {
      // The first reading may show a write from before the fault.
      if (watch.hasRead) return (this.#watch = this.#silence = undefined);
      const isSudden = wallMs > watch.faultWallMs - NOTICED_MS;
      this.#silence = { sinceMs: deps.clock.monotonicMs(), wallMs, isSudden };
    }
    watch.hasRead = true;
    return this.#silence;
  }
}
