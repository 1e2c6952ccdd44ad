/** Builds the CronJobs and Jobs of backups and drills. A "run" is either a backup or a drill. */
import type {
  V1CronJob,
  V1Job,
  V1JobSpec,
  V1PodTemplateSpec,
  V1ServiceAccount,
} from "@kubernetes/client-node";
import { stringify } from "yaml";
import { GROUP } from "../../../../api/src/group.ts";
import {
  CONFIG_ANNOTATION,
  RUN_LABEL,
  SETTINGS_ANNOTATION,
  STORE_ANNOTATION,
} from "../../../../api/src/labels.ts";
import type { MetaMasterCluster, RunKind, Spec } from "../../../../crds/src/index.ts";
import { secondsOf } from "../../base/duration.ts";
import type { Manifest } from "../../base/object.ts";
import { withInheritedMetadata } from "../live-metadata.ts";
import { identityLabels, labelsOf, ownedMetadata } from "../metadata.ts";
import { SETTINGS_FILE, sidecarSettings } from "../sidecar-config.ts";
import { backupPod, drillPod } from "./run-pods.ts";
import { locationOf, storeSettings } from "./store-access.ts";

/**
 * The deadline of a backup Job. Without it, a pod on a lost node would block the schedule. The next
 * Job reuses what this one has copied.
 */
const BACKUP_SECONDS_MAX = 12 * 3600;
/** How long a finished drill is kept. Its volume exists for as long as its pod. */
const DRILL_KEPT_SECONDS = 24 * 3600;
/** How long a finished Job outside the schedule is kept. */
const SINGLE_KEPT_SECONDS = 3600;

type BackupSpec = NonNullable<Spec["backup"]>;

/** The settings of a cluster's backups, or of its drills. */
export interface Run {
  readonly kind: RunKind;
  readonly backup: BackupSpec;
  /** `spec.backup` or `spec.backup.drill`. */
  readonly settings: BackupSpec | NonNullable<BackupSpec["drill"]>;
  /** The path of `settings` in the resource, for messages. */
  readonly field: string;
  /** Whether to suspend the CronJob, because there is nothing to back up or to restore yet. */
  readonly isSuspended?: boolean;
}

/** Returns the settings of the cluster's backups or drills, or undefined if the spec has none. */
export function runOf({ spec: { backup } }: MetaMasterCluster, kind: RunKind): Run | undefined {
  const settings = kind === "backup" ? backup : backup?.drill;
  const field = kind === "backup" ? "spec.backup" : "spec.backup.drill";
  return backup && settings && { kind, backup, settings, field };
}

/**
 * Returns `<cluster>-backup` or `<cluster>-drill`: the name of the CronJob, and of the
 * ServiceAccount that the operator creates for it.
 */
export function runName({ metadata }: MetaMasterCluster, kind: RunKind): string {
  return `${metadata.name}-${kind}`;
}

/**
 * Builds the objects for backups or drills in the order in which they are applied: a
 * ServiceAccount, unless the user provides one, and the CronJob. `image` is the sidecar's image,
 * unless the spec sets one.
 */
export function runObjects(cluster: MetaMasterCluster, run: Run, image: string): Manifest[] {
  const { name, annotations } = run.settings.serviceAccount;
  const account: Manifest<V1ServiceAccount> = {
    apiVersion: "v1",
    kind: "ServiceAccount",
    metadata: { ...ownedMetadata(cluster, runName(cluster, run.kind)), annotations },
  };
  return [...(name === undefined ? [account] : []), cronJob(cluster, run, image)].map((manifest) =>
    withInheritedMetadata(cluster, manifest),
  );
}

/** Builds the CronJob that runs backups or drills on their schedule, one at a time. */
function cronJob(cluster: MetaMasterCluster, run: Run, image: string): Manifest<V1CronJob> {
  const { kind, settings } = run;
  const history = kind === "drill" ? 1 : 3;
  return {
    apiVersion: "batch/v1",
    kind: "CronJob",
    metadata: ownedMetadata(cluster, runName(cluster, kind)),
    spec: {
      schedule: settings.schedule,
      timeZone: "UTC",
      // Never send `false`, because that would resume a CronJob that a user has suspended.
      ...(run.isSuspended === true ? { suspend: true } : {}),
      concurrencyPolicy: "Forbid",
      successfulJobsHistoryLimit: history,
      failedJobsHistoryLimit: history,
      jobTemplate: jobTemplate(cluster, run, image),
    },
  };
}

/**
 * Builds a Job for one backup or drill outside the schedule. Kubernetes deletes it an hour after it
 * has finished.
 */
export function singleJob(
  cluster: MetaMasterCluster,
  run: Run,
  image: string,
  name: string,
): Manifest<V1Job> & { readonly spec: V1JobSpec } {
  const { metadata, spec } = jobTemplate(cluster, run, image);
  return {
    apiVersion: "batch/v1",
    kind: "Job",
    metadata: { ...ownedMetadata(cluster, name), ...metadata },
    spec: { ...spec, ttlSecondsAfterFinished: SINGLE_KEPT_SECONDS },
  };
}

/** Builds the metadata and spec of a backup or drill Job, which has a deadline and no retries. */
function jobTemplate(cluster: MetaMasterCluster, run: Run, image: string) {
  const { kind, backup, settings } = run;
  const limits =
    "timeout" in settings
      ? {
          activeDeadlineSeconds: Math.ceil(secondsOf(settings.timeout)),
          ttlSecondsAfterFinished: DRILL_KEPT_SECONDS,
        }
      : { activeDeadlineSeconds: BACKUP_SECONDS_MAX };
  const spec: V1JobSpec = {
    ...limits,
    // Don't retry, because that could hide a failure. A drained or preempted pod doesn't count as a
    // failure, and is replaced.
    backoffLimit: 0,
    podFailurePolicy: {
      rules: [
        { action: "Ignore", onPodConditions: [{ type: "DisruptionTarget", status: "True" }] },
      ],
    },
    template: runTemplate(cluster, run, image),
  };

  const metadata = {
    labels: { ...labelsOf(cluster), [RUN_LABEL]: kind },
    annotations: { [STORE_ANNOTATION]: locationOf(backup.bucket) },
  };
  return withInheritedMetadata(cluster, { metadata, spec });
}

/**
 * Builds the pod template of a backup or drill. It gets none of the labels of the members, of
 * `template` or of `inheritedMetadata`, because a Service may select those.
 */
export function runTemplate(
  cluster: MetaMasterCluster,
  run: Run,
  image: string,
): V1PodTemplateSpec {
  const { metadata, spec } = cluster;
  const { kind, settings } = run;
  const isDrill = "check" in settings;
  return {
    metadata: {
      labels: { ...identityLabels(settings), [`${GROUP}/${kind}`]: metadata.name },
      annotations: {
        ...spec.inheritedMetadata.annotations,
        ...(isDrill ? spec.template.metadata?.annotations : {}),
        [CONFIG_ANNOTATION]: runConfig(cluster, run),
        [SETTINGS_ANNOTATION]: JSON.stringify(sidecarSettings(spec)),
      },
    },
    spec: {
      ...(isDrill ? drillPod(spec, image, settings) : backupPod(spec, image)),
      serviceAccountName: settings.serviceAccount.name ?? runName(cluster, kind),
    },
  };
}

/** Returns the YAML text of MetaMaster's configuration file for a backup or drill pod. */
function runConfig({ metadata, spec }: MetaMasterCluster, { kind, backup }: Run): string {
  return stringify({
    cluster: metadata.name,
    dataDirectory: "/unused",
    // A drill never opens the main bucket, but the setting is required.
    bucket: kind === "backup" ? storeSettings(spec.bucket, "main") : { url: "file:///unused-log" },
    databases: spec.databases,
    backup: { bucket: storeSettings(backup.bucket, "backup"), keep: backup.keep },
    settingsFile: SETTINGS_FILE,
  });
}
