import type { Draft } from "../../log/log-types.ts";
import { Notify } from "../../base/concurrency/notify.ts";
import type { IsShipped, PrimaryState } from "../disk/primary-state.ts";
import { settledAtMs } from "../disk/files/listing.ts";
import type { MutableFileSet } from "../../log/format/mutable-file-set.ts";
import { runTask, type Task, type TaskDeps } from "../../base/concurrency/run-task.ts";

const INTERVAL_MS_MIN = 1000;
/** Encoding the state takes CPU time, so a large one is saved less often. */
const MS_PER_FILE = 2;
/** Entries without file data cause a save only once there are this many of them. */
const SLOTS_MAX = 64;

interface ModifiedFile {
  readonly stat: { readonly modifiedNs: bigint };
}

export interface StateSaverDeps extends TaskDeps {
  readonly fileSet: Pick<MutableFileSet, "files" | "state">;
  readonly state: Pick<PrimaryState, "save">;
  readonly isShipped: IsShipped;
}

/**
 * Saves the file set on the primary's disk soon after it has changed. The next start then reads
 * only the later entries (see `PrimaryState`).
 *
 * It also saves after an extra file has settled, which means that any further change is sure to
 * show in its modification time. After a crash, an extra file is checked only if the saved state is
 * from a round that began after the file settled.
 */
export class StateSaver {
  readonly #deps: StateSaverDeps;
  readonly #changed = new Notify();
  #unsavedSlots = 0;
  #isDue = false;
  /** When the last completely stored round began, in milliseconds since 1970. */
  #shippedThroughMs = 0;
  /** The value of `#shippedThroughMs` in the saved state. */
  #savedThroughMs = 0;
  #lastCut = { wallMs: 0, extraFiles: [] as readonly ModifiedFile[] };

  constructor(deps: StateSaverDeps) {
    this.#deps = deps;
  }

  /**
   * Records a stored entry. It schedules a save if the entry has file data, or if `SLOTS_MAX`
   * others are unsaved.
   */
  recordEntry({ kind }: Pick<Draft, "kind">): void {
    const hasData = kind === "wal" || kind === "checkpoint";
    if (hasData || ++this.#unsavedSlots >= SLOTS_MAX) this.#saveSoon();
  }

  /**
   * Records that the bucket has everything that the master wrote before `wallMs`. Schedules a save
   * if, since the saved state, one of these extra files has become so old that any further change
   * will show in its modification time.
   */
  recordShippedThrough(wallMs: number, extraFiles: readonly ModifiedFile[]): void {
    this.#shippedThroughMs = wallMs;
    const isNewlySettled = ({ stat }: ModifiedFile): boolean => {
      const atMs = settledAtMs(stat.modifiedNs);
      return this.#savedThroughMs <= atMs && atMs < wallMs;
    };
    if (!this.#isDue && extraFiles.some(isNewlySettled)) this.#saveSoon();
  }

  /**
   * Remembers the extra files of a cut for `roundDueInMs`. Call it with each cut, before the cut is
   * durable. `wallMs` is when its round began.
   */
  recordCut(wallMs: number, extraFiles: readonly ModifiedFile[]): void {
    this.#lastCut = { wallMs, extraFiles };
  }

  /**
   * Returns the milliseconds until a round is due because an extra file has settled, so that its
   * modification time can be trusted. Returns Infinity if all had settled before the last cut.
   */
  roundDueInMs(): number {
    const { wallMs, extraFiles } = this.#lastCut;
    let dueMs = Infinity;
    for (const { stat } of extraFiles) {
      const atMs = settledAtMs(stat.modifiedNs);
      if (atMs >= wallMs) dueMs = Math.min(dueMs, atMs + 1);
    }
    return Math.max(1, dueMs - this.#deps.clock.wallMs());
  }

  /**
   * Saves the state whenever a save is due, at most once per second, until `signal` aborts. It
   * reports failures as problems, and never rejects.
   */
  run(signal: AbortSignal): Promise<void> {
    const { clock, fileSet } = this.#deps;
    const task: Task = {
      source: "Disk",
      name: "save the state of this disk",
      work: () => this.save(),
      pause: async () => {
        if (!this.#isDue) await this.#changed.wait(signal);
        await clock.sleep(Math.max(INTERVAL_MS_MIN, fileSet.files.size * MS_PER_FILE), signal);
      },
      beginsWithPause: true,
    };
    return runTask(task, this.#deps, signal);
  }

  /**
   * Writes the current file set to the disk's state file. Don't call it while `run` is active. On
   * failure it throws and the save stays due. A missed save only makes the next start take longer.
   */
  async save(): Promise<void> {
    const { fileSet, state, isShipped } = this.#deps;
    this.#isDue = false;
    this.#unsavedSlots = 0;
    const throughMs = this.#shippedThroughMs;
    try {
      await state.save(fileSet.state(), throughMs, isShipped);
      this.#savedThroughMs = throughMs;
    } catch (error) {
      this.#isDue = true;
      throw error;
    }
  }

  /** Marks the state as due for saving, and wakes the background task. */
  #saveSoon(): void {
    this.#isDue = true;
    this.#changed.notify();
  }
}
