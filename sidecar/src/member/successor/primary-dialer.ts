import { Backoff } from "../../base/concurrency/backoff.ts";
import { withDeadline } from "../../base/concurrency/deadline.ts";
import { Notify, sleepOrNotified } from "../../base/concurrency/notify.ts";
import { pause, Scope } from "../../base/concurrency/scope.ts";
import { messageOf } from "../../base/errors.ts";
import type { PeerConnection, PeerEndpoint, PeerNetwork } from "../../base/peer-network.ts";
import type { Random } from "../../base/random.ts";
import { ConnectedPrimary, type ConnectedPrimaryDeps } from "./connected-primary.ts";
import type { StoredNaming } from "./naming-file.ts";
import { encodeMessage, type Hello } from "./peer-messages.ts";
import type { SuccessorConfig } from "./successor-config.ts";
import { problem, type SuccessorProblem } from "./successor-status.ts";

/** The timeout for each step of a connection attempt, as a multiple of `failover.detection`. */
const ATTEMPT_MAX = 4;
/** The longest pause between two attempts, as a multiple of `failover.detection`. */
const PAUSE_MAX = 20;
/**
 * The longest pause after an attempt that cost no PUT request. It is short because the operator
 * replaces a primary that has been out of reach for 15 s.
 */
const FREE_PAUSE_MS_MAX = 5000;
/**
 * How long the primary must be out of reach before that is reported, as a multiple of
 * `failover.detection`. A primary that has just died can't be reached either.
 */
const QUIET_MIN = 2;
/**
 * The timeout of an attempt to resume, and the pause after it, as fractions of
 * `failover.detection`. They are short, because the primary's master may be paused in the
 * meantime.
 */
const RESUME_ATTEMPT = 2 / 5;
const RESUME_PAUSE = 1 / 25;

const NO_ANSWER = "it doesn't answer";

/** The primary of one epoch, and how this member introduces itself there. */
export interface DialTarget {
  readonly to: PeerEndpoint;
  readonly self: Pick<Hello, "cluster" | "epoch" | "member" | "nonce" | "isHot">;
  /** The connection of an earlier process, which is resumed first. */
  readonly resumed?: StoredNaming;
}

export interface PrimaryDialerDeps extends ConnectedPrimaryDeps {
  readonly random: Random;
  readonly network: PeerNetwork;
  /** Stores the ID of the connection in the bucket, which only a member can do. */
  readonly prove: (connection: string, signal: AbortSignal) => Promise<void>;
  /** Returns whether this member means to take over, and so must not resume its connection. */
  readonly isWithholding: () => boolean;
  /** Called when `current` has been given up. */
  readonly onForgotten: () => void;
}

/**
 * Keeps a standby connected to the primary of one epoch, so that it can be named as the successor,
 * and stays so although a connection breaks.
 */
export class PrimaryDialer {
  readonly epoch: number;
  readonly #config: SuccessorConfig;
  readonly #target: DialTarget;
  readonly #deps: PrimaryDialerDeps;
  readonly #scope = new Scope();
  readonly #forgotten = new Notify();
  /** Since when the primary has been out of reach: its last ping, or else the first attempt. */
  #silentSinceMs: number | undefined;
  #hasFailed = false;
  #hasWarned = false;
  /** The last attempt has stored an object in the bucket. */
  #hasPut = false;
  #cause = NO_ANSWER;
  /** The `Hello` that was sent first on the current connection. */
  #hello: Hello | undefined;
  /**
   * The current connection. It stays here after it has closed, until `forget`, because it may give
   * the right to release the primary's epoch.
   */
  current: ConnectedPrimary | undefined;

  /** Starts connecting in the background. */
  constructor(config: SuccessorConfig, target: DialTarget, deps: PrimaryDialerDeps) {
    this.epoch = target.self.epoch;
    this.#config = config;
    this.#target = target;
    this.#deps = deps;
    void this.#run(this.#scope.signal);
  }

  /** Returns what another process would need to resume the current connection, if it can be. */
  get naming(): StoredNaming | undefined {
    if (this.current?.mayResume !== true || this.#hello?.tail === undefined) return undefined;
    return { to: this.#target.to, connection: this.current.id, hello: this.#hello };
  }

  /**
   * Returns `PrimaryUnreachable` if the primary has been out of reach for a while, or undefined.
   */
  get problem(): SuccessorProblem | undefined {
    const silentMs = this.#deps.clock.monotonicMs() - (this.#silentSinceMs ?? Infinity);
    if (silentMs < QUIET_MIN * this.#config.detectionMs) return undefined;
    // A first attempt that has reached the primary may only be waiting for the bucket.
    const { current } = this;
    if (current !== undefined && (current.pingedMs !== undefined || !this.#hasFailed)) {
      return undefined;
    }
    return { ...problem("PrimaryUnreachable", this.#cause), seconds: Math.floor(silentMs / 1000) };
  }

  /**
   * Closes the current connection, and gives up any right to take over that came with it. The
   * background loop then connects again.
   */
  forget(): void {
    const { pingedMs, silentSinceMs } = this.current ?? {};
    if (pingedMs !== undefined) {
      this.#silentSinceMs = silentSinceMs === undefined ? undefined : pingedMs;
    }
    this.current?.leave();
    this.current?.end();
    this.current = undefined;
    this.#hello = undefined;
    this.#deps.onForgotten();
    this.#forgotten.notify();
  }

  /**
   * Reconnects if this member's zone has changed, so that the primary learns the new zone. It keeps
   * a connection that has closed, because that may give the right to take over. Call it only while
   * the bucket works.
   */
  reportZone(): void {
    const { pingedMs, closedReason } = this.current ?? {};
    const isOpen = pingedMs !== undefined && closedReason === undefined;
    if (isOpen && this.#hello?.zone !== this.#config.topology.zone) this.forget();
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
    const { resumed } = this.#target;
    if (resumed !== undefined) await this.#resumeEarlier(resumed, signal);

    while (!signal.aborted) {
      if (!isReady()) {
        if (!this.#hasFailed) this.#silentSinceMs = undefined;
        await pause(clock, detectionMs / 5, signal);
        continue;
      }

      this.#silentSinceMs ??= clock.monotonicMs();
      try {
        await this.#keepConnection(signal);
        this.#hasFailed = false;
        this.#hasWarned = false;
        this.#cause = NO_ANSWER;
        backoff.reset();
        // A primary that keeps dismissing this member must not cause a PUT request for each ping.
        await pause(clock, detectionMs * RESUME_PAUSE, signal);
      } catch (error) {
        if (signal.aborted) return;
        this.#cause = messageOf(error);
        this.#hasFailed = true;
        const { message } = this.problem ?? {};
        if (message !== undefined && !this.#hasWarned) logger.warn({ err: error }, message);
        this.#hasWarned = message !== undefined;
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
    const { clock, network, prove, random } = this.#deps;
    const { to, self } = this.#target;
    const { detectionMs } = this.#config;
    this.#hasPut = false;
    const tail = await this.#prepareTail();
    const what = `the connection to ${to.address}`;
    const deadline = { clock, signal, ms: ATTEMPT_MAX * detectionMs, what };
    const { connection, primary } = await withDeadline(deadline, async (inner) => {
      const made = await network.connect(to, inner);
      const receiver = new ConnectedPrimary(made.id, this.#deps);
      receiver.use(made, detectionMs);
      if (inner.aborted) receiver.end();
      else this.current = receiver;
      return { connection: made, primary: receiver };
    });

    try {
      await withDeadline(deadline, (inner) => prove(connection.id, inner));
      this.#hasPut = true;
      const { node, zone } = this.#config.topology;
      const secret = Buffer.from(random.bytes(16)).toString("hex");
      const { cluster, epoch, member, nonce, isHot } = self;
      const hello = { cluster, epoch, member, nonce, isHot, node, zone, tail, secret };
      if (this.current === primary) this.#hello = hello;
      connection.send(encodeMessage({ type: "Hello", hello }));

      await primary.closed;
      if (primary.pingedMs === undefined) {
        throw new Error(`${to.address} has not accepted this member: ${primary.closedReason}`);
      }
      await this.#keepResuming(primary, hello, signal);
    } finally {
      if (this.current === primary) this.forget();
    }
  }

  /** Resumes the connection of an earlier process, until it is forgotten. Never rejects. */
  async #resumeEarlier({ connection, hello }: StoredNaming, signal: AbortSignal): Promise<void> {
    const primary = new ConnectedPrimary(connection, this.#deps);
    this.current = primary;
    this.#hello = { ...hello, nonce: this.#target.self.nonce };
    const { nonce } = this.#hello;
    const isSameTail = (await this.#prepareTail()) === hello.tail;
    if (isSameTail) await this.#keepResuming(primary, { ...hello, nonce }, signal);
    if (this.current === primary) this.forget();
  }

  /**
   * Resumes the connection each time that it has closed, which needs no bucket. Resolves when it is
   * forgotten, or the primary has dismissed this member. Never rejects.
   */
  async #keepResuming(primary: ConnectedPrimary, hello: Hello, signal: AbortSignal): Promise<void> {
    const { clock, isWithholding } = this.#deps;
    const pauseMs = this.#config.detectionMs * RESUME_PAUSE;
    while (this.current === primary && !primary.isOver) {
      if (primary.mayResume && !isWithholding()) await this.#resumeOnce(primary, hello, signal);
      // Without a ping, a sealed connection gives no right to take over.
      if (primary.isOver || (!primary.mayResume && primary.pingedMs === undefined)) return;
      const wake = { notify: this.#forgotten, since: this.#forgotten.count };
      await sleepOrNotified(clock, pauseMs, wake, signal);
    }
  }

  /** Tries once to resume the connection, and waits until it closes again. Never rejects. */
  async #resumeOnce(primary: ConnectedPrimary, hello: Hello, signal: AbortSignal): Promise<void> {
    const { clock, network, logger } = this.#deps;
    const { to } = this.#target;
    const { detectionMs } = this.#config;
    const resume = (connection: PeerConnection): void => {
      primary.use(connection, detectionMs);
      connection.send(encodeMessage({ type: "Hello", hello: { ...hello, resumes: primary.id } }));
    };

    try {
      const what = `the connection to ${to.address}`;
      const deadline = { clock, signal, ms: RESUME_ATTEMPT * detectionMs, what };
      await withDeadline(deadline, async (inner) => {
        const connection = await network.connect(to, inner);
        return inner.aborted ? connection.close() : resume(connection);
      });
    } catch (error) {
      logger.debug({ err: error }, `Can't connect to the primary again: ${messageOf(error)}`);
    }
    await primary.closed;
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
