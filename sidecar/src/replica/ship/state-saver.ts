import type { Draft } from "../../log/log-types.ts";
import { Notify } from "../../base/concurrency/notify.ts";
import type { IsShipped, PrimaryState } from "../disk/primary-state.ts";
import { settledAtMs } from "../disk/files/listing.ts";
import type { Image } from "../../log/format/image.ts";
import { runTask, type Task, type TaskDeps } from "../../base/concurrency/run-task.ts";

const INTERVAL_MS_MIN = 1000;
/** Encoding the state takes CPU time, so a large one is saved less often. */
const MS_PER_FILE = 2;
/** Entries without data are saved together. */
const SLOTS_MAX = 64;

interface ModifiedFile {
  readonly stat: { readonly modifiedNs: bigint };
}

export interface StateSaverDeps extends TaskDeps {
  readonly image: Pick<Image, "files" | "state">;
  readonly state: Pick<PrimaryState, "save">;
  readonly isShipped: IsShipped;
}

/** Saves the durable image soon after it has changed (see `PrimaryState`). */
export class StateSaver {
  readonly #deps: StateSaverDeps;
  readonly #changed = new Notify();
  #unsavedSlots = 0;
  #isDue = false;
  /** Both are in milliseconds since 1970. */
  #shippedThroughMs = 0;
  #savedThroughMs = 0;
  #lastCut = { wallMs: 0, extraFiles: [] as readonly ModifiedFile[] };

  constructor(deps: StateSaverDeps) {
    this.#deps = deps;
  }

  appended({ kind }: Pick<Draft, "kind">): void {
    const hasData = kind === "wal" || kind === "checkpoint";
    if (hasData || ++this.#unsavedSlots >= SLOTS_MAX) this.#saveSoon();
  }

  /**
   * The whole cut of the round that began at `wallMs` is durable. After a crash, an extra file is
   * checked only if the state has a round from some time after its last change.
   */
  shippedThrough(wallMs: number, extraFiles: readonly ModifiedFile[]): void {
    this.#shippedThroughMs = wallMs;
    const isNewlySettled = ({ stat }: ModifiedFile): boolean => {
      const atMs = settledAtMs(stat.modifiedNs);
      return this.#savedThroughMs <= atMs && atMs < wallMs;
    };
    if (!this.#isDue && extraFiles.some(isNewlySettled)) this.#saveSoon();
  }

  /** Call it with each cut, before it is durable. `wallMs`: when its round began. */
  cutTaken(wallMs: number, extraFiles: readonly ModifiedFile[]): void {
    this.#lastCut = { wallMs, extraFiles };
  }

  /** Milliseconds until a round would be the first after an extra file has settled, or Infinity. */
  roundDueInMs(): number {
    const { wallMs, extraFiles } = this.#lastCut;
    let dueMs = Infinity;
    for (const { stat } of extraFiles) {
      const atMs = settledAtMs(stat.modifiedNs);
      if (atMs >= wallMs) dueMs = Math.min(dueMs, atMs + 1);
    }
    return Math.max(1, dueMs - this.#deps.clock.wallMs());
  }

  /** Until `signal` aborts. Never rejects. */
  run(signal: AbortSignal): Promise<void> {
    const { clock, image } = this.#deps;
    const task: Task = {
      source: "Disk",
      name: "save the state of this disk",
      work: () => this.save(),
      pause: async () => {
        if (!this.#isDue) await this.#changed.wait(signal);
        await clock.sleep(Math.max(INTERVAL_MS_MIN, image.files.size * MS_PER_FILE), signal);
      },
      beginsWithPause: true,
    };
    return runTask(task, this.#deps, signal);
  }

  /** Not while `run` runs. If it fails, the next start only takes longer. */
  async save(): Promise<void> {
    const { image, state, isShipped } = this.#deps;
    this.#isDue = false;
    this.#unsavedSlots = 0;
    const throughMs = this.#shippedThroughMs;
    try {
      await state.save(image.state(), throughMs, isShipped);
      this.#savedThroughMs = throughMs;
    } catch (error) {
      this.#isDue = true;
      throw error;
    }
  }

  #saveSoon(): void {
    this.#isDue = true;
    this.#changed.notify();
  }
}
