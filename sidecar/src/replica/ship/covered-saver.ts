import { isDeepStrictEqual } from "node:util";
import { Notify } from "../../base/concurrency/notify.ts";
import { pause } from "../../base/concurrency/scope.ts";
import { messageOf } from "../../base/errors.ts";
import type { ManifestPositions } from "../disk/database/covered-manifests.ts";
import type { ShipDeps } from "./ship-config.ts";

const INTERVAL_MS = 100;

/**
 * Saves how much of the MANIFESTs the log covers, as soon as that changes. After a flush that is
 * not saved, the next start of this member waits for a checkpoint.
 */
export class CoveredSaver {
  readonly #deps: Pick<ShipDeps, "clock" | "logger" | "state" | "image" | "writer">;
  readonly #changed = new Notify();
  #manifests: ManifestPositions = new Map();
  #saved = this.#manifests;

  constructor(deps: Pick<ShipDeps, "clock" | "logger" | "state" | "image" | "writer">) {
    this.#deps = deps;
  }

  /** The bucket has all rows of the MANIFESTs up to there. */
  covered(manifests: ManifestPositions): void {
    if (isDeepStrictEqual(manifests, this.#manifests)) return;
    this.#manifests = manifests;
    this.#changed.notify();
  }

  /** Until `signal` aborts. Never rejects. */
  async run(signal: AbortSignal): Promise<void> {
    let since = 0;
    do {
      await this.#changed.wait(signal, since).catch(() => undefined);
      since = this.#changed.count;
      if (!signal.aborted) await this.save();
    } while (await pause(this.#deps.clock, INTERVAL_MS, signal));
  }

  /** Not while `run` runs. Never rejects, because the check of the disk reports its errors. */
  async save(): Promise<void> {
    const { state, image, writer, logger } = this.#deps;
    const manifests = this.#manifests;
    if (manifests === this.#saved) return;
    try {
      await state.saveCovered({ claim: image.position, ...writer.position }, manifests);
      this.#saved = manifests;
    } catch (error) {
      logger.debug({ err: error }, `Can't save what the log covers: ${messageOf(error)}`);
    }
  }
}
