import type {
  V1CronJob,
  V1Job,
  V1JobSpec,
  V1PodTemplateSpec,
  V1ServiceAccount,
} from "@kubernetes/client-node";
import { stringify } from "yaml";
import { GROUP } from "../../../../api/src/group.ts";
import { CONFIG_ANNOTATION, RUN_LABEL, STORE_ANNOTATION } from "../../../../api/src/labels.ts";
import type { MetaMasterCluster, RunKind, Spec } from "../../../../crds/src/index.ts";
import { secondsOf } from "../../base/duration.ts";
import type { Manifest } from "../../base/object.ts";
import { inheriting } from "../live-metadata.ts";
import { identityLabels, labelsOf, ownedMetadata } from "../metadata.ts";
import { backupPod, drillPod } from "./run-pods.ts";
import { locationOf, storeSettings } from "./store-access.ts";

/** A pod on a lost node would block the schedule. The next Job keeps what this one has copied. */
const BACKUP_SECONDS_MAX = 12 * 3600;
/** A drill's volume exists for as long as its pod. */
const DRILL_KEPT_SECONDS = 24 * 3600;
const SINGLE_KEPT_SECONDS = 3600;

type BackupSpec = NonNullable<Spec["backup"]>;

/** A kind of run that the spec asks for. */
export interface Run {
  readonly kind: RunKind;
  readonly backup: BackupSpec;
  /** `spec.backup` or `spec.backup.drill`. */
  readonly settings: BackupSpec | NonNullable<BackupSpec["drill"]>;
  readonly field: string;
  /** There is nothing to back up or to restore yet. */
  readonly isSuspended?: boolean;
}

export function runOf({ spec: { backup } }: MetaMasterCluster, kind: RunKind): Run | undefined {
  const settings = kind === "backup" ? backup : backup?.drill;
  const field = kind === "backup" ? "spec.backup" : "spec.backup.drill";
  return backup && settings && { kind, backup, settings, field };
}

/** The name of the CronJob, and of the ServiceAccount that the operator creates for it. */
export function runName({ metadata }: MetaMasterCluster, kind: RunKind): string {
  return `${metadata.name}-${kind}`;
}

/** In the order in which they are applied. `image`: the sidecar's if the spec names none. */
export function runObjects(cluster: MetaMasterCluster, run: Run, image: string): Manifest[] {
  const { name, annotations } = run.settings.serviceAccount;
  const account: Manifest<V1ServiceAccount> = {
    apiVersion: "v1",
    kind: "ServiceAccount",
    metadata: { ...ownedMetadata(cluster, runName(cluster, run.kind)), annotations },
  };
  return [...(name === undefined ? [account] : []), cronJob(cluster, run, image)].map((manifest) =>
    inheriting(cluster, manifest),
  );
}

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
      // `false` would overwrite the value of a user.
      ...(run.isSuspended === true ? { suspend: true } : {}),
      concurrencyPolicy: "Forbid",
      successfulJobsHistoryLimit: history,
      failedJobsHistoryLimit: history,
      jobTemplate: jobTemplate(cluster, run, image),
    },
  };
}

/** A run outside of the schedule. */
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
    // A second attempt could hide a failure. A drained or preempted pod is none.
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
  return inheriting(cluster, { metadata, spec });
}

/** No label of a member, of `template` or of `inheritedMetadata`: a Service may select those. */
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
      },
    },
    spec: {
      ...(isDrill ? drillPod(spec, image, settings.check) : backupPod(spec, image)),
      serviceAccountName: settings.serviceAccount.name ?? runName(cluster, kind),
    },
  };
}

function runConfig({ metadata, spec }: MetaMasterCluster, { kind, backup }: Run): string {
  return stringify({
    cluster: metadata.name,
    dataDirectory: "/unused",
    // A drill never opens the main bucket, but the setting is required.
    bucket: kind === "backup" ? storeSettings(spec.bucket, "main") : { url: "file:///unused-log" },
    databases: spec.databases,
    backup: { bucket: storeSettings(backup.bucket, "backup"), keep: backup.keep },
  });
}
