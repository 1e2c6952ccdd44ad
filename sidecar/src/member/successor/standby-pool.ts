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
/** After a check that admitted no member, because each check costs a request. */
const REFUSED_PAUSE_MS = 1000;

export interface StandbyPoolConfig {
  /** uid. */
  readonly cluster: string;
  readonly epoch: number;
  readonly detectionMs: number;
}

export interface StandbyPoolDeps {
  readonly clock: Clock;
  readonly logger: Logger;
  readonly network: PeerNetwork;
  /** Whether the bucket has the ID of this connection, so that a member is at its other end. */
  readonly isOfMember: (connection: string, signal: AbortSignal) => Promise<boolean>;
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
   * Every answer that had arrived by then was read. After a stall of this process a timer comes
   * before the answers that are waiting, and the standbys would get the blame.
   */
  #readUntilMs = -Infinity;
  #hasReportedVersion = false;

  constructor(config: StandbyPoolConfig, deps: StandbyPoolDeps) {
    this.#config = config;
    this.#deps = deps;
  }

  get standbys(): readonly ConnectedStandby[] {
    return [...this.#standbys].filter((each) => each.closedReason === undefined && !each.hasLeft);
  }

  /**
   * A name that two processes use. The connection of an ended run may still be open, but it answers
   * no ping that is sent after the next run has connected.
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

  /** For how long an answer of this standby is known to be missing, in milliseconds. */
  overdueMs(standby: ConnectedStandby): number {
    return this.#readUntilMs - standby.unansweredSinceMs;
  }

  /** Closes all connections when `signal` aborts. Never rejects. */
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
      for (const standby of this.#standbys) {
        if (this.#readUntilMs - standby.silentSinceMs > 2 * detectionMs)
          standby.close("it doesn't answer");
        if (standby.closedReason === undefined) standby.ping(detectionMs);
        else this.#standbys.delete(standby);
      }
      onChange();
    }
    for (const standby of this.#standbys) standby.close("the term has ended");
  }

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
          standby.received(message);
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

  /** Once, because the standby connects again and again. */
  #reportVersion(version: number): void {
    if (version <= FORMAT_VERSIONS.peer || this.#hasReportedVersion) return;
    this.#hasReportedVersion = true;
    const err = formatTooNew("peer", version, "A standby's connection");
    const message = `${err.message} It can't be the successor until this member is upgraded`;
    this.#deps.logger.warn({ err }, message);
  }

  /** Never rejects. */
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
      if (!(await withDeadline(deadline, (inner) => isOfMember(connection.id, inner))))
        refusal = "it has not shown that it may write to the bucket";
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
