import type { V1Job, V1Pod } from "@kubernetes/client-node";
import {
  BACKUP_NAME_ANNOTATION,
  CLUSTER_LABEL,
  RUN_LABEL,
  STORE_ANNOTATION,
} from "../../../../api/src/labels.ts";
import {
  runKinds,
  type MetaMasterCluster,
  type RunKind,
  type RunStatus,
  type Status,
} from "../../../../crds/src/index.ts";
import type { Clock } from "../../../../sidecar/src/base/clock.ts";
import { messageOf } from "../../../../sidecar/src/base/errors.ts";
import type { Logger } from "../../../../sidecar/src/base/logger.ts";
import { digestOf } from "../../base/digest.ts";
import { kubernetesTime } from "../../base/duration.ts";
import { keyOf, nameOf, type Manifest } from "../../base/object.ts";
import { apiMessage, RejectedError } from "../../kube/api-errors.ts";
import type { ApiLookup } from "../../kube/api-lookup.ts";
import { createdAt } from "../../kube/job-pods.ts";
import type { ObjectStore } from "../../kube/object-store.ts";
import type { Writer } from "../../kube/writer.ts";
import { hasSnapshot } from "../../members/member.ts";
import { namespaceOf, selectorLabels } from "../../objects/metadata.ts";
import {
  runName,
  runObjects,
  runOf,
  runTemplate,
  singleJob,
  type Run,
} from "../../objects/stores/cron-jobs.ts";
import { locationOf } from "../../objects/stores/store-access.ts";
import { refuseForeignObjects } from "../apply.ts";
import type { ClusterState } from "../cluster-state.ts";
import { isLedElsewhere } from "../conditions/no-primary.ts";
import { RetryBackoff } from "../retry-backoff.ts";
import { crashOf, endOf, failureOf, podProblem, type JobEnd } from "./job-result.ts";
import { nextStartMs, settingsError } from "./run-settings.ts";
import { stateOf, type RunFacts } from "./run-state.ts";

/** The longest grace period before a backup or drill that is late counts as missed. */
const LATE_MS_MAX = 3_600_000;
/**
 * The shortest grace period, because a pod may need this long to start. Between the two limits, the
 * grace period is one period of the schedule.
 */
const LATE_MS_MIN = 180_000;
/** A Job whose pod is not ready is examined this often, and not before it has this age. */
const EXAMINE_EVERY_MS = 15_000;
const PROBLEM_CHARS_MAX = 1000;
const ISOLATION_REFUSED =
  "Its master can't be cut off from the network, which takes an init container with NET_ADMIN. Allow that container, or isolate the pod with a NetworkPolicy and then set spec.backup.drill.network: Open (docs/operations/backups.md#how-a-drill-differs-from-a-member). Kubernetes refuses its pod";

type Results = Pick<RunStatus, "lastSuccess" | "lastFailure">;

export interface BackupsDeps {
  readonly store: Pick<ObjectStore, "get" | "current" | "listOf">;
  readonly writer: Pick<Writer, "apply" | "checkOwner" | "create" | "delete">;
  readonly lookup: Pick<ApiLookup, "podOfJob" | "dryRunCreate" | "pod" | "lease">;
  readonly clock: Pick<Clock, "monotonicMs" | "wallMs">;
  readonly logger: Logger;
}

/**
 * Maintains the CronJobs for one cluster's backups and drills, and finds out what their Jobs have
 * done. Both are handled alike, and the code calls either one a "run".
 */
export class Backups {
  readonly #image: string;
  readonly #deps: BackupsDeps;
  readonly #backoffs: Readonly<Record<RunKind, RetryBackoff>>;
  readonly #examinedMs = { backup: -Infinity, drill: -Infinity };

  /** `image` is the sidecar's image, unless the spec sets one. */
  constructor(image: string, deps: BackupsDeps) {
    this.#image = image;
    this.#deps = deps;
    this.#backoffs = { backup: new RetryBackoff(deps.clock), drill: new RetryBackoff(deps.clock) };
  }

  /**
   * Applies or deletes the CronJobs, starts the first backup, and deletes a stuck one. Returns the
   * new `status.backup` and `status.drill`. While the cluster is being deleted, it changes nothing
   * and returns the previous status. A failed request doesn't throw, because a problem with the
   * backups must not stop the reconciliation of the members.
   */
  async reconcile(
    { cluster, members }: Pick<ClusterState, "cluster" | "members">,
    founding: Status["founding"],
  ): Promise<Pick<Status, RunKind>> {
    const statuses: Pick<Status, RunKind> = {};
    if (cluster.metadata.deletionTimestamp !== undefined) return cluster.status ?? statuses;

    for (const kind of runKinds) {
      // Until this cluster has made a backup, a drill would fail, or test another cluster's
      // backups.
      const isSuspended =
        founding !== undefined ||
        !ownsBackups({ cluster, members }) ||
        (kind === "drill" && statuses.backup?.lastSuccess === undefined);
      const asked = runOf(cluster, kind);
      const run = asked && { ...asked, isSuspended };
      const rejection = await this.#apply(cluster, kind, run);
      if (run === undefined) continue;

      const facts = await this.#factsOf(cluster, run, statuses.backup?.lastSuccess?.time);
      const isStarted = rejection === undefined && kind === "backup" && !isSuspended;
      const error = isStarted
        ? await this.#startOrDeleteJob(cluster, run, facts, hasSnapshot(members))
        : rejection;
      statuses[kind] = {
        ...facts,
        ...(error === undefined
          ? stateOf(kind, facts, this.#deps.clock.wallMs())
          : { state: "Invalid", message: error }),
      };
    }
    return statuses;
  }

  /**
   * Applies the CronJob and the other objects of a backup or drill, or deletes the CronJob if `run`
   * is undefined. Returns a message if the settings are invalid or a request fails. An existing
   * CronJob then stays as it is.
   */
  async #apply(
    cluster: MetaMasterCluster,
    kind: RunKind,
    run: Run | undefined,
  ): Promise<string | undefined> {
    const { store, writer, clock } = this.#deps;
    const backoff = this.#backoffs[kind];
    const request = String(cluster.metadata.generation);
    const known = backoff.rejectionOf(request);
    if (known !== undefined) return known;

    try {
      if (run === undefined) {
        const old = store.get("CronJob", runName(cluster, kind), namespaceOf(cluster));
        if (old?.metadata?.labels?.[CLUSTER_LABEL] === cluster.metadata.name) {
          await writer.delete(old);
        }
        return undefined;
      }

      const invalid = settingsError(cluster, run, clock.wallMs());
      if (invalid !== undefined) return invalid;
      const manifests = runObjects(cluster, run, this.#image);
      await refuseForeignObjects(manifests, this.#deps);
      for (const manifest of manifests) await writer.apply(manifest, store.current(manifest));
      backoff.reset();
      return undefined;
    } catch (error) {
      const cause =
        error instanceof RejectedError
          ? error.message
          : `Can't apply the CronJob, retrying: ${apiMessage(error) ?? messageOf(error)}`;
      const message = cause.slice(0, PROBLEM_CHARS_MAX);
      backoff.recordRejection(request, message);
      return message;
    }
  }

  /**
   * Creates a Job for the first backup if the cluster `hasData`, so that a mistake shows at once,
   * or deletes a stuck Job once the next one is due. It does either only after the status has
   * recorded the reason. Returns a message if the API server rejects the request, and only logs
   * other errors.
   */
  async #startOrDeleteJob(
    cluster: MetaMasterCluster,
    run: Run,
    { store, since, active, lastSuccess, lastFailure }: RunFacts,
    hasData: boolean,
  ): Promise<string | undefined> {
    const { writer, clock } = this.#deps;
    const before = cluster.status?.backup;
    if (before?.store !== store || before.since !== since) return undefined;

    const isFirst = hasData && (active ?? lastSuccess ?? lastFailure) === undefined;
    const isStuck = active?.problem !== undefined && before.active?.problem !== undefined;
    const stuck = isStuck
      ? this.#deps.store.get("Job", active.job, namespaceOf(cluster))
      : undefined;
    const nextMs = stuck && nextStartMs(run.settings.schedule, Date.parse(createdAt(stuck)));

    const id = digestOf([cluster.metadata.uid, store, since]).slice(0, 5);
    try {
      if (isFirst) {
        await writer.create(
          singleJob(cluster, run, this.#image, `${runName(cluster, "backup")}-${id}`),
        );
      } else if (stuck !== undefined && clock.wallMs() >= (nextMs ?? Infinity)) {
        await writer.delete(stuck);
      }
      return undefined;
    } catch (error) {
      if (error instanceof RejectedError) return error.message.slice(0, PROBLEM_CHARS_MAX);
      this.#deps.logger.warn({ err: error, key: keyOf(cluster) }, "Can't write a Job, retrying");
      return undefined;
    }
  }

  /**
   * Collects what is known about the backups or drills: the running Job, the last success and
   * failure, and when the next success is due. It merges the Jobs with the previous status, because
   * Jobs are deleted after a while. `backedUpAt` is the time of the last successful backup. For a
   * suspended run it returns only the store and the schedule, so earlier results are dropped.
   */
  async #factsOf(
    cluster: MetaMasterCluster,
    run: Run,
    backedUpAt: string | undefined,
  ): Promise<RunFacts> {
    const { kind, backup, settings } = run;
    const { schedule } = settings;
    const store = locationOf(backup.bucket);
    if (run.isSuspended === true) return { store, schedule };

    const now = kubernetesTime(this.#deps.clock.wallMs());
    const before = cluster.status?.[kind]?.store === store ? cluster.status[kind] : undefined;
    const wasSuspended = before !== undefined && before.since === undefined;
    const countsFrom = wasSuspended ? earlier(now, backedUpAt) : before?.countsFrom;
    const fromMs = Date.parse(countsFrom ?? cluster.metadata.creationTimestamp ?? "");

    const jobs = this.#deps.store
      .listOf("Job", cluster)
      .filter((job) => isRunOf(job, kind, store, fromMs))
      .toSorted((a, b) => Date.parse(createdAt(a)) - Date.parse(createdAt(b)));
    const results = await this.#withCompleted(cluster, kind, jobs, before);
    const { lastSuccess } = results;
    // A new schedule doesn't make up for a missed run.
    const isKept =
      before !== undefined && (before.schedule === schedule || before.state === "Missed");
    const since = (isKept ? before.since : undefined) ?? now;
    return {
      store,
      schedule,
      since,
      countsFrom,
      dueBy: dueBy(schedule, since, lastSuccess),
      active: await this.#examineActiveJob(cluster, run, jobs, before?.active),
      lastSuccess,
      lastFailure: await this.#lastFailure(run, jobs, { active: before?.active, ...results }),
    };
  }

  /**
   * Returns the given results, updated with the newest completed Job. For a drill it reads the
   * Job's pod, and counts the Job as a failure if the master has crashed.
   */
  async #withCompleted(
    { spec }: MetaMasterCluster,
    kind: RunKind,
    jobs: readonly V1Job[],
    { lastSuccess, lastFailure }: Results = {},
  ): Promise<Results> {
    const known = { lastSuccess, lastFailure };
    const completed = latestFinishedJob(jobs, true, lastSuccess);
    if (completed === undefined) return known;

    const { job, end } = completed;
    const result = { job: nameOf(job), time: end.time };
    if (kind === "drill") {
      if (latestFinishedJob([job], true, lastFailure) === undefined) return known;
      try {
        const crash = crashOf(spec.masterContainer, await this.#deps.lookup.podOfJob(job));
        if (crash !== undefined) return { lastSuccess, lastFailure: { ...result, ...crash } };
      } catch (error) {
        this.#warn(job, error);
        return known;
      }
    }
    return { lastFailure, lastSuccess: { ...result, startTime: createdAt(job) } };
  }

  /**
   * Returns the latest failure: a newly failed Job with the cause read from its pod, a stuck Job
   * that was deleted, or else the failure in `before`.
   */
  async #lastFailure(
    { kind, backup }: Run,
    jobs: readonly V1Job[],
    before: Pick<RunStatus, "active" | "lastFailure">,
  ): Promise<RunStatus["lastFailure"]> {
    // Named backups don't count. The user who asked for one sees its failure, and a name that is
    // already taken must raise no alert.
    const unnamed = jobs.filter(({ metadata }) => !metadata?.annotations?.[BACKUP_NAME_ANNOTATION]);
    const { job, end } = latestFinishedJob(unnamed, false, before.lastFailure) ?? {};
    if (job === undefined || end === undefined) {
      const { job: name = "", problem } = before.active ?? {};
      if (problem === undefined || jobs.some((each) => nameOf(each) === name)) {
        return before.lastFailure;
      }
      // Otherwise the deletion of a stuck Job would bring back the last success.
      const time = kubernetesTime(this.#deps.clock.wallMs());
      const message = `It was deleted. ${problem}`.slice(0, PROBLEM_CHARS_MAX);
      return { job: name, time, reason: "PodFailed", message };
    }

    const problem = before.active?.job === nameOf(job) ? before.active.problem : undefined;
    const pod = await this.#deps.lookup.podOfJob(job).catch((error) => this.#warn(job, error));
    return {
      job: nameOf(job),
      time: end.time,
      ...failureOf(kind, end, pod, problem, backup.bucket),
    };
  }

  /**
   * Returns the oldest unfinished Job, and why it is stuck if it is. To find that out, it examines
   * a pod that is not ready, at most every 15 s. Returns undefined if all Jobs have finished.
   */
  async #examineActiveJob(
    cluster: MetaMasterCluster,
    run: Run,
    jobs: readonly V1Job[],
    before: RunStatus["active"],
  ): Promise<RunStatus["active"]> {
    const { clock, lookup } = this.#deps;
    const job = jobs.find((each) => endOf(each) === undefined);
    if (job === undefined) return undefined;
    const known = before?.job === nameOf(job) ? before : { job: nameOf(job) };
    if ((job.status?.ready ?? 0) > 0) return { job: known.job };

    const isEnding = job.status?.conditions?.some(({ status }) => status === "True") === true;
    const isNew = clock.wallMs() - Date.parse(createdAt(job)) < EXAMINE_EVERY_MS;
    const isDue = clock.monotonicMs() - this.#examinedMs[run.kind] >= EXAMINE_EVERY_MS;
    if (isEnding || isNew || !isDue) return known;
    this.#examinedMs[run.kind] = clock.monotonicMs();

    try {
      const pod = await lookup.podOfJob(job);
      const problem =
        pod === undefined
          ? await this.#whyNoPod(cluster, run)
          : podProblem(pod, clock.wallMs(), cluster.status?.masterStart?.lastSeconds);
      return { job: known.job, problem };
    } catch (error) {
      this.#warn(job, error);
      return known;
    }
  }

  /**
   * Returns why Kubernetes refuses the pod of a backup or drill, or undefined if it doesn't. If the
   * isolation of a drill is the only cause, the message has the ways out.
   */
  async #whyNoPod(cluster: MetaMasterCluster, run: Run): Promise<string | undefined> {
    const refusal = await this.#dryRunPod(cluster, run);
    if (refusal === undefined) return undefined;

    const { settings } = run;
    const isIsolationRefused =
      "network" in settings &&
      settings.network === "Isolated" &&
      (await this.#dryRunPod(cluster, { ...run, settings: { ...settings, network: "Open" } })) ===
        undefined;
    const what = isIsolationRefused ? ISOLATION_REFUSED : "Kubernetes refuses its pod";
    return `${what}: ${refusal}`.slice(0, PROBLEM_CHARS_MAX);
  }

  /**
   * Creates the pod of a backup or drill in a dry run. Returns why Kubernetes refuses it, such as a
   * quota or Pod Security, or undefined if it is accepted.
   */
  async #dryRunPod(cluster: MetaMasterCluster, run: Run): Promise<string | undefined> {
    const { metadata, spec = { containers: [] } } = runTemplate(cluster, run, this.#image);
    const pod: Manifest<V1Pod> = {
      apiVersion: "v1",
      kind: "Pod",
      metadata: {
        ...metadata,
        name: runName(cluster, run.kind),
        namespace: namespaceOf(cluster),
        // The admission policy requires the cluster's labels, even in a dry run.
        labels: { ...metadata?.labels, ...selectorLabels(cluster) },
      },
      spec,
    };
    const { refusal } = await this.#deps.lookup.dryRunCreate(pod);
    return refusal;
  }

  /** Logs a warning that the pod of a Job can't be read. */
  #warn(job: V1Job, error: unknown): undefined {
    this.#deps.logger.warn({ err: error, key: keyOf(job) }, "Can't read the pod of a Job");
  }
}

/**
 * Returns whether this resource may run the cluster's backups. It may if it has had the primary,
 * and has not seen a primary elsewhere since. A copy of the resource in another namespace has the
 * same bucket and timeline, so it would expire the original's backups by its own `keep`.
 */
function ownsBackups({ cluster, members }: Pick<ClusterState, "cluster" | "members">): boolean {
  if (hasSnapshot(members)) return true;
  const { backup, lastSnapshot } = cluster.status ?? {};
  // Without members, only the status remembers it. `since` is unset during a suspension.
  return !members.some(isLedElsewhere) && (backup ? backup.since : lastSnapshot) !== undefined;
}

/** Returns the earlier of two timestamps. */
function earlier(time: string, other = time): string {
  return Date.parse(other) < Date.parse(time) ? other : time;
}

/**
 * Returns whether a Job is of this kind, uses this store, and was not created before `fromMs`.
 * Older Jobs belong to a lost cluster, or to an earlier resource with the same name.
 */
function isRunOf(job: V1Job, kind: RunKind, store: string, fromMs: number): boolean {
  const { labels, annotations } = job.metadata ?? {};
  const isOlder = Date.parse(createdAt(job)) < fromMs;
  return labels?.[RUN_LABEL] === kind && annotations?.[STORE_ANNOTATION] === store && !isOlder;
}

/**
 * Returns the latest Job that succeeded, or that failed if `hasSucceeded` is false. Only Jobs that
 * finished after `known.time` count.
 */
function latestFinishedJob(
  jobs: readonly V1Job[],
  hasSucceeded: boolean,
  known: { readonly time: string } | undefined,
): { readonly job: V1Job; readonly end: JobEnd } | undefined {
  const knownMs = known === undefined ? -Infinity : Date.parse(known.time);
  return jobs
    .flatMap((job) => {
      const end = endOf(job);
      return end?.hasSucceeded === hasSucceeded && Date.parse(end.time) > knownMs
        ? { job, end }
        : [];
    })
    .toSorted((a, b) => Date.parse(b.end.time) - Date.parse(a.end.time))[0];
}

/**
 * Computes the time by which the next backup or drill must succeed, or else it counts as missed.
 * That is its scheduled start, plus the duration of the last success, plus a grace period.
 * Undefined: the schedule has no next start.
 */
export function dueBy(
  schedule: string,
  since: string,
  lastSuccess: RunStatus["lastSuccess"],
): string | undefined {
  const [startMs = 0, endMs = 0] = [lastSuccess?.startTime, lastSuccess?.time].map((time) =>
    time === undefined ? 0 : Date.parse(time),
  );
  const nextMs = nextStartMs(schedule, Math.max(Date.parse(since), endMs));
  if (nextMs === undefined) return undefined;
  // The first backup gets the longest grace period, because it copies all data.
  const periodMs = lastSuccess && (nextStartMs(schedule, nextMs) ?? Infinity) - nextMs;
  const lateMs = Math.min(Math.max(periodMs ?? Infinity, LATE_MS_MIN), LATE_MS_MAX);
  return kubernetesTime(nextMs + endMs - startMs + lateMs);
}
