import type { Clock } from "../../base/clock.ts";
import { withDeadline } from "../../base/concurrency/deadline.ts";
import { Mutex } from "../../base/concurrency/mutex.ts";
import { pause } from "../../base/concurrency/scope.ts";
import { messageOf } from "../../base/errors.ts";
import { FORMAT_VERSIONS, formatTooNew } from "../../base/format-versions.ts";
import type { Logger } from "../../base/logger.ts";
import type { PeerConnection, PeerNetwork } from "../../base/peer-network.ts";
import { ConnectedStandby } from "./connected-standby.ts";
import { decodeMessage, versionOfHello, type Hello } from "./peer-messages.ts";

const PINGS_PER_DETECTION = 15;
const CHECK_MS_MAX = 5000;
/** The pause after a refused connection, because each check costs a request to the bucket. */
const REFUSED_PAUSE_MS = 1000;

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
  /** Called after each answer to a ping, each round of pings, and each closed connection. */
  readonly onChange: (standby?: ConnectedStandby) => void;
}

/** The standbys that are connected to this primary. It admits them and pings them. */
export class StandbyPool {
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

  constructor(config: StandbyPoolConfig, deps: StandbyPoolDeps) {
    this.#config = config;
    this.#deps = deps;
  }

  /** Returns the admitted standbys that are still connected and have not left. */
  get standbys(): readonly ConnectedStandby[] {
    return [...this.#standbys].filter((each) => each.closedReason === undefined && !each.hasLeft);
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
    const { clock, network, onChange } = this.#deps;
    const { detectionMs } = this.#config;
    const intervalMs = detectionMs / PINGS_PER_DETECTION;
    network.accept((connection) => this.#accept(connection, signal), signal);

    let lastMs = clock.monotonicMs();
    while (await pause(clock, intervalMs, signal)) {
      const nowMs = clock.monotonicMs();
      this.#readUntilMs = nowMs - lastMs < 2 * intervalMs ? nowMs : lastMs;
      lastMs = nowMs;

      const newestSlot = Math.max(...this.standbys.map(({ downloads }) => downloads.slot));
      const isProtected = this.#standbys.size > 0 && this.#deps.isProtected();
      for (const standby of this.#standbys) {
        standby.compareProgress(newestSlot);
        if (this.#readUntilMs - standby.silentSinceMs > 2 * detectionMs) {
          standby.close("it doesn't answer");
        }
        if (standby.closedReason === undefined) standby.ping(detectionMs, isProtected);
        else this.#standbys.delete(standby);
      }
      onChange();
    }

    for (const standby of this.#standbys) standby.close("the term has ended");
  }

  /**
   * Starts handling the messages of a new connection. The first must be a `Hello` for this cluster
   * and epoch, which queues the check that the caller is a member. Otherwise the connection is
   * closed.
   */
  #accept(connection: PeerConnection, signal: AbortSignal): void {
    const { clock, onChange } = this.#deps;
    const { cluster, epoch } = this.#config;
    let standby: ConnectedStandby | undefined;
    const isExpected = (hello: Hello): boolean =>
      hello.cluster === cluster && hello.epoch === epoch;
    connection.receive({
      message: (bytes) => {
        const message = decodeMessage(bytes);
        if (standby !== undefined) {
          standby.handleMessage(message);
          if (message?.type !== "Synced" && this.#standbys.has(standby)) onChange(standby);
        } else if (message?.type === "Hello" && isExpected(message.hello)) {
          const caller = new ConnectedStandby(message.hello, connection, clock);
          standby = caller;
          void this.#checks.runExclusive(() => this.#admit(caller, connection, signal));
        } else {
          this.#reportVersion(versionOfHello(bytes));
          connection.close();
        }
      },
      closed: (reason) => {
        standby?.close(reason);
        if (standby !== undefined && this.#standbys.has(standby)) onChange(standby);
      },
    });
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
      this.#standbys.add(standby);
      return standby.ping(this.#config.detectionMs);
    }

    standby.close(refusal);
    logger.warn({}, `Refused a connection at peer.address: ${refusal}`);
    await pause(clock, REFUSED_PAUSE_MS, signal);
  }
}
