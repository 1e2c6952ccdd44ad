/**
 * The fence rests on the store's refusal to create a key twice. A store can lose that while the
 * cluster runs: turning on versioning is enough on Ceph RGW 16 and Alibaba OSS. An old primary
 * could then overwrite the claim that should fence it. So a member keeps testing the store, and
 * treats one that fails like one that rejects all writes, until it passes again.
 *
 * The test creates an object that exists already. On a good store that takes one request and
 * changes nothing, so a versioned bucket collects no versions.
 */
import type { Clock } from "../base/clock.ts";
import { pause, untilAborted } from "../base/concurrency/scope.ts";
import { MetaMasterError, messageOf } from "../base/errors.ts";
import type { Logger } from "../base/logger.ts";
import { sha256Hex } from "../base/sha256.ts";
import type { Bucket } from "./bucket.ts";
import { WrappedBucket } from "./wrapped-bucket.ts";

const BODY = Buffer.from("MetaMaster tests that this object can't be created again.\n");
/**
 * A store fails if it accepts this many creates in a row. The first finds no object of a new
 * member, and the second may find none if somebody is emptying the prefix.
 */
const CREATES_MAX = 3;
/** A test that was sent within this time serves a whole takeover, with its release and its claim. */
const RECENT_MS = 10_000;
/** How often in each interval a test is repeated that has failed, or got no answer. */
const RETRIES_PER_INTERVAL = 12;

/**
 * Returns the key of the object with which this member tests the store. The object stays, and its
 * key has the form of the probe's, so it is no stray.
 *
 * Each member has its own, because Google Cloud Storage allows one write per second to a key
 * (cloud.google.com/storage/quotas), and all standbys test at once when the primary is lost.
 */
export function fenceKey(member: string): string {
  return `probe/${sha256Hex(member).slice(0, 24)}/fence`;
}

/** What a `FenceCheck` tests, and how often. */
export interface FenceCheckDeps {
  /** Must not retry by itself. */
  readonly bucket: Pick<Bucket, "url" | "putIfAbsent">;
  /** The name of the member that runs the tests. */
  readonly member: string;
  readonly clock: Clock;
  readonly logger: Logger;
  /** The time between two tests of a primary, in milliseconds. */
  readonly intervalMs: number;
  /** The deadline of one request, in milliseconds. */
  readonly deadlineMs: number;
}

/** Keeps testing that the store refuses to create a key twice (rule 1 in docs/protocol.md). */
export class FenceCheck {
  readonly #deps: FenceCheckDeps;
  /** When the last test that got an answer was sent, in monotonic ms. */
  #testedMs = -Infinity;
  #failure: MetaMasterError | undefined;
  #running: Promise<void> | undefined;

  constructor(deps: FenceCheckDeps) {
    this.#deps = deps;
  }

  /**
   * Returns `BucketUnsafe` if the store has failed its last test. A test without an answer changes
   * nothing. A primary acknowledges no write while this is set.
   */
  get problem(): Error | undefined {
    return this.#failure;
  }

  /**
   * Wraps a bucket so that `putIfAbsent` is sent only if the store has passed a test within two
   * intervals. Otherwise the call first waits for a test. It throws `BucketUnsafe` if the store has
   * failed, and the store's own error if the test gets no answer.
   */
  guard(bucket: Bucket): Bucket {
    return new WrappedBucket(bucket, async ({ operation }, call, work) => {
      if (operation === "putIfAbsent") await this.#requirePass(call.signal);
      return await work(call);
    });
  }

  /**
   * Tests the store unless it has passed a test within the last seconds, and throws what a guarded
   * create would throw. Call it before fencing a primary, because an older pass can't show that the
   * store will refuse that primary.
   */
  async check(signal: AbortSignal): Promise<void> {
    const isOld = this.#deps.clock.monotonicMs() - this.#testedMs >= RECENT_MS;
    if (isOld && this.#failure === undefined) this.#testedMs = -Infinity;
    await this.#requirePass(signal);
  }

  /** Tests the store once per interval until `signal` aborts, so that no create has to wait. */
  async run(signal: AbortSignal): Promise<void> {
    const { clock, intervalMs } = this.#deps;
    while (await pause(clock, intervalMs / RETRIES_PER_INTERVAL, signal)) {
      if (this.#isDue(intervalMs)) void this.#testQuietly();
    }
  }

  /** Waits for a test if the last result is too old, and throws unless the store has passed. */
  async #requirePass(signal: AbortSignal | undefined): Promise<void> {
    // This is a loop, because the process may be paused during a test.
    while (this.#isDue(2 * this.#deps.intervalMs)) {
      await (signal === undefined ? this.#test() : untilAborted(this.#test(), signal));
      if (this.#failure !== undefined) break;
    }
    if (this.#failure !== undefined) throw this.#failure;
  }

  /** Returns whether the last result is too old. A pass lasts for `passMs`, and a failure less. */
  #isDue(passMs: number): boolean {
    const { clock, intervalMs } = this.#deps;
    const validMs = this.#failure === undefined ? passMs : intervalMs / RETRIES_PER_INTERVAL;
    return clock.monotonicMs() - this.#testedMs >= validMs;
  }

  /** Runs a test, and only logs its error. If that error lasts, a guarded create throws it. */
  async #testQuietly(): Promise<void> {
    try {
      await this.#test();
    } catch (error) {
      this.#deps.logger.debug({ err: error }, `Can't test the store's fence: ${messageOf(error)}`);
    }
  }

  /** Starts a test, or joins the running one. Rejects with the store's error. */
  #test(): Promise<void> {
    this.#running ??= this.#createAgain().finally(() => {
      this.#running = undefined;
    });
    return this.#running;
  }

  /** Creates the test's object until the store refuses that or has failed, and records the result. */
  async #createAgain(): Promise<void> {
    const { bucket, member, clock, deadlineMs } = this.#deps;
    const sentMs = clock.monotonicMs();
    // Each create adds a version on a store that is known to fail, so one must be enough.
    const creates = this.#failure === undefined ? CREATES_MAX : 1;
    let isRefused = false;
    for (let sent = 0; sent < creates && !isRefused; sent++) {
      isRefused = (await bucket.putIfAbsent(fenceKey(member), BODY, { deadlineMs })) === "exists";
    }
    this.#testedMs = sentMs;
    this.#failure = isRefused ? undefined : fenceLostError(bucket.url);
  }
}

/** Builds the `BucketUnsafe` error for a store that has overwritten the test's object. */
function fenceLostError(url: string): MetaMasterError {
  return new MetaMasterError(
    "BucketUnsafe",
    `The bucket ${url} is no longer safe to use: a create of an existing key succeeded, so two primaries could overwrite each other's entries. Nothing is written to the log or acknowledged until the store refuses such a create again.`,
  );
}
