import type { Clock } from "../base/clock.ts";
import { Mutex } from "../base/concurrency/mutex.ts";
import { isLasting, retry, type FailedAttempt } from "../base/concurrency/retry.ts";
import { MetaMasterError } from "../base/errors.ts";
import { sha256Hex } from "../base/sha256.ts";
import type { Bucket } from "../bucket/bucket.ts";
import type { Position } from "./format/entry.ts";
import { checkNotDeleted, readCluster } from "./cluster-identity.ts";
import type { ClusterIdentity } from "./log-types.ts";
import { putDefaults, readSlot } from "./slot-put.ts";

/**
 * A writer that had nothing durable for this long may have slept while its prefix was emptied.
 * Users wait a minute before they empty a prefix (docs/reference/storage.md), which is twice as
 * long.
 */
const SILENCE_MS = 30_000;
const PAUSE_MS = 500;
/** How long a check that fails is retried after a claim was won. */
const AFTER_CLAIM_MS = 5000;
/**
 * The errors that say that the cluster is gone. All others, also wrong credentials, say nothing
 * about it.
 */
const GONE: readonly string[] = ["ClusterDeleted", "ForeignCluster", "FormatTooNew"];

export interface DeletionCheckDeps {
  readonly bucket: Bucket;
  readonly clock: Clock;
  readonly cluster: ClusterIdentity;
  /** For tests. */
  readonly silenceMs?: number;
}

/**
 * Notices that the cluster was deleted while this member slept or was cut off.
 *
 * A put-if-absent proves nothing in an emptied log, because the entry that would have fenced the
 * member is deleted too. So the member also reads `cluster.json`. Every method throws what
 * `checkNotDeleted` throws.
 */
export class DeletionCheck {
  readonly #deps: DeletionCheckDeps;
  readonly #silenceMs: number;
  /** Monotonic ms at which the last entry was sent that is durable in the log of a live cluster. */
  #confirmedMs = -Infinity;
  #checkedMs = -Infinity;
  #lastError: Error | undefined;
  #claim: Position | undefined;
  /** Entries are acknowledged in the order of their slots. */
  readonly #acknowledging = new Mutex();

  constructor(deps: DeletionCheckDeps) {
    this.#deps = deps;
    this.#silenceMs = deps.silenceMs ?? SILENCE_MS;
  }

  /** Why an entry that is in the log can't be acknowledged yet. */
  get lastError(): Error | undefined {
    return this.#lastError;
  }

  /** Keeps claims out of a prefix that was emptied. */
  async beforeClaim(signal: AbortSignal): Promise<void> {
    await this.#checkNotDeleted(signal);
  }

  /**
   * The put of the claim may have taken long enough for the prefix to be emptied. A failed read is
   * retried for a while: the other members take a lost claim for a live primary and wait a whole
   * lease.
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

  /** Resolves once the entry may be acknowledged. Reads the bucket only after a long silence. */
  afterAppend(sentMs: number, signal: AbortSignal): Promise<void> {
    return this.#acknowledging.runExclusive(() => this.#acknowledge(sentMs, signal));
  }

  async #acknowledge(sentMs: number, signal: AbortSignal): Promise<void> {
    const { clock } = this.#deps;
    const onError = (error: unknown, { attempt }: FailedAttempt): void => {
      if (!isRetryable(error)) throw error;
      if (isLasting(error, attempt)) this.#lastError = error;
    };
    await retry({ clock, signal, pauseMs: () => PAUSE_MS, onError }, async () => {
      if (this.#isSilent()) await this.#check(signal);
    });
    this.#confirm(sentMs);
  }

  /** For a primary that writes nothing: an empty next slot proves nothing either. */
  async whileIdle(signal: AbortSignal): Promise<void> {
    if (this.#isSilent() && this.#deps.clock.monotonicMs() - this.#checkedMs > this.#silenceMs)
      await this.#check(signal);
  }

  #confirm(sentMs: number): void {
    // An earlier epoch may have ended during a check that failed.
    this.#lastError = undefined;
    this.#confirmedMs = Math.max(this.#confirmedMs, sentMs);
  }

  #isSilent(): boolean {
    return this.#deps.clock.monotonicMs() - this.#confirmedMs > this.#silenceMs;
  }

  async #check(signal: AbortSignal): Promise<void> {
    const startedMs = this.#deps.clock.monotonicMs();
    // If the claim is still there, the bucket has only lost `cluster.json`, and the primary stores
    // it again.
    const { bucket, cluster } = this.#deps;
    const found = await readCluster(bucket, signal, cluster.uid);
    if (found === undefined && !(await this.#hasClaim(signal))) await this.#checkNotDeleted(signal);
    this.#lastError = undefined;
    this.#checkedMs = startedMs;
  }

  async #hasClaim(signal: AbortSignal): Promise<boolean> {
    if (this.#claim === undefined) return false;
    const { slot, chain } = this.#claim;
    const found = await readSlot(this.#deps.bucket, slot, putDefaults.tryMs, signal);
    return found !== undefined && sha256Hex(found.bytes) === chain;
  }

  async #checkNotDeleted(signal: AbortSignal): Promise<void> {
    await checkNotDeleted(this.#deps.bucket, this.#deps.cluster, signal);
  }
}

/**
 * Whether the error means that this member's cluster is gone from the prefix: it was deleted or
 * replaced, or its format is now too new.
 */
export function isClusterGone(error: unknown): error is MetaMasterError {
  return error instanceof MetaMasterError && GONE.includes(error.code);
}

function isRetryable(error: unknown): error is MetaMasterError {
  return error instanceof MetaMasterError && !isClusterGone(error);
}
