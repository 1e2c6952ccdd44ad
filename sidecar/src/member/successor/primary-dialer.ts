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

/** In detection times: the limit for one attempt, and the longest pause between two. */
const ATTEMPT_MAX = 4;
const PAUSE_MAX = 20;
/** The operator acts on a report of 15 s, so an attempt that costs no put is repeated sooner. */
const FREE_PAUSE_MS_MAX = 5000;
/** In detection times. A primary that has just died can't be reached either. */
const QUIET_MIN = 3;

export interface PrimaryDialerDeps extends ConnectedPrimaryDeps {
  readonly random: Random;
  readonly network: PeerNetwork;
  readonly to: PeerEndpoint;
  readonly self: Pick<Hello, "cluster" | "epoch" | "member" | "nonce">;
  /** Stores the ID of the connection in the bucket, which only a member can do. */
  readonly prove: (connection: string, signal: AbortSignal) => Promise<void>;
}

/** On a standby: keeps one connection to the primary of one epoch. */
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
  /** It stays after its end, until `forget`, because it may give the right to release. */
  current: ConnectedPrimary | undefined;

  constructor(config: SuccessorConfig, deps: PrimaryDialerDeps) {
    this.epoch = deps.self.epoch;
    this.#config = config;
    this.#deps = deps;
    void this.#run(this.#scope.signal);
  }

  get problem(): SuccessorProblem | undefined {
    if (!this.#isUnreachable || this.current?.pingedMs !== undefined) return undefined;
    return problem("PrimaryUnreachable", this.#cause);
  }

  /** Gives up the right that the current connection may have given, and makes another one. */
  forget(): void {
    this.current?.end();
    this.current = undefined;
    this.#forgotten.notify();
  }

  /** Connects again if the zone has changed, unless the connection may give the right to release. */
  reportZone(): void {
    const { pingedMs, closedReason } = this.current ?? {};
    const isOpen = pingedMs !== undefined && closedReason === undefined;
    if (isOpen && this.#sentZone !== this.#config.topology.zone) this.forget();
  }

  end(): void {
    this.#scope.abort(new Error("this member needs no connection to that primary any more"));
    this.forget();
  }

  /** Never rejects. */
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
        if (isLasting && !this.#isUnreachable)
          logger.warn({ err: error }, problem("PrimaryUnreachable", this.#cause).message);
        this.#isUnreachable = isLasting;
        const maxMs = this.#hasPut ? Infinity : FREE_PAUSE_MS_MAX;
        await pause(clock, Math.min(backoff.nextMs(), maxMs), signal);
      }
    }
  }

  /** Resolves when the connection is forgotten. Rejects if the primary never sent a ping. */
  async #keepConnection(signal: AbortSignal): Promise<void> {
    const { clock, network, to, self, prove } = this.#deps;
    const { detectionMs } = this.#config;
    this.#hasPut = false;
    const tail = await this.#tailId();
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
      if (primary.pingedMs === undefined)
        throw new Error(`${to.address} has not accepted this member: ${primary.closedReason}`);
      while (this.current === primary) await this.#forgotten.wait(signal);
    } finally {
      if (this.current === primary) this.forget();
    }
  }

  /** A member without a tail can still be a successor. */
  async #tailId(): Promise<string | undefined> {
    const { tail, logger } = this.#deps;
    try {
      return this.#config.waitFor === "Standby" ? await tail.prepare(this.epoch) : undefined;
    } catch (error) {
      logger.error({ err: error }, problem("TailFailed", messageOf(error)).message);
      return undefined;
    }
  }
}
