import { MetaMasterError } from "../../base/errors.ts";
import type { ClusterIdentity } from "../../log/log-types.ts";
import { backupId, compareBackups, parseBackupId } from "../../replica/restore/backup-id.ts";
import { timelineIn, type BackupPosition } from "../../replica/restore/backup-id.ts";
import { TIMELINE_PREFIX, type BackupStore } from "../../replica/restore/backup-store.ts";

/** Decides whether a cluster may add backups to a prefix (docs/decisions/0066). */
export class BackupTimeline {
  readonly number: number;
  readonly #store: BackupStore;
  readonly #cluster: ClusterIdentity;

  /** `claimBackups` has checked that the cluster has a timeline. */
  constructor(store: BackupStore, cluster: ClusterIdentity) {
    this.#store = store;
    this.#cluster = cluster;
    this.number = timelineIn(store.cluster, cluster.uid, cluster.continues) ?? 0;
  }

  /** Throws `BackupTimelineRefused` unless this cluster may continue after the newest backup. */
  checkOrder(newest: BackupPosition | undefined): void {
    if (newest === undefined || newest.timeline === this.number) return;
    const id = backupId(newest);
    if (newest.timeline > this.number) {
      throw this.#refused(
        `belongs to a cluster that was recovered from these backups: it has stored the backup ${id}, and this cluster has timeline ${this.number}`,
        `If that cluster has replaced this one, stop this one. If it is only a copy, give it another \`backup.bucket.url\`, and delete the backups of timeline ${newest.timeline} with \`metamaster backup delete\`.`,
      );
    }
    const { after } = this.#cluster.continues ?? {};
    if (compareBackups(newest, parseBackupId(after)) <= 0) return;
    throw this.#refused(
      `has got the backup ${id} since this cluster was recovered from it. The earlier cluster may still run, and has writes that this one lacks`,
      `To keep the backups of both, give this cluster a new prefix in \`backup.bucket.url\`. Or stop the earlier cluster and choose one: delete the backups${after === undefined ? "" : ` after ${after}`} with \`metamaster backup delete\`, which gives up their writes, or recover again, which discards all writes of this cluster.`,
    );
  }

  /**
   * Throws `BackupTimelineRefused` if another cluster has this timeline. `known`: the cluster of a
   * backup in it, which saves a request.
   */
  async checkOwner(known: string | undefined, signal: AbortSignal): Promise<void> {
    if (this.number === 1) return;
    const owner = known ?? (await this.#store.readLine(this.#key(), signal));
    if (owner !== undefined && owner !== this.#cluster.uid) throw this.#taken();
  }

  /** Comes just before the first snapshot, so that a cluster without a backup blocks no other. */
  async take(signal: AbortSignal): Promise<void> {
    if (this.number === 1) return;
    const { uid } = this.#cluster;
    await this.#store.bucket.putIfAbsent(this.#key(), Buffer.from(`${uid}\n`), { signal });
    if ((await this.#store.readLine(this.#key(), signal)) !== uid) throw this.#taken();
  }

  #key(): string {
    return TIMELINE_PREFIX + this.number;
  }

  #taken(): MetaMasterError {
    return this.#refused(
      `is continued by another cluster that was recovered from it, as timeline ${this.number}`,
      "Give this cluster another `backup.bucket.url`, or stop it.",
    );
  }

  #refused(why: string, hint: string): MetaMasterError {
    const { url } = this.#store.bucket;
    return new MetaMasterError("BackupTimelineRefused", `${url} ${why}.`, {
      hint,
      details: { url, timeline: this.number },
    });
  }
}
