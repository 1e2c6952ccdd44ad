import type { Clock } from "../base/clock.ts";
import { MetaMasterError } from "../base/errors.ts";
import { snapshotKey, type ImagePath } from "./format/entry.ts";
import { objectsOf, oldestSlotNeeded } from "./format/image.ts";
import type { ImageState } from "./format/image-state.ts";
import { encodeSnapshot } from "./format/snapshot.ts";
import { BucketSnapshotReader, type SnapshotReaderDeps } from "./snapshot-reader.ts";
import { isUnusableObject } from "./strays.ts";

export interface SnapshotsDeps extends SnapshotReaderDeps {
  readonly clock: Clock;
}

/** Reads and writes the bucket's snapshots. The caller retries transient errors. */
export class Snapshots extends BucketSnapshotReader {
  readonly #deps: SnapshotsDeps;

  constructor(deps: SnapshotsDeps) {
    super(deps);
    this.#deps = deps;
  }

  /**
   * Only the primary may call this, with an image whose last entry is durable. Throws
   * `SnapshotIncomplete` (conflict) if the image could not be restored because something that it
   * needs is trimmed or missing, or if a stray object has its name. An existing snapshot of the
   * same slot is kept: it has the same content.
   */
  async put(image: ImageState, signal: AbortSignal): Promise<void> {
    const { bucket, cluster, clock, compression } = this.#deps;
    await this.#checkRestorable(image, signal);
    const wallTimeMs = Math.max(0, Math.trunc(clock.wallMs()));
    const bytes = await encodeSnapshot({ ...image, cluster, wallTimeMs }, compression);
    const { slot } = image.position;
    if ((await bucket.putIfAbsent(snapshotKey(slot), bytes, { signal })) === "created") return;
    try {
      await this.read(slot, signal);
    } catch (error) {
      if (!isUnusableObject(error)) throw error;
      throw incomplete(slot, `another object has the name ${snapshotKey(slot)}`);
    }
  }

  /**
   * The log entries and objects that a snapshot refers to must exist and must not be trimmed.
   * Otherwise the error would only show during a restore.
   */
  async #checkRestorable(image: ImageState, signal: AbortSignal): Promise<void> {
    const { slot } = image.position;
    const oldest = oldestSlotNeeded(image);
    if (oldest <= image.trimmedThrough) {
      throw incomplete(
        slot,
        `it needs the slots from ${oldest} on, and those up to ${image.trimmedThrough} are trimmed`,
      );
    }
    const trimmed = new Set(image.trims.flatMap(({ keys }) => keys));
    for (const [path, file] of image.files) {
      for (const object of objectsOf(file)) {
        if (trimmed.has(object.key))
          throw incomplete(slot, `${path} needs ${object.key}, which is marked for deletion`);
        if (file.kind === "append") await this.#checkPart(slot, path, object, signal);
      }
    }
  }

  /**
   * The log does not track base objects. They were uploaded for an earlier snapshot, perhaps by
   * another member.
   */
  async #checkPart(
    slot: number,
    path: ImagePath,
    { key, size }: { readonly key: string; readonly size: number },
    signal: AbortSignal,
  ): Promise<void> {
    const found = await this.#deps.bucket.head(key, { signal });
    if (found !== size)
      throw incomplete(
        slot,
        `${path} needs ${key} with ${size} bytes, but ${found === undefined ? "it is missing" : `it has ${found}`}`,
      );
  }
}

function incomplete(slot: number, why: string): MetaMasterError {
  return new MetaMasterError(
    "SnapshotIncomplete",
    `The snapshot at slot ${slot} was not written, because it could not be restored: ${why}.`,
    { details: { slot } },
  );
}
