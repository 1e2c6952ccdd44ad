import { Backoff } from "../../base/concurrency/backoff.ts";
import { withDeadline } from "../../base/concurrency/deadline.ts";
import { Notify } from "../../base/concurrency/notify.ts";
import { pause, Scope } from "../../base/concurrency/scope.ts";
import { messageOf } from "../../base/errors.ts";
import type { PeerEndpoint, PeerNetwork } from "../../base/peer-network.ts";
import type { Random } from "../../base/random.ts";
import { ConnectedPrimary, type ConnectedPrimaryDeps } from "./connected-primary.ts";
import { encodeMessage, type Hello } from "./peer-messages.ts";
import type { SuccessorConfig } from "./successor-config.ts";
import { problem, type SuccessorProblem } from "./successor-status.ts";

/** The timeout for each step of a connection attempt, as a multiple of `failover.detection`. */
const ATTEMPT_MAX = 4;
/** The longest pause between two attempts, as a multiple of `failover.detection`. */
const PAUSE_MAX = 20;
/**
 * The longest pause after an attempt that cost no PUT request. It is short because the operator
 * acts once the problem has been reported for 15 s.
 */
const FREE_PAUSE_MS_MAX = 5000;
/**
 * How long attempts must fail before that is reported, as a multiple of `failover.detection`. A
 * primary that has just died can't be reached either.
 */
const QUIET_MIN = 3;

export interface PrimaryDialerDeps extends ConnectedPrimaryDeps {
  readonly random: Random;
  readonly network: PeerNetwork;
  readonly to: PeerEndpoint;
  readonly self: Pick<Hello, "cluster" | "epoch" | "member" | "nonce" | "isHot">;
  /** Stores the ID of the connection in the bucket, which only a member can do. */
  readonly prove: (connection: string, signal: AbortSignal) => Promise<void>;
}

/**
 * Keeps a standby connected to the primary of one epoch, so that it can be named as the successor.
 */
export class PrimaryDialer {
  readonly epoch: number;
  readonly #config: SuccessorConfig;
  readonly #deps: PrimaryDialerDeps;
  readonly #scope = new Scope();
  readonly #forgotten = new Notify();
  #isUnreachable = false;
  /** The last attempt has stored an object in the bucket. */
  #hasPut = false;
  #cause = "";
  #sentZone: string | undefined;
  /**
   * The current connection. It stays here after it has closed, until `forget`, because it may give
   * the right to release the primary's epoch.
   */
  current: ConnectedPrimary | undefined;

  /** Starts connecting in the background. */
  constructor(config: SuccessorConfig, deps: PrimaryDialerDeps) {
    this.epoch = deps.self.epoch;
    this.#config = config;
    this.#deps = deps;
    void this.#run(this.#scope.signal);
  }

  /**
   * Returns `PrimaryUnreachable` if attempts to connect have failed for a while, or else undefined.
   */
  get problem(): SuccessorProblem | undefined {
    if (!this.#isUnreachable || this.current?.pingedMs !== undefined) return undefined;
    return problem("PrimaryUnreachable", this.#cause);
  }

  /**
   * Closes the current connection, and gives up any right to take over that came with it. The
   * background loop then connects again.
   */
  forget(): void {
    this.current?.end();
    this.current = undefined;
    this.#forgotten.notify();
  }

  /**
   * Reconnects if this member's zone has changed, so that the primary learns the new zone. It keeps
   * a connection that has closed, because that may give the right to take over.
   */
  reportZone(): void {
    const { pingedMs, closedReason } = this.current ?? {};
    const isOpen = pingedMs !== undefined && closedReason === undefined;
    if (isOpen && this.#sentZone !== this.#config.topology.zone) this.forget();
  }

  /** Closes the connection, and stops reconnecting. */
  end(): void {
    this.#scope.abort(new Error("this member needs no connection to that primary any more"));
    this.forget();
  }

  /**
   * Connects to the primary whenever this standby could take over, until `signal` aborts. Retries
   * with a backoff, and reports failures that last. Never rejects.
   */
  async #run(signal: AbortSignal): Promise<void> {
    const { clock, random, logger, isReady } = this.#deps;
    const { detectionMs } = this.#config;
    const backoff = new Backoff({ minMs: detectionMs / 5, maxMs: PAUSE_MAX * detectionMs }, random);
    let failingSinceMs: number | undefined;
    while (!signal.aborted) {
      if (!isReady()) {
        await pause(clock, detectionMs / 5, signal);
        continue;
      }

      const startMs = clock.monotonicMs();
      try {
        await this.#keepConnection(signal);
        failingSinceMs = undefined;
        this.#isUnreachable = false;
        backoff.reset();
      } catch (error) {
        if (signal.aborted) return;
        this.#cause = messageOf(error);
        failingSinceMs ??= startMs;
        const isLasting = clock.monotonicMs() - failingSinceMs >= QUIET_MIN * detectionMs;
        if (isLasting && !this.#isUnreachable) {
          logger.warn({ err: error }, problem("PrimaryUnreachable", this.#cause).message);
        }
        this.#isUnreachable = isLasting;
        const maxMs = this.#hasPut ? Infinity : FREE_PAUSE_MS_MAX;
        await pause(clock, Math.min(backoff.nextMs(), maxMs), signal);
      }
    }
  }

  /**
   * Prepares the tail, connects to the primary, proves through the bucket that this is a member,
   * and sends `Hello`. Resolves when the connection is forgotten. Rejects if the attempt fails, or
   * the primary never sent a ping.
   */
  async #keepConnection(signal: AbortSignal): Promise<void> {
    const { clock, network, to, self, prove } = this.#deps;
    const { detectionMs } = this.#config;
    this.#hasPut = false;
    const tail = await this.#prepareTail();
    const deadline = { clock, signal, ms: ATTEMPT_MAX * detectionMs };
    const what = `the connection to ${to.address}`;
    const { connection, primary } = await withDeadline({ ...deadline, what }, async (inner) => {
      const made = await network.connect(to, inner);
      const receiver = new ConnectedPrimary(made, detectionMs, this.#deps);
      if (inner.aborted) receiver.end();
      else this.current = receiver;
      return { connection: made, primary: receiver };
    });

    try {
      await withDeadline({ ...deadline, what }, (inner) => prove(connection.id, inner));
      this.#hasPut = true;
      const { node, zone } = this.#config.topology;
      this.#sentZone = zone;
      connection.send(encodeMessage({ type: "Hello", hello: { ...self, node, zone, tail } }));

      await primary.closed;
      if (primary.pingedMs === undefined) {
        throw new Error(`${to.address} has not accepted this member: ${primary.closedReason}`);
      }
      while (this.current === primary) await this.#forgotten.wait(signal);
    } finally {
      if (this.current === primary) this.forget();
    }
  }

  /**
   * Creates or repairs the tail, and returns its ID. Returns undefined unless `barrier.waitFor` is
   * `Standby`. A failure is logged and also gives undefined, because a member without a tail can
   * still be a successor.
   */
  async #prepareTail(): Promise<string | undefined> {
    const { tail, logger } = this.#deps;
    try {
      return this.#config.waitFor === "Standby" ? await tail.prepare(this.epoch) : undefined;
    } catch (error) {
      logger.error({ err: error }, problem("TailFailed", messageOf(error)).message);
      return undefined;
    }
  }
}
