import type { V1Job, V1Pod } from "@kubernetes/client-node";
import { GROUP } from "../../../../api/src/group.ts";
import { RUN_LABEL } from "../../../../api/src/labels.ts";
import type { MetaMasterCluster } from "../../../../crds/src/index.ts";
import type { Clock } from "../../../../sidecar/src/base/clock.ts";
import { digestOf } from "../../base/digest.ts";
import { nameOf, type Manifest } from "../../base/object.ts";
import type { ApiLookup } from "../../kube/api-lookup.ts";
import { createdAt } from "../../kube/job-pods.ts";
import type { ObjectStore } from "../../kube/object-store.ts";
import type { Writer } from "../../kube/writer.ts";
import { namespaceOf } from "../../objects/metadata.ts";
import { runName, singleJob, type Run } from "../../objects/stores/cron-jobs.ts";
import { commandError, endOf, failureOf, podProblem, type JobEnd } from "../backups/job-result.ts";

/** On the Job: a digest of the resource and the settings that its result is about. */
const CHECKED_ANNOTATION = `${GROUP}/checked`;
const DEADLINE_SECONDS = 300;
const EXAMINE_EVERY_MS = 15_000;
const RETRY_MS = 15_000;
/** How often the check is repeated, because a person may add or delete backups. */
const REPEAT_MS = 300_000;

/**
 * What the check found in the backup store. `Intact` means that the cluster's own prefix was not
 * empty after all.
 */
export type CheckResult =
  | { readonly type: "None" | "Intact" }
  | { readonly type: "Backups"; readonly newest: string | undefined; readonly timeMs: number }
  | { readonly type: "Error"; readonly message: string };

export interface BackupCheckDeps {
  readonly store: Pick<ObjectStore, "get">;
  readonly writer: Pick<Writer, "create" | "delete">;
  readonly lookup: Pick<ApiLookup, "podOfJob">;
  readonly clock: Pick<Clock, "wallMs">;
}

/**
 * Finds out whether a cluster with an empty prefix has backups. Only backup pods can read the
 * backup store, so this class starts a backup Job. That backup fails because the prefix is empty,
 * and its error code says whether earlier backups exist.
 */
export class BackupCheck {
  readonly #image: string;
  readonly #deps: BackupCheckDeps;
  /** The last result, kept while the next Job runs. `job` is the UID of its finished Job. */
  #last:
    | { readonly digest: string; readonly job?: string | undefined; readonly result: CheckResult }
    | undefined;
  #examinedMs = 0;

  constructor(image: string, deps: BackupCheckDeps) {
    this.#image = image;
    this.#deps = deps;
  }

  /**
   * Advances the check: creates its Job, reads the Job's result, or deletes a Job that is outdated
   * or due to be repeated. Returns the latest result for the current settings, or undefined if
   * there is none yet.
   */
  async advanceCheck(cluster: MetaMasterCluster, run: Run): Promise<CheckResult | undefined> {
    const { writer } = this.#deps;
    const wanted = this.#manifest(cluster, run);
    const digest = wanted.metadata.annotations?.[CHECKED_ANNOTATION] ?? "";
    if (this.#last?.digest !== digest) this.#last = undefined;

    const job = this.#jobOf(cluster);
    if (job === undefined) {
      await writer.create(wanted);
    } else {
      const isOutdated = job.metadata?.annotations?.[CHECKED_ANNOTATION] !== digest;
      const mustRepeat = isOutdated || (await this.#examineJob(job, run, digest));
      if (mustRepeat) await writer.delete(job);
    }
    return this.#last?.result;
  }

  /**
   * Deletes the check's Job and forgets its result. Call it once the prefix has a cluster, because
   * the result won't hold the next time that the prefix is empty.
   */
  async end(cluster: MetaMasterCluster): Promise<void> {
    this.#last = undefined;
    const job = this.#jobOf(cluster);
    if (job !== undefined) await this.#deps.writer.delete(job);
  }

  /**
   * Remembers the result of a finished Job, or why a running one is stuck. Returns whether the Job
   * should be deleted so that the check is repeated.
   */
  async #examineJob(job: V1Job, run: Run, digest: string): Promise<boolean> {
    const { lookup, clock } = this.#deps;
    const nowMs = clock.wallMs();
    const end = endOf(job);
    if (end === undefined) {
      if (nowMs - Math.max(Date.parse(createdAt(job)), this.#examinedMs) < EXAMINE_EVERY_MS) {
        return false;
      }
      this.#examinedMs = nowMs;
      const pod = await lookup.podOfJob(job);
      const message =
        pod === undefined
          ? `Its Job has no pod. See: kubectl describe job ${nameOf(job)}`
          : podProblem(pod, nowMs);
      if (message !== undefined) this.#last = { digest, result: { type: "Error", message } };
      return false;
    }

    const ageMs = nowMs - Date.parse(end.time);
    if (ageMs >= REPEAT_MS) return true;
    const uid = job.metadata?.uid;
    if (this.#last === undefined || this.#last.job !== uid) {
      this.#last = {
        digest,
        job: uid,
        result: resultOf(job, end, await lookup.podOfJob(job), run),
      };
    }
    return this.#last.result.type === "Error" && ageMs >= RETRY_MS;
  }

  /** Returns the check's Job from the cache, if it exists. */
  #jobOf(cluster: MetaMasterCluster): V1Job | undefined {
    return this.#deps.store.get("Job", checkName(cluster), namespaceOf(cluster));
  }

  /** Builds the check's Job: a backup Job with a short deadline and a digest of its settings. */
  #manifest(cluster: MetaMasterCluster, run: Run): Manifest<V1Job> {
    const { metadata, spec, ...job } = singleJob(cluster, run, this.#image, checkName(cluster));
    const digest = digestOf([cluster.metadata.uid, spec.template]);
    return {
      ...job,
      metadata: {
        ...metadata,
        labels: { ...metadata.labels, [RUN_LABEL]: "check" },
        annotations: { ...metadata.annotations, [CHECKED_ANNOTATION]: digest },
      },
      spec: { ...spec, activeDeadlineSeconds: DEADLINE_SECONDS },
    };
  }
}

/** Returns the name of the Job that checks for backups. */
function checkName(cluster: MetaMasterCluster): string {
  return `${runName(cluster, "backup")}-check`;
}

/** Derives the result of the check from its finished Job and the error code in the Job's pod. */
function resultOf(job: V1Job, end: JobEnd, pod: V1Pod | undefined, { backup }: Run): CheckResult {
  if (end.hasSucceeded) return { type: "Intact" };
  const { code, details = {} } = commandError(pod) ?? {};
  if (code === "ClusterNotFounded") return { type: "None" };
  if (code === "HistoryLost") {
    const { backup: id, time } = details;
    const newest = typeof id === "string" ? id.slice(0, 64) : undefined;
    return { type: "Backups", newest, timeMs: typeof time === "string" ? Date.parse(time) : NaN };
  }

  const message =
    end.reason === "DeadlineExceeded"
      ? `Its Job did not finish within ${DEADLINE_SECONDS} s. See: kubectl describe job ${nameOf(job)}`
      : failureOf("backup", end, pod, undefined, backup.bucket).message;
  return { type: "Error", message };
}
