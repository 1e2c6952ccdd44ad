import type { Clock } from "../base/clock.ts";
import { hedge } from "../base/concurrency/hedge.ts";
import type { Bucket } from "./bucket.ts";
import { transferDefaults } from "./transfer.ts";
import { WrappedBucket, type CallInfo } from "./wrapped-bucket.ts";

export interface HedgeDeps {
  readonly clock: Clock;
  /** A request is repeated after this time at the latest, milliseconds. */
  readonly repeatMsMax: number;
  /** Called before a request is repeated. */
  readonly onRepeat: (info: CallInfo) => void;
}

const SMALL_BYTES = 256 * 1024;
/** Before the first answer: for any request, and for the bytes that it sends. */
const EXPECTED_MS = 100;
const EXPECTED_BYTES_PER_MS = 1000;
/** The weight of the newest answer in the usual time. */
const NEWEST_WEIGHT = 0.1;
/** A request is late if it takes so many times longer than usual, and at least `repeatMsMax`. */
const LATE_FACTOR = 3;
/**
 * A small request is slow if it takes so many times longer than usual. Every request costs money,
 * so only this share of them is repeated before it is late, plus a few at once.
 */
const SLOW_FACTOR = 2;
/** Shorter delays come from our own machine rather than from the store. */
const SLOW_MS_MIN = 50;
const EARLY_SHARE = 0.02;
const EARLY_AT_ONCE = 10;

/**
 * A bucket that sends a request again on another connection while the first one still runs, if that
 * takes longer than usual. The first answer counts, and the other request is aborted. Its
 * connection is closed, because its answer may still arrive.
 *
 * Both requests may take effect. So the `exists` of `putIfAbsent` may mean our own request, as in
 * `retrying`: the caller compares the bytes. Deletes and the transfers of tables are not repeated.
 */
export function hedged(bucket: Bucket, { clock, repeatMsMax, onRepeat }: HedgeDeps): Bucket {
  const usual = new UsualTimes();
  let early = EARLY_AT_ONCE;
  return new WrappedBucket(bucket, async (info, call, work) => {
    const { operation } = info;
    if (operation === "delete" || (operation === "put" && info.bytes > SMALL_BYTES))
      return work(call);
    const startMs = clock.monotonicMs();
    const { deadlineMs } = call;
    const usualMs = usual.of(info);
    const lateMs = Math.max(
      Math.min(repeatMsMax, (deadlineMs ?? transferDefaults.callMs) / 3),
      usualMs * LATE_FACTOR,
    );
    const slowMs = Math.min(lateMs, Math.max(SLOW_MS_MIN, usualMs * SLOW_FACTOR));
    early = Math.min(EARLY_AT_ONCE, early + EARLY_SHARE);
    const mayBeEarly = early >= 1 && sentBytes(info) <= SMALL_BYTES;
    // The size of a `get` is known when its response begins.
    let isLargeResponse = false;
    return await hedge(
      {
        clock,
        signal: call.signal,
        delayMs: (attempt) => (attempt === 1 && mayBeEarly ? slowMs : lateMs),
        mayRepeat: () => {
          if (isLargeResponse) return false;
          // Below 0 after many parallel requests, so that the share holds for them, too.
          early = Math.max(-EARLY_AT_ONCE, early - 1);
          onRepeat(info);
          call.onRepeat?.();
          return true;
        },
      },
      async (signal) => {
        const sentMs = clock.monotonicMs();
        const answer = await work({
          ...call,
          signal,
          ...(deadlineMs === undefined
            ? {}
            : { deadlineMs: Math.max(1, deadlineMs - (sentMs - startMs)) }),
          onBody: (length) => (isLargeResponse ||= length > SMALL_BYTES),
        });
        if (!isLargeResponse) usual.add(info, clock.monotonicMs() - sentMs);
        return answer;
      },
    );
  });
}

function sentBytes({ operation, bytes }: CallInfo): number {
  return operation === "put" || operation === "putIfAbsent" ? bytes : 0;
}

/** How long answers take, by operation and size. */
class UsualTimes {
  readonly #ms = new Map<string, number>();

  of(info: CallInfo): number {
    return this.#ms.get(kindOf(info)) ?? EXPECTED_MS + sentBytes(info) / EXPECTED_BYTES_PER_MS;
  }

  add(info: CallInfo, tookMs: number): void {
    // One slow answer says little, and a fast one ends the guess.
    const before = this.#ms.get(kindOf(info)) ?? Math.min(tookMs, this.of(info));
    this.#ms.set(kindOf(info), before + (tookMs - before) * NEWEST_WEIGHT);
  }
}

/** Sizes that differ by less than a factor of two count as one kind. */
function kindOf(info: CallInfo): string {
  const size = Math.ceil(Math.log2(Math.max(1, sentBytes(info) / SMALL_BYTES)));
  return `${info.operation} ${size}`;
}
