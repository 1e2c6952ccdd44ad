/**
 * A member's side of being the successor, for as long as the process runs.
 *
 * While the bucket is unavailable, the primary depends on its successor's grants and tail, and can
 * name no other. So the connection outlives the role Standby, and even the process: a restarted
 * member resumes it before it has reached the bucket. This file also has the one gate through which
 * a member must pass before it ends another process's epoch.
 */
import { withDeadline } from "../../base/concurrency/deadline.ts";
import { messageOf } from "../../base/errors.ts";
import type { PeerNetwork } from "../../base/peer-network.ts";
import type { EntryHeader } from "../../log/format/entry.ts";
import type { ConnectedPrimary, ReceivedPing } from "./connected-primary.ts";
import { CutOffWatch, type CutOffFacts } from "./cut-off-watch.ts";
import type { NamingStore } from "./naming-file.ts";
import { PrimaryDialer, type DialTarget, type PrimaryDialerDeps } from "./primary-dialer.ts";
import { probePrimary } from "./probe-primary.ts";
import type { SuccessorConfig } from "./successor-config.ts";
import type { SuccessorProblem } from "./successor-status.ts";

/** The naming stays on the disk for this long after the last sign of an outage. */
const STORED_MS = 15_000;

/** What the role Standby provides. In other roles, the member is not ready to take over. */
export interface LinkHost extends Pick<
  PrimaryDialerDeps,
  "isReady" | "downloads" | "prove" | "onPing" | "onSilent" | "onHangUp" | "onAssertionFailed"
> {
  /** Returns whether this standby's polls of the log are late. */
  readonly isLogLate: () => boolean;
}

export interface PrimaryLinkConfig {
  readonly member: string;
  readonly nonce: string;
  readonly leaseMs: number;
  readonly successor: SuccessorConfig;
}

export interface PrimaryLinkDeps extends Pick<
  PrimaryDialerDeps,
  "clock" | "logger" | "random" | "tail"
> {
  readonly peers: PeerNetwork | undefined;
  readonly naming: NamingStore;
}

/**
 * Keeps this member connected to the primary, and decides whether it may end that primary's epoch.
 */
export class PrimaryLink {
  readonly #config: PrimaryLinkConfig;
  readonly #deps: PrimaryLinkDeps;
  readonly #cutOff: CutOffWatch;
  #dialer: PrimaryDialer | undefined;
  /** When this member may last have granted. An earlier process may have done so until it exited. */
  #grantedMs: number;
  /** The last ping, and when it arrived. */
  #ping: (ReceivedPing & { readonly atMs: number }) | undefined;
  /** When the primary last answered a probe. */
  #answeredMs = -Infinity;
  /** When this member or the primary last had a sign that the bucket is unavailable. */
  #doubtMs = -Infinity;
  /** When a ping last said that the tails stand in for the bucket, or soon may. */
  #backlogMs = -Infinity;
  /** When a ping last said that the primary is uploading a backlog. */
  #uploadingMs = -Infinity;
  /** The connection whose naming is on the disk, or is being written. */
  #stored: string | undefined;
  #isStopping = false;
  /** When a ping last said that the primary may be cut off from the bucket. */
  cutOffMs = -Infinity;
  host: LinkHost | undefined;

  constructor(config: PrimaryLinkConfig, deps: PrimaryLinkDeps) {
    this.#config = config;
    this.#deps = deps;
    this.#cutOff = new CutOffWatch(deps);
    this.#grantedMs = deps.clock.monotonicMs();
  }

  /** Returns the connection to the primary, even if it has closed, until it is forgotten. */
  get current(): ConnectedPrimary | undefined {
    return this.#dialer?.current;
  }

  /** See `PrimaryDialer.problem`. */
  get problem(): SuccessorProblem | undefined {
    return this.#dialer?.problem;
  }

  /**
   * Returns whether this member is the successor of a primary that may have a backlog, and so
   * depends on this member's grants and tail. The naming is on the disk only at such times.
   */
  get holdsBacklog(): boolean {
    if (this.#stored === undefined || this.#stored !== this.current?.id) return false;
    // The naming also stays if the primary is lost. That is no outage once the log can be read.
    const isReported = this.#deps.clock.monotonicMs() - this.#backlogMs < this.#config.leaseMs;
    return isReported || this.host?.isLogLate() !== false;
  }

  /** Resumes the connection that an earlier process has stored, if there is one. Never rejects. */
  async resumeStored(): Promise<void> {
    const { naming, logger, clock } = this.#deps;
    try {
      const stored = await naming.read();
      if (stored?.hello.member !== this.#config.member) return;
      logger.info(
        { epoch: stored.hello.epoch },
        "Connecting again to the primary as its successor",
      );
      this.#stored = stored.connection;
      this.#doubtMs = clock.monotonicMs();
      const self = { ...stored.hello, nonce: this.#config.nonce };
      this.#dialer = this.#makeDialer({ to: stored.to, self, resumed: stored });
    } catch (error) {
      logger.warn({ err: error }, `Can't read whether it was the successor: ${messageOf(error)}`);
    }
  }

  /** Keeps this member connected to the primary of an epoch, in place of any earlier primary. */
  dial(target: DialTarget): void {
    this.keepOnly(target.self.epoch);
    this.#dialer ??= this.#makeDialer(target);
    this.#dialer?.reportZone();
  }

  /** Disconnects from the primary unless it is that of this epoch. */
  keepOnly(epoch: number): void {
    if (this.#dialer?.epoch !== epoch) this.disconnect();
  }

  /** Gives up the current connection, so that a new one is made. */
  hangUp(): void {
    this.#dialer?.forget();
  }

  /** Gives up the current connection, and makes no new one until the next `dial`. */
  disconnect(): void {
    this.#dialer?.end();
    this.#dialer = undefined;
  }

  /** Returns whether this process has answered pings on the connection that the entry names. */
  hasGranted({ successor }: EntryHeader): boolean {
    return successor !== undefined && this.#ping?.connection === successor.connection;
  }

  /**
   * Returns whether the primary that wrote this entry has pinged or answered a probe within the
   * detection time, or may hold a grant of this member's earlier process.
   */
  mayBeLeading({ successor }: EntryHeader): boolean {
    if (successor === undefined) return false;
    const isNamed = successor.member === this.#config.member;
    const pingedMs = isNamed ? this.#grantedMs : (this.#ping?.atMs ?? -Infinity);
    const signMs = Math.max(pingedMs, this.#answeredMs);
    return this.#deps.clock.monotonicMs() < signMs + successor.detectionMs;
  }

  /**
   * Closes the connection if this successor must replace a primary that alone lacks the bucket
   * (rule 34 in docs/protocol.md). Call it after each poll, with the log's last entry if that lists
   * an intact tail of this member. Throws the errors of the bucket.
   *
   * A member that can't take over doesn't know whether another one can. So it leaves the primary in
   * place for as long as that one serves.
   */
  async watchCutOff(
    last: EntryHeader | undefined,
    { canTakeOver, tryPut }: { readonly canTakeOver: boolean } & Pick<CutOffFacts, "tryPut">,
  ): Promise<void> {
    const { current } = this;
    const agoMs = this.#deps.clock.monotonicMs() - this.cutOffMs;
    const isReported = agoMs < this.#config.successor.detectionMs || this.#cutOff.isDue;
    const applies = isReported && current?.id === last?.successor?.connection;
    const mayReplace = canTakeOver || this.#ping?.primary?.isBlocked === true;
    await this.#cutOff.update(applies ? last : undefined, { mayReplace, tryPut });
    if (this.#cutOff.isDue) current?.close("the primary is cut off from the bucket");
  }

  /** Probes the primary that wrote this entry. An answer makes `mayBeLeading` true. */
  async probe(last: EntryHeader, signal: AbortSignal): Promise<void> {
    if (await probePrimary(this.#deps, last, signal)) {
      this.#answeredMs = this.#deps.clock.monotonicMs();
    }
  }

  /**
   * Makes sure that this member never again grants or confirms anything for the primary that wrote
   * this entry, not even after a restart. Call it before reading the tail for a release, because
   * that release may reach the log at any later time (rule 24 in docs/protocol.md).
   *
   * Returns false and changes nothing if that primary `mayBeLeading`. Throws the errors of the
   * disk.
   */
  async seal(last: EntryHeader): Promise<boolean> {
    if (this.mayBeLeading(last)) return false;
    this.current?.seal();
    this.#stored = undefined;
    await this.#deps.naming.remove();
    return true;
  }

  /**
   * Asks the primary for another successor, and waits up to `failover.detection` for the drop. It
   * waits longer while the primary uploads a backlog, because the drop comes only after that. If
   * the bucket seems unavailable, this member stays the successor, so that its next process can
   * resume. Never rejects.
   */
  async stop(forceStop: AbortSignal): Promise<void> {
    const { clock, logger } = this.#deps;
    const { current } = this;
    this.#isStopping = true;
    if (current?.pingedMs !== undefined) {
      const ms = this.#config.successor.detectionMs;
      const hasProgressed = (): boolean => clock.monotonicMs() - this.#uploadingMs < ms;
      if (hasProgressed()) logger.info({}, "Stopping once the primary has uploaded its backlog");
      const limit = { clock, ms, signal: forceStop, hasProgressed, what: "leaving" };
      // Without an answer, the primary is gone or can't write the drop.
      await withDeadline(limit, () => current.closed).catch(() => undefined);
    }

    if (current !== undefined && current.mayResume && this.#stored === current.id) {
      this.#stored = undefined;
      current.end();
    }
    this.disconnect();
  }

  /** Starts connecting to a primary. Returns undefined if the settings allow no successor. */
  #makeDialer(target: DialTarget): PrimaryDialer | undefined {
    const { peers: network, tail } = this.#deps;
    const { successor } = this.#config;
    if (network === undefined || successor.detectionMs === 0) return undefined;
    return new PrimaryDialer(successor, target, {
      ...this.#deps,
      network,
      capacityBytes: () => Math.min(successor.pieces.maxBytes, tail.capacityBytes),
      isReady: () => !this.#isStopping && this.host?.isReady() === true,
      isWithholding: () => this.#cutOff.isDue,
      downloads: () => this.host?.downloads() ?? { slot: -1, receivedBytes: 0 },
      prove: async (...given) => await this.host?.prove(...given),
      onPing: (ping) => this.#recordPing(ping),
      onSilent: () => this.host?.onSilent(),
      onHangUp: () => this.host?.onHangUp(),
      onAssertionFailed: (error) => this.host?.onAssertionFailed(error),
      onForgotten: () => this.#removeStored(),
    });
  }

  /**
   * Records a ping, which is about to be granted, and keeps the naming on the disk while the bucket
   * may be unavailable. At other times it is not stored, so that a failover needs no write to a
   * disk that may have failed.
   */
  #recordPing(ping: ReceivedPing): void {
    const nowMs = this.#deps.clock.monotonicMs();
    this.#ping = { ...ping, atMs: nowMs };
    this.#grantedMs = nowMs;
    const { mayBeCutOff = false, isUploading = false } = ping.primary ?? {};
    if (mayBeCutOff) this.cutOffMs = nowMs;
    if (isUploading) this.#uploadingMs = nowMs;
    if (mayBeCutOff || isUploading) this.#backlogMs = nowMs;
    if (mayBeCutOff || isUploading || this.host?.isLogLate() === true) this.#doubtMs = nowMs;
    this.host?.onPing(ping);

    const naming = this.#dialer?.naming;
    if (naming === undefined || nowMs - this.#doubtMs > STORED_MS) return this.#removeStored();
    if (this.#stored === naming.connection) return;
    this.#stored = naming.connection;
    this.#deps.naming.write(naming).catch((error: unknown) => {
      const message = `Can't store that this member is connected to the primary, so a restart would have to wait for the bucket: ${messageOf(error)}`;
      this.#deps.logger.warn({ err: error }, message);
    });
  }

  /**
   * Removes the stored naming in the background. A failure is harmless, because `seal` repeats it.
   */
  #removeStored(): void {
    if (this.#stored === undefined) return;
    this.#stored = undefined;
    this.#deps.naming.remove().catch((error: unknown) => {
      this.#deps.logger.debug({ err: error }, `Can't remove naming.json: ${messageOf(error)}`);
    });
  }
}
