import { messageOf, MetaMasterError } from "../../base/errors.ts";
import { bytesSource } from "../../bucket/byte-source.ts";
import type { ClusterIdentity } from "../../log/log-types.ts";
import { backupId, compareBackups, parseBackupId } from "../../replica/restore/backup-id.ts";
import { timelineIn, type BackupPosition } from "../../replica/restore/backup-id.ts";
import {
  refusalKey,
  TIMELINE_PREFIX,
  type BackupStore,
} from "../../replica/restore/backup-store.ts";
import type { RetentionDeps } from "./backup-retention.ts";

/**
 * Records in the backup store that a run was refused with this `BackupTimelineRefused` error. The
 * store would otherwise show only the cluster that came first, and `latest` would select its data
 * even if it is the wrong one. A failure is only logged, so that it doesn't hide the refusal.
 */
export async function recordRefusal(
  { store: { bucket }, clock, logger }: RetentionDeps,
  refusal: MetaMasterError,
  signal: AbortSignal,
): Promise<void> {
  const key = refusalKey(Number(refusal.details["otherTimeline"]));
  const line = `${new Date(clock.wallMs()).toISOString()}\n`;
  try {
    await bucket.put(key, bytesSource(Buffer.from(line)), { signal });
  } catch (error) {
    const effect = "so `latest` still selects the backups of the other cluster";
    logger.warn({ err: error }, `Can't store ${key}, ${effect}: ${messageOf(error)}`);
  }
}

/**
 * Decides whether a cluster may add backups to a prefix. If two clusters share a prefix, the first
 * to store a backup wins, because `latest` would otherwise alternate between them.
 */
export class BackupTimeline {
  /**
   * The cluster's timeline in this prefix: 1 for the first cluster, and higher after a recovery.
   */
  readonly number: number;
  readonly #store: BackupStore;
  readonly #cluster: ClusterIdentity;

  /** Looks up the cluster's timeline. `claimBackups` must have checked that it has one. */
  constructor(store: BackupStore, cluster: ClusterIdentity) {
    this.#store = store;
    this.#cluster = cluster;
    this.number = timelineIn(store.cluster, cluster.uid, cluster.continues) ?? 0;
  }

  /**
   * Throws `BackupTimelineRefused` if the `newest` backup belongs to a later timeline, or if an
   * earlier timeline has added it after this cluster was recovered.
   */
  checkOrder(newest: BackupPosition | undefined): void {
    if (newest === undefined || newest.timeline === this.number) return;
    const id = backupId(newest);
    if (newest.timeline > this.number) {
      throw this.#refused(
        newest.timeline,
        `belongs to a cluster that was recovered from these backups: it has stored the backup ${id}, and this cluster has timeline ${this.number}`,
        `If that cluster has replaced this one, stop this one. If it is only a copy, give it another \`backup.bucket.url\`, and delete the backups of timeline ${newest.timeline} with \`metamaster backup delete\`.`,
      );
    }

    const { after } = this.#cluster.continues ?? {};
    if (compareBackups(newest, parseBackupId(after)) <= 0) return;

    const which = after === undefined ? "the backups" : `the backups after ${after}`;
    throw this.#refused(
      newest.timeline,
      `received the backup ${id} after this cluster was recovered from it. The earlier cluster may still run, and has writes that this one lacks`,
      `To keep the backups of both, give this cluster a new prefix in \`backup.bucket.url\`. Or stop the earlier cluster and choose one: delete ${which} with \`metamaster backup delete\`, which gives up their writes, or recover again, which discards all writes of this cluster.`,
    );
  }

  /**
   * Throws `BackupTimelineRefused` if another cluster has taken this timeline. Does nothing for
   * timeline 1. `known` is the cluster uid from a backup of this timeline. Without it, the owner is
   * read from the backup store.
   */
  async checkOwner(known: string | undefined, signal: AbortSignal): Promise<void> {
    if (this.number === 1) return;
    const owner = known ?? (await this.#store.readLine(this.#key(), signal));
    if (owner !== undefined && owner !== this.#cluster.uid) throw this.#taken();
  }

  /**
   * Records in the backup store that this cluster owns its timeline, unless that is timeline 1.
   * Throws `BackupTimelineRefused` if another cluster was first. Call it just before storing the
   * first backup, so that a cluster without a backup blocks no other.
   */
  async take(signal: AbortSignal): Promise<void> {
    if (this.number === 1) return;
    const { uid } = this.#cluster;
    await this.#store.bucket.putIfAbsent(this.#key(), Buffer.from(`${uid}\n`), { signal });
    if ((await this.#store.readLine(this.#key(), signal)) !== uid) throw this.#taken();
  }

  /** Returns the key of the object that says which cluster owns this timeline. */
  #key(): string {
    return TIMELINE_PREFIX + this.number;
  }

  /** Builds the error for a timeline that another recovered cluster owns. */
  #taken(): MetaMasterError {
    return this.#refused(
      this.number,
      `is in use by another cluster that was recovered from it, and that cluster has already taken timeline ${this.number}`,
      "Give this cluster another `backup.bucket.url`, or stop it.",
    );
  }

  /**
   * Builds a `BackupTimelineRefused` error, whose message is the store's URL followed by `why`.
   * `otherTimeline` is that of the cluster which came first.
   */
  #refused(otherTimeline: number, why: string, hint: string): MetaMasterError {
    const { url } = this.#store.bucket;
    return new MetaMasterError("BackupTimelineRefused", `${url} ${why}.`, {
      hint: `${hint} A restore of \`latest\` is refused while timeline ${otherTimeline} is the newest one, until you remove the object ${refusalKey(otherTimeline)}.`,
      details: { url, timeline: this.number, otherTimeline },
    });
  }
}
