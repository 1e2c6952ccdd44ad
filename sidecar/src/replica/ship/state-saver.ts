import { messageOf } from "../../base/errors.ts";
import { pause } from "../../base/concurrency/scope.ts";
import type { Draft } from "../../log/log-types.ts";
import { Notify } from "../../base/concurrency/notify.ts";
import { PrimaryState } from "../disk/primary-state.ts";
import type { Image } from "../../formats/image.ts";
import type { Logger } from "../../base/logger.ts";
import type { Clock } from "../../base/clock.ts";

const INTERVAL_MS_MIN = 1000;
/** Encoding the state takes CPU time, so a large one is saved less often. */
const MS_PER_FILE = 2;
/** Entries without data are saved together. */
const SLOTS_MAX = 64;

export interface StateSaverDeps {
  readonly clock: Clock;
  readonly logger: Logger;
  readonly image: Pick<Image, "files" | "state">;
  readonly state: Pick<PrimaryState, "save">;
}

/** Saves the durable image soon after it has changed (see `PrimaryState`). */
export class StateSaver {
  readonly #deps: StateSaverDeps;
  readonly #changed = new Notify();
  #unsavedSlots = 0;
  /** A file counts as shipped only some time after its last change, so each change needs two. */
  #savesDue = 0;
  #hasFailed = false;
  /** When the last round began whose whole cut is durable, in milliseconds since 1970. */
  shippedThroughMs = 0;

  constructor(deps: StateSaverDeps) {
    this.#deps = deps;
  }

  appended({ kind }: Draft): void {
    if (kind === "wal" || kind === "checkpoint") this.#savesDue = 2;
    else if (++this.#unsavedSlots >= SLOTS_MAX) this.#savesDue ||= 1;
    if (this.#savesDue > 0) this.#changed.notify();
  }

  /** Until `signal` aborts. Never rejects. */
  async run(signal: AbortSignal): Promise<void> {
    const { clock, image } = this.#deps;
    while (!signal.aborted) {
      if (this.#savesDue === 0) await this.#changed.wait(signal).catch(() => undefined);
      if (!(await pause(clock, Math.max(INTERVAL_MS_MIN, image.files.size * MS_PER_FILE), signal)))
        return;
      this.#savesDue--;
      await this.save();
    }
  }

  /** Never rejects: without it the next start only takes longer. Not while `run` runs. */
  async save(): Promise<void> {
    const { image, state, logger } = this.#deps;
    this.#unsavedSlots = 0;
    try {
      await state.save(image.state(), this.shippedThroughMs);
      this.#hasFailed = false;
    } catch (error) {
      if (!this.#hasFailed)
        logger.warn({ err: error }, `Can't save the state of this disk: ${messageOf(error)}`);
      this.#hasFailed = true;
    }
  }
}
