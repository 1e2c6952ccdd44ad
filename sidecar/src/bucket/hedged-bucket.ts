/**
 * Hedged requests: now and then a request to a store takes far longer than usual, so we send it
 * again without waiting for its deadline. There are two thresholds. A request is "slow" after twice
 * the usual latency, and only a limited share of small requests is repeated that early. It is
 * "late" after at least three times the usual latency, and is then repeated regardless of that
 * share.
 */
import type { Clock } from "../base/clock.ts";
import { hedge } from "../base/concurrency/hedge.ts";
import type { Bucket } from "./bucket.ts";
import { transferDefaults } from "./transfer.ts";
import { WrappedBucket, type CallInfo } from "./wrapped-bucket.ts";

/** What `hedged` needs to time and report its repeated requests. */
export interface HedgeDeps {
  readonly clock: Clock;
  /**
   * The longest wait before a request is repeated, in milliseconds, unless the store usually needs
   * more than a third of that time.
   */
  readonly repeatMsMax: number;
  /** Called before a request is repeated. */
  readonly onRepeat: (info: CallInfo) => void;
}

const SMALL_BYTES = 256 * 1024;
/** The latency and the upload speed that are assumed until the first answer has been measured. */
const EXPECTED_MS = 100;
const EXPECTED_BYTES_PER_MS = 1000;
/** The weight of the newest answer in the moving average of the latency. */
const NEWEST_WEIGHT = 0.1;
/**
 * A request is late only after this multiple of the usual latency, even if `repeatMsMax` is less.
 */
const LATE_FACTOR = 3;
/** A small request is slow after this multiple of the usual latency. */
const SLOW_FACTOR = 2;
/** The least time after which a request is slow. Shorter delays come from our own machine. */
const SLOW_MS_MIN = 50;
/** The share of requests that may be repeated before they are late. Every request costs money. */
const EARLY_SHARE = 0.02;
/** How many early repeats can be saved up for a burst of slow requests. */
const EARLY_AT_ONCE = 10;

/**
 * Wraps a bucket so that a request that takes longer than usual is sent again on another connection
 * while the first one still runs: at most once when it is slow, and twice when it is late. The
 * first answer counts. The other requests are aborted and their connections are closed, because
 * their answers may still arrive.
 *
 * All of the requests may take effect. So `putIfAbsent` may return `exists` for our own object, as
 * with `retrying`, and the caller must compare the bytes. A delete and a `put` of more than 256 KiB
 * are never repeated. A `get` of that size is repeated only until its response begins.
 */
export function hedged(bucket: Bucket, { clock, repeatMsMax, onRepeat }: HedgeDeps): Bucket {
  const usual = new UsualLatencies();
  let earlyBudget = EARLY_AT_ONCE;
  return new WrappedBucket(bucket, async (info, call, work) => {
    const { operation } = info;
    if (operation === "delete" || (operation === "put" && info.bytes > SMALL_BYTES)) {
      return work(call);
    }

    const startMs = clock.monotonicMs();
    const { deadlineMs } = call;
    const usualMs = usual.of(info);
    const lateMs = Math.max(
      Math.min(repeatMsMax, (deadlineMs ?? transferDefaults.callMs) / 3),
      usualMs * LATE_FACTOR,
    );
    const slowMs = Math.min(lateMs, Math.max(SLOW_MS_MIN, usualMs * SLOW_FACTOR));

    earlyBudget = Math.min(EARLY_AT_ONCE, earlyBudget + EARLY_SHARE);
    const mayBeEarly = earlyBudget >= 1 && sentBytes(info) <= SMALL_BYTES;

    // The size of a `get` is known when its response begins.
    let isLargeResponse = false;
    return await hedge(
      {
        clock,
        signal: call.signal,
        // An early repeat doesn't replace a late one, or a short outage could swallow them all.
        delaysMs: mayBeEarly ? [slowMs, lateMs, lateMs] : [lateMs, lateMs],
        mayRepeat: () => {
          if (isLargeResponse) return false;
          // Many parallel repeats take the budget below 0, so that the share holds for them, too.
          earlyBudget = Math.max(-EARLY_AT_ONCE, earlyBudget - 1);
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
          onBody: (length) => {
            isLargeResponse ||= length > SMALL_BYTES;
          },
        });
        if (!isLargeResponse) usual.add(info, clock.monotonicMs() - sentMs);
        return answer;
      },
    );
  });
}

/** Returns how many bytes the call uploads, which is 0 unless it writes an object. */
function sentBytes({ operation, bytes }: CallInfo): number {
  return operation === "put" || operation === "putIfAbsent" ? bytes : 0;
}

/** Keeps a moving average of the latency for each operation and size of request. */
class UsualLatencies {
  readonly #ms = new Map<string, number>();

  /**
   * Returns the usual latency of such a call in milliseconds, or a guess if none was measured yet.
   */
  of(info: CallInfo): number {
    return (
      this.#ms.get(latencyClassOf(info)) ?? EXPECTED_MS + sentBytes(info) / EXPECTED_BYTES_PER_MS
    );
  }

  /** Adds the latency of an answered call to the moving average for such calls. */
  add(info: CallInfo, tookMs: number): void {
    // A fast first answer replaces the guess. A slow one may be an outlier, and only adjusts it.
    const before = this.#ms.get(latencyClassOf(info)) ?? Math.min(tookMs, this.of(info));
    this.#ms.set(latencyClassOf(info), before + (tookMs - before) * NEWEST_WEIGHT);
  }
}

/**
 * Returns the key under which a call's latency is averaged: its operation and its size class.
 * Uploads of up to 256 KiB are one class, and each doubling of the size begins another.
 */
function latencyClassOf(info: CallInfo): string {
  const size = Math.ceil(Math.log2(Math.max(1, sentBytes(info) / SMALL_BYTES)));
  return `${info.operation} ${size}`;
}
