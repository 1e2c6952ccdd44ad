import type { Bucket } from "../../../bucket/bucket.ts";
import { OUTAGE_PREFIX as PREFIX } from "../../../log/standby-answers.ts";

/**
 * Tells the next primary since when no client has been served. A mark is an empty object whose name
 * has an epoch and a time of the wall clock. It lies beside the standbys' answers, where version
 * 0.4.0 ignores and deletes it.
 */
export class OutageMarks {
  readonly #bucket: Bucket;

  constructor(bucket: Bucket) {
    this.#bucket = bucket;
  }

  /** Records that, as far as the primary of `epoch` knows, clients were last served at `wallMs`. */
  async write(epoch: number, wallMs: number, signal: AbortSignal): Promise<void> {
    const key = `${PREFIX}${epoch}.${Math.round(wallMs)}`;
    await this.#bucket.putIfAbsent(key, new Uint8Array(0), { signal });
  }

  /** Returns the latest time that was recorded for `epoch`, or undefined if there is none. */
  async read(epoch: number, signal: AbortSignal): Promise<number | undefined> {
    const marks = (await this.#list(signal)).filter((mark) => mark.epoch === epoch);
    return marks.length === 0 ? undefined : Math.max(...marks.map(({ wallMs }) => wallMs));
  }

  /** Deletes the marks of `epoch` and of earlier ones. */
  async clear(epoch: number, signal: AbortSignal): Promise<void> {
    for (const mark of await this.#list(signal)) {
      if (mark.epoch <= epoch) await this.#bucket.delete(mark.key, { signal });
    }
  }

  async #list(signal: AbortSignal): Promise<{ key: string; epoch: number; wallMs: number }[]> {
    const { objects } = await this.#bucket.list(PREFIX, { signal });
    return objects.flatMap(({ key, size }) => {
      const [, epoch, wallMs] = /^(\d+)\.(\d+)$/.exec(key.slice(PREFIX.length)) ?? [];
      const isMark = size === 0 && epoch !== undefined;
      return isMark ? [{ key, epoch: Number(epoch), wallMs: Number(wallMs) }] : [];
    });
  }
}
