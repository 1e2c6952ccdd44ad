import {
  CoordinationV1Api,
  V1MicroTime,
  type KubeConfig,
  type V1Lease,
  type V1LeaseSpec,
} from "@kubernetes/client-node";
import type { Clock } from "../../../sidecar/src/base/clock.ts";
import { withDeadline } from "../../../sidecar/src/base/concurrency/deadline.ts";
import type { Logger } from "../../../sidecar/src/base/logger.ts";
import { statusCodeOf } from "./api-errors.ts";

/** The name of the operator's Lease, this replica's identity, and the timing of the election. */
export interface LeaderElectionConfig {
  readonly name: string;
  readonly namespace: string;
  /** Identifies this process. */
  readonly identity: string;
  /**
   * The common prefix of the identities of this pod's processes. Only one of them runs at a time,
   * so a new process can take the Lease from an earlier one without waiting.
   */
  readonly podPrefix?: string | undefined;
  /** How long a replica is the leader after it has sent a successful renewal. */
  readonly leaseMs: number;
  /** How long after its last successful renewal a leader gives up renewing. */
  readonly renewDeadlineMs: number;
  /** The pause between two attempts to acquire or renew the Lease. */
  readonly retryMs: number;
}

/** The election's access to the API server, the time and the logger. */
export interface LeaderElectionDeps {
  readonly kubeConfig: KubeConfig;
  readonly clock: Clock;
  readonly logger: Logger;
}

const REQUEST_MS_MAX = 4000;

/**
 * Makes sure that one replica of the operator works at a time. It only relies on this process's
 * clock: a candidate waits a whole lease from when it first read it, and a leader counts from when
 * it sent its last successful renewal.
 */
export class LeaderElection {
  readonly #config: LeaderElectionConfig;
  readonly #api: CoordinationV1Api;
  readonly #clock: Clock;
  readonly #logger: Logger;
  #renewedMs = -Infinity;
  /**
   * The Lease as this process last wrote it. A renewal doesn't read it first: the API server
   * rejects the write (409) if someone else has changed it.
   */
  #written: V1Lease | undefined;
  /** The latest version of another replica's Lease, and when this process first read it. */
  #seen: { readonly version: string; readonly atMs: number } | undefined;

  constructor(config: LeaderElectionConfig, { kubeConfig, clock, logger }: LeaderElectionDeps) {
    this.#config = config;
    this.#api = kubeConfig.makeApiClient(CoordinationV1Api);
    this.#clock = clock;
    this.#logger = logger;
  }

  /**
   * Whether this process holds the Lease now. It turns false as soon as another replica may lead,
   * even if this process was paused in the meantime.
   */
  get isLeader(): boolean {
    return this.#clock.monotonicMs() - this.#renewedMs < this.#config.leaseMs;
  }

  /**
   * Keeps trying to take the Lease, and resolves once this process is the leader. Errors are logged
   * and retried. If the signal aborts, it rejects with the signal's reason.
   */
  async acquire(signal: AbortSignal): Promise<void> {
    let lastHolder = "";
    for (;;) {
      signal.throwIfAborted();
      const sentMs = this.#clock.monotonicMs();
      try {
        const holder = await this.#tryWithDeadline();
        if (holder === undefined) {
          this.#renewedMs = sentMs;
          return;
        }
        if (holder !== lastHolder) {
          this.#logger.info({ holder }, `Waiting, because ${holder} is the leader`);
        }
        lastHolder = holder;
      } catch (error) {
        this.#logger.warn({ err: error }, "Can't acquire the operator's Lease, retrying");
      }
      await this.#clock.sleep(this.#config.retryMs, signal);
    }
  }

  /**
   * Keeps renewing the Lease. Resolves when another replica has taken it, when no renewal has
   * succeeded for `renewDeadlineMs`, or when the signal aborts.
   */
  async renew(signal: AbortSignal): Promise<void> {
    const { retryMs, renewDeadlineMs } = this.#config;
    while (!signal.aborted && this.#clock.monotonicMs() - this.#renewedMs < renewDeadlineMs) {
      await this.#clock.sleep(retryMs, signal).catch(() => undefined);
      if (signal.aborted) return;
      const sentMs = this.#clock.monotonicMs();
      try {
        if ((await this.#tryWithDeadline()) !== undefined) {
          this.#renewedMs = -Infinity;
          return;
        }
        this.#renewedMs = sentMs;
      } catch (error) {
        this.#logger.warn({ err: error }, "Can't renew the operator's Lease, retrying");
      }
    }
  }

  /**
   * Gives up the leadership, and clears the Lease's holder if that is this process, so that another
   * replica can take over immediately. Errors are only logged.
   */
  async release(): Promise<void> {
    const { name, namespace } = this.#config;
    this.#renewedMs = -Infinity;
    try {
      const lease = await this.#api.readNamespacedLease({ name, namespace });
      if (lease.spec?.holderIdentity !== this.#config.identity) return;
      const body = { ...lease, spec: { ...lease.spec, holderIdentity: "" } };
      await this.#api.replaceNamespacedLease({ name, namespace, body });
    } catch (error) {
      this.#logger.warn({ err: error }, "Can't release the operator's Lease, it will expire");
    }
  }

  /**
   * Tries once to take or renew the Lease, and throws after 4 s. Returns undefined on success, and
   * otherwise the holder.
   */
  async #tryWithDeadline(): Promise<string | undefined> {
    const deadline = { clock: this.#clock, ms: REQUEST_MS_MAX, what: "The request for the Lease" };
    return await withDeadline(deadline, () => this.#tryAcquire());
  }

  /**
   * Tries once to renew the Lease, to create it, or to take it if it is free, has expired, or is
   * held by an earlier process of this pod. Returns undefined on success, and otherwise who holds
   * it.
   */
  async #tryAcquire(): Promise<string | undefined> {
    const { name, namespace, identity, podPrefix } = this.#config;
    if (await this.#tryRenew()) return undefined;

    let lease: V1Lease;
    try {
      lease = await this.#api.readNamespacedLease({ name, namespace });
    } catch (error) {
      if (statusCodeOf(error) !== 404) throw error;
      const body = { metadata: { name, namespace }, spec: this.#leaseSpec(0) };
      this.#written = await this.#api.createNamespacedLease({ namespace, body });
      return undefined;
    }

    const holder = lease.spec?.holderIdentity ?? "";
    const hasEnded = holder === "" || (podPrefix !== undefined && holder.startsWith(podPrefix));
    if (holder !== identity && !hasEnded && !this.#trackExpiry(lease)) return holder;

    const transitions = (lease.spec?.leaseTransitions ?? 0) + (holder === identity ? 0 : 1);
    try {
      await this.#write(lease, transitions);
    } catch (error) {
      if (statusCodeOf(error) === 409) return "another replica";
      throw error;
    }
    return undefined;
  }

  /**
   * Renews the Lease from the copy that this process last wrote. Returns false if there is no such
   * copy or it is outdated, so that the Lease must be read first.
   */
  async #tryRenew(): Promise<boolean> {
    const lease = this.#written;
    this.#written = undefined;
    if (lease === undefined) return false;
    try {
      await this.#write(lease, lease.spec?.leaseTransitions ?? 0);
      return true;
    } catch (error) {
      if ([404, 409].includes(statusCodeOf(error) ?? 0)) return false;
      throw error;
    }
  }

  /**
   * Writes the Lease with this process as its holder, and keeps the result for the next renewal.
   */
  async #write(lease: V1Lease, transitions: number): Promise<void> {
    const { name, namespace } = this.#config;
    const body = { ...lease, spec: { ...lease.spec, ...this.#leaseSpec(transitions) } };
    this.#written = await this.#api.replaceNamespacedLease({ name, namespace, body });
  }

  /**
   * Records when this version of the Lease was first seen, and returns whether it has stayed
   * unchanged for a whole lease duration since.
   */
  #trackExpiry({ metadata, spec }: V1Lease): boolean {
    const version = metadata?.resourceVersion ?? "";
    const nowMs = this.#clock.monotonicMs();
    if (this.#seen?.version !== version) this.#seen = { version, atMs: nowMs };
    const leaseMs = Math.max(this.#config.leaseMs, (spec?.leaseDurationSeconds ?? 0) * 1000);
    return nowMs - this.#seen.atMs > leaseMs;
  }

  /** Builds the spec of a Lease that this process holds as of now. */
  #leaseSpec(leaseTransitions: number): V1LeaseSpec {
    const { identity, leaseMs } = this.#config;
    const now = new V1MicroTime();
    return {
      holderIdentity: identity,
      leaseDurationSeconds: Math.ceil(leaseMs / 1000),
      acquireTime: now,
      renewTime: now,
      leaseTransitions,
    };
  }
}
