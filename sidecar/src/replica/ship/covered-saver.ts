import { isDeepStrictEqual } from "node:util";
import { Notify } from "../../base/concurrency/notify.ts";
import { pause } from "../../base/concurrency/scope.ts";
import { messageOf } from "../../base/errors.ts";
import type { ManifestPositions } from "../disk/database/covered-manifests.ts";
import type { ShipDeps } from "./ship-config.ts";

/** The shortest pause between two saves. */
const INTERVAL_MS = 100;

/**
 * Saves on the local disk how much of each MANIFEST the log covers, as soon as that changes. The
 * log covers a part of a MANIFEST if it has all of its rows, and lacks only flushes and
 * compactions. If the master has flushed beyond the saved position, the next start of this member
 * waits for a checkpoint.
 */
export class CoveredSaver {
  readonly #deps: Pick<ShipDeps, "clock" | "logger" | "state" | "fileSet" | "writer">;
  readonly #changed = new Notify();
  #manifests: ManifestPositions = new Map();
  #saved = this.#manifests;

  constructor(deps: Pick<ShipDeps, "clock" | "logger" | "state" | "fileSet" | "writer">) {
    this.#deps = deps;
  }

  /**
   * Records that the bucket has all rows of the MANIFESTs up to these positions. If the positions
   * are new, it wakes `run` to save them.
   */
  recordCovered(manifests: ManifestPositions): void {
    if (isDeepStrictEqual(manifests, this.#manifests)) return;
    this.#manifests = manifests;
    this.#changed.notify();
  }

  /** Saves the covered positions after each change, until `signal` aborts. Never rejects. */
  async run(signal: AbortSignal): Promise<void> {
    let since = 0;
    do {
      await this.#changed.wait(signal, since).catch(() => undefined);
      since = this.#changed.count;
      if (!signal.aborted) await this.save();
    } while (await pause(this.#deps.clock, INTERVAL_MS, signal));
  }

  /**
   * Saves to the disk, for each MANIFEST, the offset up to which the log has the rows of its edits.
   * Does nothing if these offsets are saved already. Don't call it while `run` is active. A failure
   * is only logged, because the check of the disk reports disk errors.
   */
  async save(): Promise<void> {
    const { state, fileSet, writer, logger } = this.#deps;
    const manifests = this.#manifests;
    if (manifests === this.#saved) return;

    try {
      await state.saveCovered({ claim: fileSet.position, ...writer.position }, manifests);
      this.#saved = manifests;
    } catch (error) {
      logger.debug(
        { err: error },
        `Can't save how much of the MANIFESTs the log covers: ${messageOf(error)}`,
      );
    }
  }
}
