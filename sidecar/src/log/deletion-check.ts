import type { Clock } from "../base/clock.ts";
import { Mutex } from "../base/concurrency/mutex.ts";
import { isWorthReporting, retry, type FailedAttempt } from "../base/concurrency/retry.ts";
import { MetaMasterError } from "../base/errors.ts";
import { sha256Hex } from "../base/sha256.ts";
import type { Bucket } from "../bucket/bucket.ts";
import type { Position } from "./format/entry.ts";
import { checkNotDeletedOrEnded, checkNotEnded, readCluster } from "./cluster-identity.ts";
import type { ClusterIdentity } from "./log-types.ts";
import { putDefaults, readSlot } from "./slot-put.ts";

/**
 * After this long without a durable entry, a writer may have been paused while its prefix was
 * emptied. Users wait twice as long before they empty a prefix (docs/guides/bucket.md).
 */
const SILENCE_MS = 30_000;
const PAUSE_MS = 500;
/** How long a check that fails is retried after a claim was won. */
const AFTER_CLAIM_MS = 5000;
/**
 * The errors that say that the cluster is gone. All others, also wrong credentials, say nothing
 * about it.
 */
const GONE: readonly string[] = [
  "ClusterDeleted",
  "ClusterEnded",
  "ForeignCluster",
  "FormatTooNew",
];

export interface DeletionCheckDeps {
  readonly bucket: Bucket;
  readonly clock: Clock;
  readonly cluster: ClusterIdentity;
  /** Overrides `SILENCE_MS` in tests. */
  readonly silenceMs?: number;
}

/**
 * Notices that the cluster was deleted or ended while this member slept or was cut off.
 *
 * A put-if-absent proves nothing in an emptied log, because the entry that would have fenced the
 * member is deleted too. So the member also reads `cluster.json`. Every method throws what
 * `checkNotDeletedOrEnded` throws.
 */
export class DeletionCheck {
  readonly #deps: DeletionCheckDeps;
  readonly #silenceMs: number;
  /** When the last entry was sent that is known to be in an undeleted log, in monotonic ms. */
  #confirmedMs = -Infinity;
  /** When the last successful `#checkClusterOrClaim` began, in monotonic ms. */
  #checkedMs = -Infinity;
  #lastError: Error | undefined;
  #claim: Position | undefined;
  /** Ensures that entries are acknowledged in the order of their slots. */
  readonly #acknowledging = new Mutex();

  constructor(deps: DeletionCheckDeps) {
    this.#deps = deps;
    this.#silenceMs = deps.silenceMs ?? SILENCE_MS;
  }

  /**
   * Returns the error of a check that keeps failing, and so delays the acknowledgement of a stored
   * entry. Undefined if there is none.
   */
  get lastError(): Error | undefined {
    return this.#lastError;
  }

  /**
   * Reads `cluster.json` and throws if the cluster is gone, so that no claim goes into an emptied
   * prefix.
   */
  async beforeClaim(signal: AbortSignal): Promise<void> {
    await this.#checkNotDeleted(signal);
  }

  /**
   * Checks that the cluster still exists after a claim was won, and remembers the claim for later
   * checks. The PUT request may have taken long enough for the prefix to be emptied.
   *
   * A failed read is retried for 5 s, because the other members would take an abandoned claim for a
   * live primary and wait a whole lease.
   */
  async afterClaim(claim: Position, sentMs: number, signal: AbortSignal): Promise<void> {
    const { clock } = this.#deps;
    const untilMs = clock.monotonicMs() + AFTER_CLAIM_MS;
    const onError = (error: unknown): void => {
      if (!isRetryable(error) || clock.monotonicMs() >= untilMs) throw error;
    };
    await retry({ clock, signal, pauseMs: () => PAUSE_MS, onError }, () =>
      this.#checkNotDeleted(signal),
    );
    this.#claim = claim;
    this.#confirm(sentMs);
  }

  /**
   * Resolves once an appended entry may be acknowledged. After 30 s without a durable entry, it
   * first checks in the bucket that the cluster still exists, and throws if it is gone. It retries
   * that check until the bucket answers or `signal` aborts. `sentMs` is the monotonic time at which
   * the entry was sent.
   */
  afterAppend(sentMs: number, signal: AbortSignal): Promise<void> {
    return this.#acknowledging.runExclusive(() => this.#acknowledge(sentMs, signal));
  }

  /**
   * After a long silence, checks that the cluster still exists, and retries until the bucket
   * answers. Then records the entry as confirmed.
   */
  async #acknowledge(sentMs: number, signal: AbortSignal): Promise<void> {
    const { clock } = this.#deps;
    const onError = (error: unknown, { attempt }: FailedAttempt): void => {
      if (!isRetryable(error)) throw error;
      if (isWorthReporting(error, attempt)) this.#lastError = error;
    };
    await retry({ clock, signal, pauseMs: () => PAUSE_MS, onError }, async () => {
      if (this.#isSilent()) await this.#checkClusterOrClaim(signal);
    });
    this.#confirm(sentMs);
  }

  /**
   * Checks that the cluster of an idle primary still exists, and throws if it is gone. It does
   * nothing within 30 s of a durable entry or of the last check. An empty next slot is not enough,
   * because an emptied log has one too.
   */
  async checkWhileIdle(signal: AbortSignal): Promise<void> {
    if (this.#isSilent() && this.#deps.clock.monotonicMs() - this.#checkedMs > this.#silenceMs) {
      await this.#checkClusterOrClaim(signal);
    }
  }

  /** Records that the entry sent at `sentMs` is in an undeleted log, and clears `lastError`. */
  #confirm(sentMs: number): void {
    // An earlier epoch may have ended during a check that failed.
    this.#lastError = undefined;
    this.#confirmedMs = Math.max(this.#confirmedMs, sentMs);
  }

  /** Whether the last confirmed entry is so old that the prefix could have been emptied since. */
  #isSilent(): boolean {
    return this.#deps.clock.monotonicMs() - this.#confirmedMs > this.#silenceMs;
  }

  /**
   * Throws if the cluster has ended, if the prefix has another cluster, or if both `cluster.json`
   * and this member's claim are gone. Otherwise it records the time of the check and clears
   * `lastError`.
   */
  async #checkClusterOrClaim(signal: AbortSignal): Promise<void> {
    const startedMs = this.#deps.clock.monotonicMs();
    // If the claim is still there, the bucket has only lost `cluster.json`, and the primary stores
    // it again.
    const { bucket, cluster } = this.#deps;
    const found = await readCluster(bucket, signal, cluster.uid);
    checkNotEnded(found, bucket.url);
    if (found === undefined && !(await this.#hasClaim(signal))) await this.#checkNotDeleted(signal);
    this.#lastError = undefined;
    this.#checkedMs = startedMs;
  }

  /** Reads the bucket to tell whether this member's last claim is still in its slot. */
  async #hasClaim(signal: AbortSignal): Promise<boolean> {
    if (this.#claim === undefined) return false;
    const { slot, chain } = this.#claim;
    const found = await readSlot(this.#deps.bucket, slot, putDefaults.tryMs, signal);
    return found !== undefined && sha256Hex(found.bytes) === chain;
  }

  async #checkNotDeleted(signal: AbortSignal): Promise<void> {
    await checkNotDeletedOrEnded(this.#deps.bucket, this.#deps.cluster, signal);
  }
}

/**
 * Whether the error means that this member's cluster is gone from the prefix: it was deleted, ended
 * or replaced, or its format is now too new.
 */
export function isClusterGone(error: unknown): error is MetaMasterError {
  return error instanceof MetaMasterError && GONE.includes(error.code);
}

/**
 * Whether a failed check may be repeated: true for a `MetaMasterError` unless the cluster is gone.
 */
function isRetryable(error: unknown): error is MetaMasterError {
  return error instanceof MetaMasterError && !isClusterGone(error);
}
