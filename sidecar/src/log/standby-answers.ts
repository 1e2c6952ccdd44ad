import type { Bucket } from "../bucket/bucket.ts";
import { STANDBY_PREFIX, standbyFolder } from "./format/entry.ts";

export interface Refusal {
  readonly member: string;
  /** The code of the error that says why the member can't take over. */
  readonly code: string;
}

/**
 * Finds the standbys that could take over. There is no list of them: each standby answers a
 * handover entry in the log.
 */
export interface StandbyAnswers {
  /** Records that `member` has read the handover entry in `slot` and could take over. */
  answer(slot: number, member: string, signal: AbortSignal): Promise<void>;
  /** The members that answered the entry in `slot`, in order of name. */
  present(slot: number, signal: AbortSignal): Promise<readonly string[]>;
  /** Records that a member can't take over. That also withdraws its answer. */
  refuse(slot: number, refusal: Refusal, signal: AbortSignal): Promise<void>;
  /**
   * Lists the refusals of the entry in `slot`, or of the newest entry that any member has answered.
   */
  refusals(slot: number | "Newest", signal: AbortSignal): Promise<readonly Refusal[]>;
  /** Removes the answers to entries before `slot`. */
  clearBefore(slot: number, signal: AbortSignal): Promise<void>;
  /** Shows the primary with the claim in `slot` that a member is at the end of this connection. */
  prove(slot: number, connection: string, signal: AbortSignal): Promise<void>;
  /** Whether a member has called `prove`. Removes the proof. */
  takeProof(slot: number, connection: string, signal: AbortSignal): Promise<boolean>;
  /** Rejects unless the bucket would take a claim after the one in `slot`. Leaves no object. */
  tryPut(slot: number, nonce: string, signal: AbortSignal): Promise<void>;
}

/** No member's name starts with it. */
const PROOF = "_";
/** More than a claim has. A full store may still take an empty object. */
const TRIAL_BYTES = 2048;
const REFUSAL = /^_no\.(\w+)\.(.+)$/;
const ANSWER_KEY = /^\d{20}\/[^/]+$/;

/**
 * Lets standbys answer a primary's handover through the bucket. An answer is an empty object
 * `standbys/<slot>/<member>`. The answers since the last handover fit one page of a listing.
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

  refuse(slot: number, { member, code }: Refusal, signal: AbortSignal): Promise<void> {
    return this.answer(slot, `_no.${code}.${member}`, signal);
  }

  async refusals(slot: number | "Newest", signal: AbortSignal): Promise<readonly Refusal[]> {
    const keys = await this.#keys(signal);
    const folder =
      slot === "Newest" ? (keys.at(-1) ?? "").replace(/[^/]+$/, "") : standbyFolder(slot);
    return keys.flatMap((key) => {
      const [, code, member] =
        (key.startsWith(folder) && REFUSAL.exec(key.slice(folder.length))) || [];
      return code === undefined || member === undefined ? [] : [{ member, code }];
    });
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

  async tryPut(slot: number, nonce: string, signal: AbortSignal): Promise<void> {
    const key = `${standbyFolder(slot)}${PROOF}${nonce}`;
    await this.#bucket.putIfAbsent(key, new Uint8Array(TRIAL_BYTES), { signal });
    await this.#bucket.delete(key, { signal });
  }

  async clearBefore(slot: number, signal: AbortSignal): Promise<void> {
    for (const key of await this.#keys(signal))
      if (key < standbyFolder(slot)) await this.#bucket.delete(key, { signal });
  }

  /** In order, and without the objects of other programs. */
  async #keys(signal: AbortSignal): Promise<readonly string[]> {
    const { objects } = await this.#bucket.list(STANDBY_PREFIX, { signal });
    return objects
      .filter(({ key, size }) => size === 0 && ANSWER_KEY.test(key.slice(STANDBY_PREFIX.length)))
      .map(({ key }) => key);
  }
}
