import { timingSafeEqual } from "node:crypto";
import type { Clock } from "../../base/clock.ts";
import { withDeadline } from "../../base/concurrency/deadline.ts";
import { Mutex } from "../../base/concurrency/mutex.ts";
import { pause, Scope } from "../../base/concurrency/scope.ts";
import { messageOf } from "../../base/errors.ts";
import { FORMAT_VERSIONS, formatTooNew } from "../../base/format-versions.ts";
import type { Logger } from "../../base/logger.ts";
import type { PeerConnection, PeerNetwork } from "../../base/peer-network.ts";
import { ConnectedStandby } from "./connected-standby.ts";
import {
  decodeMessage,
  encodeMessage,
  versionOfHello,
  type Hello,
  type Ping,
  type PrimaryState,
  type ProxyAddresses,
} from "./peer-messages.ts";

const PINGS_PER_DETECTION = 15;
const CHECK_MS_MAX = 5000;
/** The pause after a refused connection, because each check costs a request to the bucket. */
const REFUSED_PAUSE_MS = 1000;
/** How long an earlier primary may wait for `Serving` on one connection. */
const AWAIT_SERVING_MS_MAX = 5000;

export interface StandbyPoolConfig {
  /** The cluster's UID. */
  readonly cluster: string;
  readonly epoch: number;
  readonly detectionMs: number;
}

export interface StandbyPoolDeps {
  readonly clock: Clock;
  readonly logger: Logger;
  readonly network: PeerNetwork;
  /**
   * Returns whether the bucket has this connection's ID, which proves that the caller is a member.
   */
  readonly isOfMember: (connection: string, signal: AbortSignal) => Promise<boolean>;
  /** Returns whether the master acknowledges only durable writes, which each ping reports. */
  readonly isProtected: () => boolean;
  /** Returns what else each ping says about this primary. */
  readonly state: () => PrimaryState;
  /** Returns false while the primary is stuck, and must not ping (rule 6 in docs/protocol.md). */
  readonly mayRenew: () => boolean;
  /** Returns the standby that the log names or may name. Only that one may resume. */
  readonly successor: () => ConnectedStandby | undefined;
  /** Returns whether a grant may let this primary lead without the bucket, now or later. */
  readonly mayLeadByGrant: () => boolean;
  /** See `MemberHooks.untilClientsServed`. */
  readonly untilClientsServed?: ((signal: AbortSignal) => Promise<ProxyAddresses>) | undefined;
  /** Called with each `Hello` that resumes nothing, before the check of the caller. */
  readonly onHello: (hello: Hello) => void;
  /** Called after each answer to a ping, each round of pings, and each closed connection. */
  readonly onChange: (standby?: ConnectedStandby) => void;
}

/** The standbys that are connected to this primary. It admits them and pings them. */
export class StandbyPool {
  /** Whether any standby has been admitted in this term, even one that can't take over. */
  hasAdmitted = false;
  readonly #config: StandbyPoolConfig;
  readonly #deps: StandbyPoolDeps;
  readonly #standbys = new Set<ConnectedStandby>();
  readonly #checks = new Mutex();
  /**
   * The time up to which all answers that arrived are known to have been read. After a stall of
   * this process, timers run before the waiting answers, so the current time would blame the
   * standbys for the stall.
   */
  #readUntilMs = -Infinity;
  #hasReportedVersion = false;
  /** When a standby of version 0.4.0 was last seen connected. */
  #oldStandbyMs = -Infinity;

  constructor(config: StandbyPoolConfig, deps: StandbyPoolDeps) {
    this.#config = config;
    this.#deps = deps;
  }

  /** Returns the admitted standbys that are still connected, and could take over. */
  get standbys(): readonly ConnectedStandby[] {
    return [...this.#standbys].filter(
      (each) => each.closedReason === undefined && !each.hasLeft && each.isReady,
    );
  }

  /** Returns whether a standby of version 0.4.0 was connected at or after this monotonic time. */
  hadOldStandbySince(ms: number): boolean {
    return this.#oldStandbyMs >= ms || this.standbys.some(({ isOld }) => isOld);
  }

  /**
   * Returns a member name that two live standby processes use, or undefined. Each must have
   * answered a ping that was sent after the other connected, because the connection of a process
   * that has exited may still be open.
   */
  get duplicateName(): string | undefined {
    const { standbys } = this;
    return standbys.find((one) =>
      standbys.some(
        (other) =>
          one.hello.member === other.hello.member &&
          one.hello.nonce !== other.hello.nonce &&
          one.grantedMs > other.connectedMs &&
          other.grantedMs > one.connectedMs,
      ),
    )?.hello.member;
  }

  /**
   * Returns for how many milliseconds an answer of this standby is known to be missing. The result
   * is negative if no answer is missing.
   */
  overdueMs(standby: ConnectedStandby): number {
    return this.#readUntilMs - standby.unansweredSinceMs;
  }

  /**
   * Accepts standbys, pings them, and disconnects those that don't answer. When `signal` aborts, it
   * closes all connections and resolves. Never rejects.
   */
  async run(signal: AbortSignal): Promise<void> {
    const { clock, network, mayRenew, onChange } = this.#deps;
    const { detectionMs } = this.#config;
    const intervalMs = detectionMs / PINGS_PER_DETECTION;
    network.accept((connection) => this.#accept(connection, signal), signal);

    let lastMs = clock.monotonicMs();
    while (await pause(clock, intervalMs, signal)) {
      const nowMs = clock.monotonicMs();
      this.#readUntilMs = nowMs - lastMs < 2 * intervalMs ? nowMs : lastMs;
      lastMs = nowMs;

      const newestSlot = Math.max(...this.standbys.map(({ downloads }) => downloads.slot));
      const ping = this.#standbys.size > 0 && mayRenew() ? this.#ping : undefined;
      for (const standby of this.#standbys) {
        if (standby.isOld) this.#oldStandbyMs = nowMs;
        standby.compareProgress(newestSlot);
        if (this.#readUntilMs - standby.silentSinceMs > 2 * detectionMs) {
          standby.close("it doesn't answer");
        }
        if (standby.closedReason !== undefined) this.#standbys.delete(standby);
        else if (ping !== undefined) standby.ping(ping);
      }
      onChange();
    }

    for (const standby of this.#standbys) standby.close("the term has ended");
  }

  get #ping(): Ping {
    const { isProtected, state } = this.#deps;
    const { detectionMs } = this.#config;
    return { type: "Ping", detectionMs, isProtected: isProtected(), primary: state() };
  }

  /** Starts handling the messages of a new connection. */
  #accept(connection: PeerConnection, signal: AbortSignal): void {
    const { onChange } = this.#deps;
    let standby: ConnectedStandby | undefined;
    connection.receive({
      message: (bytes) => {
        if (standby === undefined) {
          standby = this.#handleFirstMessage(bytes, connection, signal);
          return;
        }
        const message = decodeMessage(bytes);
        standby.handleMessage(message);
        if (message?.type !== "Synced" && this.#standbys.has(standby)) onChange(standby);
      },
      closed: (reason) => {
        if (standby?.uses(connection) !== true) return;
        standby.close(reason);
        if (this.#standbys.has(standby)) onChange(standby);
      },
    });
  }

  /**
   * Handles the first message of a connection, and returns the standby at its other end. A `Hello`
   * for this cluster and epoch resumes the successor's connection, or queues the check that the
   * caller is a member. Any other connection is closed, after the answer to a `Probe` or an
   * `AwaitServing`.
   */
  #handleFirstMessage(
    bytes: Uint8Array,
    connection: PeerConnection,
    signal: AbortSignal,
  ): ConnectedStandby | undefined {
    const { clock, mayRenew, mayLeadByGrant } = this.#deps;
    const { cluster, epoch } = this.#config;
    const message = decodeMessage(bytes);
    const hello = message?.type === "Hello" ? message.hello : undefined;
    if (hello?.cluster === cluster && hello.epoch === epoch) {
      if (hello.resumes !== undefined) return this.#resume(hello, connection);
      this.#deps.onHello(hello);
      const caller = new ConnectedStandby(hello, connection, clock);
      void this.#checks.runExclusive(() => this.#admit(caller, connection, signal));
      return caller;
    }

    if (message?.type === "AwaitServing" && message.epoch === epoch) {
      void this.#reportServing(connection, signal);
      return undefined;
    }

    const isProbe = message?.type === "Probe" && message.epoch === epoch;
    if (isProbe && mayRenew() && mayLeadByGrant()) connection.send(encodeMessage(this.#ping));
    this.#reportVersion(versionOfHello(bytes));
    connection.close();
    return undefined;
  }

  /** Tells an earlier primary when the master serves, and closes the connection. Never rejects. */
  async #reportServing(connection: PeerConnection, signal: AbortSignal): Promise<void> {
    const { clock, untilClientsServed } = this.#deps;
    const scope = new Scope(signal);
    scope.abortAfter(clock, AWAIT_SERVING_MS_MAX, () => new Error("the caller has given up"));
    const proxies = await untilClientsServed?.(scope.signal).catch(() => undefined);
    scope.close();
    if (proxies !== undefined) connection.send(encodeMessage({ type: "Serving", proxies }));
    connection.close();
  }

  /**
   * Lets the successor continue on a new connection, which needs no bucket, and returns it. Tells
   * any other caller that it must connect anew.
   */
  #resume(hello: Hello, connection: PeerConnection): ConnectedStandby | undefined {
    const { successor, mayRenew, logger } = this.#deps;
    const standby = successor();
    if (standby === undefined || standby.hasLeft || !mayResume(hello, standby)) {
      connection.send(encodeMessage({ type: "Leave" }));
      connection.close();
      return undefined;
    }

    connection.trust();
    standby.resume(hello, connection);
    this.#standbys.add(standby);
    if (!mayRenew()) return standby;
    logger.info({ successor: hello.member }, `The successor ${hello.member} has connected again`);
    standby.ping(this.#ping);
    return standby;
  }

  /**
   * Logs a warning if a standby uses a newer protocol version. It warns only once, because the
   * standby connects again and again.
   */
  #reportVersion(version: number): void {
    if (version <= FORMAT_VERSIONS.peer || this.#hasReportedVersion) return;
    this.#hasReportedVersion = true;
    const err = formatTooNew("peer", version, "A standby's connection");
    const message = `${err.message} It can't be the successor until this member is upgraded`;
    this.#deps.logger.warn({ err }, message);
  }

  /**
   * Checks in the bucket that the caller is a member, and then adds it to the pool and pings it.
   * Otherwise it closes the connection, logs a warning and pauses. Never rejects.
   */
  async #admit(
    standby: ConnectedStandby,
    connection: PeerConnection,
    signal: AbortSignal,
  ): Promise<void> {
    const { clock, logger, isOfMember } = this.#deps;
    if (standby.closedReason !== undefined) return;

    let refusal: string | undefined;
    try {
      const deadline = { clock, ms: CHECK_MS_MAX, signal, what: "the check of a connection" };
      if (!(await withDeadline(deadline, (inner) => isOfMember(connection.id, inner)))) {
        refusal = "it has not shown that it may write to the bucket";
      }
    } catch (error) {
      refusal = messageOf(error);
    }

    if (signal.aborted) return standby.close("the term has ended");
    if (refusal === undefined) {
      connection.trust();
      this.hasAdmitted = true;
      this.#standbys.add(standby);
      if (this.#deps.mayRenew()) standby.ping(this.#ping);
      return;
    }

    standby.close(refusal);
    logger.warn({}, `Refused a connection at peer.address: ${refusal}`);
    await pause(clock, REFUSED_PAUSE_MS, signal);
  }
}

/** Returns whether a caller's `Hello` proves that it had this standby's connection. */
function mayResume({ resumes, secret }: Hello, { id, hello }: ConnectedStandby): boolean {
  if (resumes !== id || secret === undefined || hello.secret === undefined) return false;
  return timingSafeEqual(Buffer.from(secret), Buffer.from(hello.secret));
}
