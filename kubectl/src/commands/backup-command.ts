import type { V1CronJob, V1Job, V1Pod } from "@kubernetes/client-node";
import { BACKUP_NAME_ANNOTATION, RUN_LABEL } from "../../../api/src/labels.ts";
import { SIDECAR_CONTAINER, type RunKind } from "../../../crds/src/index.ts";
import { nameOf } from "../../../operator/src/base/object.ts";
import {
  crashOf,
  endOf,
  failureOf,
  podProblem,
} from "../../../operator/src/controller/backups/job-result.ts";
import { newestPod, podSelectorOf } from "../../../operator/src/kube/job-pods.ts";
import { runName, runOf } from "../../../operator/src/objects/stores/cron-jobs.ts";
import { CHECK_CONTAINER } from "../../../operator/src/objects/stores/run-pods.ts";
import { isStaged } from "../../../sidecar/src/log/staged.ts";
import type { CommandContext } from "../command-context.ts";
import { exitCodes } from "../exit-codes.ts";
import { Failure } from "../failure.ts";
import { findCluster } from "../find-cluster.ts";
import { ApiError, type KubeApi } from "../kube-api.ts";
import { TimeLimit } from "../time-limit.ts";

// Only the Jobs' pods have the backups' Secret, so each of these commands starts a Job.

const POLL_MS = 1000;
const PROGRESS_EVERY_MS = 10_000;
/** How long to wait for the operator to apply a new spec. */
const APPLY_MS_MAX = 20_000;
/** For a Job that only lists or deletes. */
const KEPT_SECONDS = 600;

export interface BackupOptions {
  readonly name?: string;
  readonly verify?: boolean;
  readonly timeout: number;
}

/** `words` follow `metamaster backup`. */
export async function backupCommand(
  context: CommandContext,
  cluster: string,
  words: readonly string[],
  options: BackupOptions,
): Promise<number> {
  const api = await context.api();
  const job = jobOf(await cronJobOf(context, cluster, "backup"));
  const args = [...words, ...flagsOf(options)];
  const [container] = job.spec?.template.spec?.containers ?? [];
  if (container !== undefined)
    container.args = ["backup", ...args, `--output=${context.isJson ? "json" : "text"}`];
  if (args[0] !== "create") makeNoRun(job);
  else await refuseCopy(context, cluster);
  if (options.name !== undefined) job.metadata.annotations[BACKUP_NAME_ANNOTATION] = options.name;
  const { pod } = await runJob(context, { kind: "backup", job }, options.timeout);
  show(context, await logOf(api, pod, SIDECAR_CONTAINER));
  return exitCodes.ok;
}

/** The operator has suspended the CronJob of a copy, because each run also expires backups. */
async function refuseCopy(context: CommandContext, name: string): Promise<void> {
  const { status } = await findCluster(await context.api(), name);
  if ((status?.backup?.since ?? status?.primary) !== undefined) return;
  throw new Failure(
    `${name} doesn't lead a cluster, so the backups in its store may be those of another resource.`,
    "Make the backup where the primary is, or wait until this resource has one.",
  );
}

/** Neither the status nor the CronJob's history has this Job. */
function makeNoRun(job: ReturnType<typeof jobOf>): void {
  delete job.metadata.labels[RUN_LABEL];
  for (const owner of job.metadata.ownerReferences) owner.controller = false;
  Object.assign(job.spec ?? {}, { ttlSecondsAfterFinished: KEPT_SECONDS });
}

/** The log also has the progress, which was on stderr. */
function show({ terminal, isJson }: CommandContext, log: string): void {
  terminal.out(isJson ? (/^\{$[^]*^\}\n/m.exec(log)?.[0] ?? log) : log);
}

/** Shows the plan of a restore in place to a backup. */
export async function planInJob(
  context: CommandContext,
  cluster: string,
  backup: string,
  timeout: number,
): Promise<number> {
  const words = [`--backup=${backup}`, `--output=${context.isJson ? "json" : "text"}`];
  show(context, await restoreInJob(context, cluster, words, timeout));
  return exitCodes.ok;
}

/** Copies a backup into the cluster's bucket (docs/decisions/0067). Returns the key of the copy. */
export async function stageInJob(
  context: CommandContext,
  cluster: string,
  backup: string,
  timeout: number,
): Promise<string> {
  const words = [`--backup=${backup}`, "--yes", "--output=text"];
  const log = await restoreInJob(context, cluster, words, timeout);
  const key = log.split("\n").findLast(isStaged);
  if (key !== undefined) return key;
  throw new Failure(
    `The Job has copied the backup, but its log doesn't say where: ${log.trim()}`,
    "Nothing was changed. Run the same command again.",
  );
}

async function restoreInJob(
  context: CommandContext,
  cluster: string,
  words: readonly string[],
  timeout: number,
): Promise<string> {
  const api = await context.api();
  const job = jobOf(await cronJobOf(context, cluster, "backup"));
  const [container] = job.spec?.template.spec?.containers ?? [];
  if (container !== undefined) container.args = ["restore", "--in-place", "--stage", ...words];
  makeNoRun(job);
  // A copy may take longer than a backup, which continues an earlier one.
  delete job.spec?.activeDeadlineSeconds;
  const { pod } = await runJob(context, { kind: "backup", job, waitsForProgress: true }, timeout);
  return await logOf(api, pod, SIDECAR_CONTAINER);
}

function flagsOf({ name, verify }: BackupOptions): string[] {
  return [
    ...(name === undefined ? [] : [`--name=${name}`]),
    ...(verify === true ? ["--verify"] : []),
  ];
}

export async function drillCommand(
  context: CommandContext,
  cluster: string,
  { timeout }: { readonly timeout: number },
): Promise<number> {
  const api = await context.api();
  const job = jobOf(await cronJobOf(context, cluster, "drill"));
  // Unlike that of `metamaster drill`, this master has a network.
  context.warnOfGoingBack();
  const startSeconds = (await findCluster(api, cluster)).status?.masterStart?.lastSeconds;
  const { name, pod } = await runJob(context, { kind: "drill", job, startSeconds }, timeout);
  const restore = await logOf(api, pod, SIDECAR_CONTAINER, 20);
  const check = await logOf(api, pod, CHECK_CONTAINER, 20);
  context.result(
    { job: name, restore, check },
    () => `${restore}${check}The drill succeeded: the check passed on the newest backup.`,
  );
  return exitCodes.ok;
}

/** Waits for the operator, because a Job with the previous settings would mislead. */
async function cronJobOf(context: CommandContext, name: string, kind: RunKind): Promise<V1CronJob> {
  const { clock } = context;
  const api = await context.api();
  const endMs = clock.monotonicMs() + APPLY_MS_MAX;
  for (;;) {
    const cluster = await findCluster(api, name);
    const { metadata, status } = cluster;
    if (runOf(cluster, kind) === undefined)
      throw new Failure(
        `The cluster ${name} has no ${kind}s.`,
        `Set spec.backup${kind === "drill" ? ".drill" : ""}, as docs/operations/backups.md shows.`,
      );
    if (status?.observedGeneration === metadata.generation) {
      if (status?.[kind]?.state === "Invalid") throw new Failure(status[kind].message ?? "");
      return await api.get(`${batchPath(api)}/cronjobs/${runName(cluster, kind)}`);
    }
    if (clock.monotonicMs() > endMs)
      throw new Failure(
        `The operator has not applied the spec of ${name}.`,
        `Check that it runs. For a ${kind} with the previous settings: kubectl ${api.flags} create job ${kind}-now --from=cronjob/${runName(cluster, kind)}`,
      );
    await clock.sleep(POLL_MS);
  }
}

/** Like `kubectl create job --from`. */
function jobOf({ metadata, spec }: V1CronJob) {
  const { name = "", uid = "" } = metadata ?? {};
  const template = spec?.jobTemplate;
  return {
    apiVersion: "batch/v1",
    kind: "Job",
    metadata: {
      generateName: `${name}-`,
      labels: { ...template?.metadata?.labels },
      annotations: {
        ...template?.metadata?.annotations,
        "cronjob.kubernetes.io/instantiate": "manual",
      } as Record<string, string>,
      ownerReferences: [{ apiVersion: "batch/v1", kind: "CronJob", name, uid, controller: true }],
    },
    spec: template?.spec,
  };
}

interface JobRequest {
  readonly kind: RunKind;
  readonly job: object;
  readonly startSeconds?: number | undefined;
  /** The time limit stands still while the output changes. */
  readonly waitsForProgress?: boolean;
}

/** Resolves only if the Job has succeeded. */
async function runJob(
  context: CommandContext,
  request: JobRequest,
  timeout: number,
): Promise<{ readonly name: string; readonly pod: V1Pod | undefined }> {
  const { clock } = context;
  const api = await context.api();
  const name = nameOf(await api.create<V1Job>(`${batchPath(api)}/jobs`, request.job));
  context.note(`Started the Job ${name}.`);
  const limit = new TimeLimit(clock, timeout);
  let [shown, shownMs] = ["", clock.monotonicMs()];
  let problem: string | undefined;
  while (limit.remainingMs > 0) {
    const job = await api.get<V1Job>(`${batchPath(api)}/jobs/${name}`);
    const end = endOf(job);
    if (end !== undefined) {
      const pod = await podOf(api, job);
      const master = job.spec?.template.spec?.initContainers?.at(-1)?.name;
      const crash = request.kind === "drill" ? crashOf(master, pod) : undefined;
      const cause = end.hasSucceeded ? crash : failureOf(request.kind, end, pod, problem);
      if (cause === undefined) return { name, pod };
      throw new Failure(
        `The Job ${name} failed (${cause.reason}). ${cause.message}`,
        pod && `See: kubectl ${api.flags} logs ${nameOf(pod)} --all-containers --ignore-errors`,
      );
    }
    if (clock.monotonicMs() - shownMs >= PROGRESS_EVERY_MS) {
      const pod = await podOf(api, job);
      problem =
        pod === undefined
          ? (problem ?? `The Job has no pod. See: kubectl ${api.flags} describe job ${name}`)
          : podProblem(pod, clock.wallMs(), request.startSeconds);
      // The deadline of the Job ends a start that never does.
      const isStarting = problem === undefined && isProbed(pod);
      const progress = problem ?? (await progressOf(api, pod));
      const advances =
        request.waitsForProgress === true && problem === undefined && progress !== shown;
      limit.observe(isStarting || advances ? clock.monotonicMs() : undefined);
      if (progress !== shown) context.note(progress);
      [shown, shownMs] = [progress, clock.monotonicMs()];
    }
    await clock.sleep(POLL_MS);
  }
  throw new Failure(
    `The Job ${name} has not ended after ${timeout} s. ${problem ?? ""}`.trim(),
    `It continues. To end it: kubectl ${api.flags} delete job ${name}`,
  );
}

/** The master of a drill runs, and has not passed its startup probe yet. */
function isProbed(pod: V1Pod | undefined): boolean {
  const { initContainerStatuses = [] } = pod?.status ?? {};
  return initContainerStatuses.some(({ state, started }) => state?.running && started === false);
}

/** The last line of the container that started last. */
async function progressOf(api: KubeApi, pod: V1Pod | undefined): Promise<string> {
  const { initContainerStatuses = [], containerStatuses = [] } = pod?.status ?? {};
  const { name } =
    [...initContainerStatuses, ...containerStatuses].findLast(({ state }) => state?.running) ?? {};
  if (name === undefined) return "Waiting for a container to start.";
  return `${name}: ${(await logOf(api, pod, name, 1)).trim() || "running"}`;
}

async function podOf(api: KubeApi, job: V1Job): Promise<V1Pod | undefined> {
  const query = `labelSelector=${encodeURIComponent(podSelectorOf(job))}`;
  return newestPod(await api.list<V1Pod>(`${podsPath(api)}?${query}`));
}

/** A log that can't be read doesn't change the Job's result. */
async function logOf(
  api: KubeApi,
  pod: V1Pod | undefined,
  container: string,
  lines?: number,
): Promise<string> {
  if (pod === undefined) return "The Job's pod is gone, and its output with it.\n";
  const query = `container=${container}${lines === undefined ? "" : `&tailLines=${lines}`}`;
  return await api.text(`${podsPath(api)}/${nameOf(pod)}/log?${query}`).catch((error: unknown) => {
    if (!(error instanceof ApiError)) throw error;
    return `Can't read the output of ${nameOf(pod)}: ${error.message}\n`;
  });
}

function batchPath({ namespace }: KubeApi): string {
  return `/apis/batch/v1/namespaces/${namespace}`;
}

function podsPath({ namespace }: KubeApi): string {
  return `/api/v1/namespaces/${namespace}/pods`;
}
