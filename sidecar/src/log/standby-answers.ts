import type { Bucket } from "../bucket/bucket.ts";
import { STANDBY_PREFIX, standbyFolder } from "./format/entry.ts";

/**
 * Finds the standbys that could take over. There is no list of them: each standby answers a
 * handover entry in the log.
 */
export interface StandbyAnswers {
  /** Records that `member` has read the handover entry in `slot` and could take over. */
  answer(slot: number, member: string, signal: AbortSignal): Promise<void>;
  /** The members that answered the entry in `slot`, in order of name. */
  present(slot: number, signal: AbortSignal): Promise<readonly string[]>;
  /** Removes the answers to entries before `slot`. */
  clearBefore(slot: number, signal: AbortSignal): Promise<void>;
  /** Shows the primary with the claim in `slot` that a member is at the end of this connection. */
  prove(slot: number, connection: string, signal: AbortSignal): Promise<void>;
  /** Whether a member has called `prove`. Removes the proof. */
  takeProof(slot: number, connection: string, signal: AbortSignal): Promise<boolean>;
}

/** No member's name starts with it. */
const PROOF = "_";

/**
 * An answer is an empty object `standbys/<slot>/<member>`. The answers since the last handover fit
 * one page of a listing.
 */
export class BucketStandbyAnswers implements StandbyAnswers {
  readonly #bucket: Bucket;

  constructor(bucket: Bucket) {
    this.#bucket = bucket;
  }

  async answer(slot: number, member: string, signal: AbortSignal): Promise<void> {
    await this.#bucket.putIfAbsent(`${standbyFolder(slot)}${member}`, new Uint8Array(0), {
      signal,
    });
  }

  async present(slot: number, signal: AbortSignal): Promise<readonly string[]> {
    const folder = standbyFolder(slot);
    const { objects } = await this.#bucket.list(folder, { signal });
    return objects
      .filter(({ size }) => size === 0)
      .map(({ key }) => key.slice(folder.length))
      .filter((name) => !name.startsWith(PROOF));
  }

  prove(slot: number, connection: string, signal: AbortSignal): Promise<void> {
    return this.answer(slot, `${PROOF}${connection}`, signal);
  }

  async takeProof(slot: number, connection: string, signal: AbortSignal): Promise<boolean> {
    const key = `${standbyFolder(slot)}${PROOF}${connection}`;
    if ((await this.#bucket.head(key, { signal })) === undefined) return false;
    await this.#bucket.delete(key, { signal });
    return true;
  }

  async clearBefore(slot: number, signal: AbortSignal): Promise<void> {
    const { objects } = await this.#bucket.list(STANDBY_PREFIX, { signal });
    for (const { key, size } of objects) {
      const isAnswer = size === 0 && /^\d{20}\/[^/]+$/.test(key.slice(STANDBY_PREFIX.length));
      if (isAnswer && key < standbyFolder(slot)) await this.#bucket.delete(key, { signal });
    }
  }
}
