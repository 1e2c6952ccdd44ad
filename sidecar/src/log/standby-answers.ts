import type { Bucket } from "../bucket/bucket.ts";
import type { FenceCheck } from "../bucket/fence-check.ts";
import { CLUSTER_KEY, STANDBY_PREFIX, standbyFolder } from "./format/entry.ts";

/** A standby's answer that it can't take over. */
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
  /** Lists the members that answered the entry in `slot`, in order of name. */
  present(slot: number, signal: AbortSignal): Promise<readonly string[]>;
  /**
   * Records that a member can't take over. An earlier answer stays in `present`, so a caller that
   * wants to know whether it was withdrawn must also read `refusals`.
   */
  refuse(slot: number, refusal: Refusal, signal: AbortSignal): Promise<void>;
  /**
   * Lists the refusals of the entry in `slot`, or of the newest entry that any member has answered.
   */
  refusals(slot: number | "Newest", signal: AbortSignal): Promise<readonly Refusal[]>;
  /** Deletes the answers, refusals and markers from `prove` for all slots before `slot`. */
  clearBefore(slot: number, signal: AbortSignal): Promise<void>;
  /**
   * Stores a marker which proves to the primary that this connection comes from a member of the
   * cluster. `slot` is that of the primary's claim.
   */
  prove(slot: number, connection: string, signal: AbortSignal): Promise<void>;
  /**
   * Deletes the marker that `prove` has stored for a connection, and returns whether it existed.
   */
  takeProof(slot: number, connection: string, signal: AbortSignal): Promise<boolean>;
  /**
   * Records that a tail has the pieces of `connection` up to number `piece`. `slot` is that of the
   * log's last entry.
   */
  reportTail(slot: number, connection: string, piece: number, signal: AbortSignal): Promise<void>;
  /** Returns the highest number that `reportTail` has recorded for a connection, or 0. */
  longestTail(slot: number, connection: string, signal: AbortSignal): Promise<number>;
  /**
   * Writes and deletes a test object, and so rejects if the bucket would not accept a claim. `slot`
   * is that of the last claim.
   */
  tryPut(slot: number, nonce: string, signal: AbortSignal): Promise<void>;
}

/** Begins the names of all objects that are not plain answers. No member's name starts with it. */
const PROOF = "_";
/**
 * The size of the test object. It is larger than a claim, because a full store may still accept an
 * empty object.
 */
const TRIAL_BYTES = 2048;
const TAIL = `${PROOF}tail.`;
/** Begins the keys of the marks of an outage, which outlast a handover (outage-marks.ts). */
export const OUTAGE_PREFIX = `${standbyFolder(0)}${PROOF}outage.`;
const REFUSAL = /^_no\.(\w+)\.(.+)$/;
const ANSWER_KEY = /^\d{20}\/[^/]+$/;

/**
 * Lets standbys answer a primary's handover through the bucket. An answer is an empty object
 * `standbys/<slot>/<member>`. The answers since the last handover fit one page of a listing.
 */
export class BucketStandbyAnswers implements StandbyAnswers {
  readonly #bucket: Bucket;
  readonly #fence: FenceCheck | undefined;

  /** With `fence`, `tryPut` also rejects on an unsafe store, which would get no claim. */
  constructor(bucket: Bucket, fence?: FenceCheck) {
    this.#bucket = bucket;
    this.#fence = fence;
  }

  /**
   * Stores an empty object which says that `member` has read the handover entry in `slot` and could
   * take over.
   */
  async answer(slot: number, member: string, signal: AbortSignal): Promise<void> {
    await this.#bucket.putIfAbsent(`${standbyFolder(slot)}${member}`, new Uint8Array(0), {
      signal,
    });
  }

  /**
   * Lists the members that answered the handover entry in `slot`, in order of name. That includes
   * members that have refused since.
   */
  async present(slot: number, signal: AbortSignal): Promise<readonly string[]> {
    const folder = standbyFolder(slot);
    const { objects } = await this.#bucket.list(folder, { signal });
    return objects
      .filter(({ size }) => size === 0)
      .map(({ key }) => key.slice(folder.length))
      .filter((name) => !name.startsWith(PROOF));
  }

  /**
   * Stores an empty object which says that a member can't take over after the handover entry in
   * `slot`, and why.
   */
  refuse(slot: number, { member, code }: Refusal, signal: AbortSignal): Promise<void> {
    return this.answer(slot, `_no.${code}.${member}`, signal);
  }

  /**
   * Lists the refusals of the handover entry in `slot`, or of the newest entry that has any answer.
   */
  async refusals(slot: number | "Newest", signal: AbortSignal): Promise<readonly Refusal[]> {
    const keys = await this.#keys(signal);
    const folder =
      slot === "Newest" ? (keys.at(-1) ?? "").replace(/[^/]+$/, "") : standbyFolder(slot);
    return keys.flatMap((key) => {
      if (!key.startsWith(folder)) return [];
      const [, code, member] = REFUSAL.exec(key.slice(folder.length)) ?? [];
      return code === undefined || member === undefined ? [] : [{ member, code }];
    });
  }

  /**
   * Stores an empty object which proves to the primary that this connection comes from a member of
   * the cluster. `slot` is that of the primary's claim.
   */
  prove(slot: number, connection: string, signal: AbortSignal): Promise<void> {
    return this.answer(slot, `${PROOF}${connection}`, signal);
  }

  /**
   * Deletes the object that `prove` has stored for a connection, and returns whether it existed.
   */
  async takeProof(slot: number, connection: string, signal: AbortSignal): Promise<boolean> {
    const key = `${standbyFolder(slot)}${PROOF}${connection}`;
    if ((await this.#bucket.head(key, { signal })) === undefined) return false;
    await this.#bucket.delete(key, { signal });
    return true;
  }

  /** Stores an empty object whose name says where a tail ends. */
  reportTail(slot: number, connection: string, piece: number, signal: AbortSignal): Promise<void> {
    return this.answer(slot, `${TAIL}${connection}.${piece}`, signal);
  }

  /** Returns the highest number that `reportTail` has recorded for a connection, or 0. */
  async longestTail(slot: number, connection: string, signal: AbortSignal): Promise<number> {
    const prefix = `${standbyFolder(slot)}${TAIL}${connection}.`;
    const { objects } = await this.#bucket.list(prefix, { signal });
    const pieces = objects.map(({ key }) => Number(key.slice(prefix.length)));
    return Math.max(0, ...pieces.filter((piece) => Number.isSafeInteger(piece)));
  }

  /** Writes and deletes a test object, and so rejects if the bucket would not accept a claim. */
  async tryPut(slot: number, nonce: string, signal: AbortSignal): Promise<void> {
    const key = `${standbyFolder(slot)}${PROOF}${nonce}`;
    const checkFence = async (): Promise<void> => {
      // The fence's test creates an object that stays, which an emptied prefix must not get.
      if (this.#fence === undefined) return;
      if (await this.#bucket.head(CLUSTER_KEY, { signal })) await this.#fence.check(signal);
    };
    const put = async (): Promise<void> => {
      await this.#bucket.putIfAbsent(key, new Uint8Array(TRIAL_BYTES), { signal });
      await this.#bucket.delete(key, { signal });
    };
    await Promise.all([checkFence(), put()]);
  }

  /**
   * Deletes the standbys' answers and refusals, and the objects from `prove`, for all slots before
   * `slot`.
   */
  async clearBefore(slot: number, signal: AbortSignal): Promise<void> {
    for (const key of await this.#keys(signal)) {
      if (key < standbyFolder(slot) && !key.startsWith(OUTAGE_PREFIX)) {
        await this.#bucket.delete(key, { signal });
      }
    }
  }

  /**
   * Lists the keys of the answers, refusals and proofs in order, without the objects of other
   * programs.
   */
  async #keys(signal: AbortSignal): Promise<readonly string[]> {
    const { objects } = await this.#bucket.list(STANDBY_PREFIX, { signal });
    return objects
      .filter(({ key, size }) => size === 0 && ANSWER_KEY.test(key.slice(STANDBY_PREFIX.length)))
      .map(({ key }) => key);
  }
}
