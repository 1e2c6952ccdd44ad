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
/** A person may add or delete backups. */
const REPEAT_MS = 300_000;

/** What the store of the backups has. `Intact`: the Job did find a cluster in the main prefix. */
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
 * Finds out whether a cluster with an empty prefix has backups. Only the pods of backups can read
 * their store, so it starts one. The code of that backup's error is the answer.
 */
export class BackupCheck {
  readonly #image: string;
  readonly #deps: BackupCheckDeps;
  /** It stays while the next Job runs. `job`: the UID of the ended Job that it comes from. */
  #last:
    | { readonly digest: string; readonly job?: string | undefined; readonly result: CheckResult }
    | undefined;
  #examinedMs = 0;

  constructor(image: string, deps: BackupCheckDeps) {
    this.#image = image;
    this.#deps = deps;
  }

  /** Undefined: no Job with the current settings has a result yet. */
  async resultOf(cluster: MetaMasterCluster, run: Run): Promise<CheckResult | undefined> {
    const { writer } = this.#deps;
    const wanted = this.#manifest(cluster, run);
    const digest = wanted.metadata.annotations?.[CHECKED_ANNOTATION] ?? "";
    if (this.#last?.digest !== digest) this.#last = undefined;
    const job = this.#jobOf(cluster);
    if (job === undefined) await writer.create(wanted);
    else if (
      job.metadata?.annotations?.[CHECKED_ANNOTATION] !== digest ||
      (await this.#read(job, run, digest))
    )
      await writer.delete(job);
    return this.#last?.result;
  }

  /** The prefix has a cluster, so the result doesn't hold for the next time that it is empty. */
  async end(cluster: MetaMasterCluster): Promise<void> {
    this.#last = undefined;
    const job = this.#jobOf(cluster);
    if (job !== undefined) await this.#deps.writer.delete(job);
  }

  /** Returns whether it is time for the next Job. */
  async #read(job: V1Job, run: Run, digest: string): Promise<boolean> {
    const { lookup, clock } = this.#deps;
    const nowMs = clock.wallMs();
    const end = endOf(job);
    if (end === undefined) {
      if (nowMs - Math.max(Date.parse(createdAt(job)), this.#examinedMs) < EXAMINE_EVERY_MS)
        return false;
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
    if (this.#last === undefined || this.#last.job !== uid)
      this.#last = {
        digest,
        job: uid,
        result: resultOf(job, end, await lookup.podOfJob(job), run),
      };
    return this.#last.result.type === "Error" && ageMs >= RETRY_MS;
  }

  #jobOf(cluster: MetaMasterCluster): V1Job | undefined {
    return this.#deps.store.get("Job", checkName(cluster), namespaceOf(cluster));
  }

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

function checkName(cluster: MetaMasterCluster): string {
  return `${runName(cluster, "backup")}-check`;
}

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
      ? `Its Job did not end within ${DEADLINE_SECONDS} s. See: kubectl describe job ${nameOf(job)}`
      : failureOf("backup", end, pod, undefined, backup.bucket).message;
  return { type: "Error", message };
}
