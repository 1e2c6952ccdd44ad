import type { Clock } from "../base/clock.ts";
import { exponentialBackoff, type BackoffPolicy } from "../base/concurrency/backoff.ts";
import { retry } from "../base/concurrency/retry.ts";
import { MetaMasterError, hasCode, isKind } from "../base/errors.ts";
import type { Random } from "../base/random.ts";
import type { Bucket } from "../bucket/bucket.ts";
import { ENTRY_OBJECT_BYTES_MAX, decodeEntryHeader } from "./format/entry-codec.ts";
import { logKey, type Digest, type EntryHeader } from "./format/entry.ts";

export interface PutConfig {
  /**
   * Deadline of one put in milliseconds, plus the time that its bytes take at `minBytesPerSecond`.
   */
  readonly tryMs: number;
  /** A slower put is aborted and repeated. */
  readonly minBytesPerSecond: number;
  readonly backoff: BackoffPolicy;
}

export const putDefaults: PutConfig = {
  tryMs: 5_000,
  minBytesPerSecond: 256 * 1024,
  backoff: { minMs: 40, maxMs: 2_000, jitter: 1 },
};

/**
 * Why an entry is not durable yet. The put is repeated until it succeeds or no caller waits for it.
 */
export interface PutFailure {
  readonly slot: number;
  readonly error: MetaMasterError;
  /** Failed puts of this entry so far. */
  readonly tries: number;
  readonly pauseMs: number;
}

export interface PutDeps {
  /** Must not retry by itself: the retries are made here. */
  readonly bucket: Bucket;
  readonly clock: Clock;
  readonly random: Random;
  /** Called after every failed put, and with `undefined` after a successful one. Must not throw. */
  readonly onError: (failure: PutFailure | undefined) => void;
}

/**
 * An encoded entry and its slot. Once a writer has sent these bytes, it must never send other bytes
 * to that slot.
 */
export interface SlotBytes {
  readonly slot: number;
  readonly bytes: Uint8Array;
  /** sha256 of `bytes`. */
  readonly chain: Digest;
}

export type PutOutcome =
  /** `finished`: no other put of these bytes can still be in flight. */
  | { readonly outcome: "durable"; readonly finished: boolean }
  /** The slot holds other bytes. `header` is set if they are a valid entry. */
  | { readonly outcome: "taken"; readonly header: EntryHeader | undefined };

/** A retry can't help: the call is invalid or the bucket was closed. */
const NOT_RETRYABLE: ReadonlySet<string> = new Set([
  "BucketClosed",
  "BucketKeyInvalid",
  "BucketCallInvalid",
]);

/**
 * Writes an entry to its slot with put-if-absent, and retries with the same bytes until the outcome
 * is known. If the slot is occupied, it reads and compares the content, because an earlier attempt
 * may have succeeded. The same bytes mean `durable`, and any others `taken`.
 *
 * Failed attempts are reported to `deps.onError`. Rejects only if `signal` aborts (the entry may
 * still be stored), if the bucket is closed, and for defects.
 */
export async function putIntoSlot(
  entry: SlotBytes,
  deps: PutDeps,
  config: PutConfig,
  signal: AbortSignal,
): Promise<PutOutcome> {
  const { bucket, clock, random, onError } = deps;
  const { slot, bytes, chain } = entry;
  const key = logKey(slot);
  /**
   * Whether the slot is known to be occupied. Then only the read is repeated, because another PUT
   * request would send all bytes again, and some stores close the connection after refusing one.
   */
  let exists = false;
  const deadlineMs = config.tryMs + Math.ceil((bytes.length * 1000) / config.minBytesPerSecond);

  const outcome = await retry<PutOutcome>(
    {
      clock,
      signal,
      // Denied access is retried too, because it may last only while a policy is replaced.
      pauseMs: exponentialBackoff(config.backoff, random),
      onError: (error, { attempt: tries, pauseMs }) => {
        if (!(error instanceof MetaMasterError) || NOT_RETRYABLE.has(error.code)) throw error;
        onError({ slot, error, tries, pauseMs });
      },
    },
    async (attempt) => {
      if (!exists) {
        let isRepeated = false;
        const onRepeat = (): void => {
          isRepeated = true;
        };
        const call = { deadlineMs, signal, sha256: chain, onRepeat };
        exists = (await bucket.putIfAbsent(key, bytes, call)) === "exists";
        if (!exists) return { outcome: "durable", finished: !isRepeated && attempt === 1 };
      }

      const found = await readSlot(bucket, slot, deadlineMs, signal);
      exists = found !== undefined;
      if (found === undefined) throw slotVanishedError(key, bucket.url);
      if (Buffer.compare(found.bytes, bytes) === 0) return { outcome: "durable", finished: false };
      return { outcome: "taken", header: found.header };
    },
  );

  onError(undefined);
  return outcome;
}

/** Builds the error for a slot that refused a write as occupied, but was empty when read. */
function slotVanishedError(key: string, url: string): MetaMasterError {
  return new MetaMasterError(
    "SlotVanished",
    `${key} in ${url} existed, and was gone a moment later.`,
    { details: { key } },
  );
}

interface SlotContent {
  readonly bytes: Uint8Array;
  readonly header: EntryHeader | undefined;
}

/**
 * Reads the raw bytes in a slot, with their header if they are a valid entry. Returns undefined if
 * the slot is empty, and no bytes if the object is too large or can't be decrypted.
 *
 * An object that doesn't verify is read twice, because a bit that flipped in transit must not make
 * our own entry look foreign.
 */
export async function readSlot(
  bucket: Bucket,
  slot: number,
  deadlineMs: number,
  signal: AbortSignal,
): Promise<SlotContent | undefined> {
  const key = logKey(slot);
  for (let attempt = 1; ; attempt++) {
    try {
      const bytes = await bucket.get(key, { maxBytes: ENTRY_OBJECT_BYTES_MAX, deadlineMs, signal });
      if (bytes === undefined) return undefined;
      const header = headerOf(bytes, key);
      if (header !== undefined || attempt === 2) return { bytes, header };
    } catch (error) {
      // Larger than any entry, or encrypted in a way that this member can't write: it isn't ours.
      if (
        isKind(error, "corrupt") ||
        hasCode(error, "BucketEncryptionKeyMissing", "FormatTooNew")
      ) {
        return { bytes: new Uint8Array(0), header: undefined };
      }
      throw error;
    }
  }
}

/** Decodes an entry's header, or returns undefined if the bytes don't verify. */
function headerOf(bytes: Uint8Array, key: string): EntryHeader | undefined {
  try {
    return decodeEntryHeader(bytes, key);
  } catch {
    return undefined;
  }
}
