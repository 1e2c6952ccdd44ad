import { Cron } from "croner";
import type { MetaMasterCluster } from "../../../../crds/src/index.ts";
import { serviceAccountName } from "../../objects/metadata.ts";
import { runName, type Run } from "../../objects/stores/cron-jobs.ts";
import { overlap } from "../../objects/stores/store-access.ts";

/**
 * Matches the schedules that Kubernetes and the library croner interpret in the same way, and some
 * that the API server rejects anyway.
 */
const SCHEDULE =
  /^(@(hourly|daily|midnight|weekly|monthly|yearly|annually)|([\w*?,/-]+ +){4}[\w*?,/-]+)$/;

/**
 * Computes when a cron schedule next starts after `afterMs`, in ms of Unix time. Undefined: the
 * schedule is invalid or has no further start.
 */
export function nextStartMs(schedule: string, afterMs: number): number | undefined {
  if (!SCHEDULE.test(schedule)) return undefined;
  // For Kubernetes `?` is `*`, and `5/10` is the range from 5 to the end.
  const options = { utcOffset: 0, sloppyRanges: true };
  try {
    return new Cron(schedule.replaceAll("?", "*"), options).nextRun(new Date(afterMs))?.getTime();
  } catch {
    return undefined;
  }
}

/**
 * Returns why a backup or a drill can't work with these settings, or undefined if they are valid.
 * Like `specError`, it never compares the resource with others.
 */
export function settingsError(
  cluster: MetaMasterCluster,
  { kind, backup, settings, field }: Run,
  nowMs: number,
): string | undefined {
  const { bucket } = cluster.spec;
  if (overlap(backup.bucket, bucket)) {
    return "spec.backup.bucket.url and spec.bucket.url overlap. Choose a prefix in another bucket.";
  }
  if (bucket.encryption !== undefined && backup.bucket.encryption === undefined) {
    return "The cluster is encrypted, so its backups must be. Set spec.backup.bucket.encryption.";
  }
  if (nextStartMs(settings.schedule, nowMs) === undefined) {
    return `${field}.schedule "${settings.schedule}" is invalid, or matches no date. Use five cron fields in UTC, such as "0 5 * * *".`;
  }
  const account = settings.serviceAccount.name ?? runName(cluster, kind);
  if (kind === "drill" && account === serviceAccountName(cluster)) {
    return `The drill would have the members' ServiceAccount ${account}, and with it their permissions. Set another one in ${field}.serviceAccount.name.`;
  }
  return undefined;
}
