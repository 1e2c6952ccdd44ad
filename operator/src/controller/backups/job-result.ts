import type { V1ContainerStatus, V1Job, V1Pod } from "@kubernetes/client-node";
import * as z from "zod";
import { SIDECAR_CONTAINER, type RunKind, type RunStatus } from "../../../../crds/src/index.ts";
import { tryParseJson } from "../../../../sidecar/src/base/text/json.ts";
import { nameOf } from "../../base/object.ts";
import { createdAt } from "../../kube/job-pods.ts";
import type { Store } from "../../objects/stores/store-access.ts";
import { CHECK_CONTAINER, DATABASES_CONTAINER } from "../../objects/stores/run-pods.ts";

// What a Job and its pod say about a run. The kubectl plugin uses it, too.

const LOG_CHARS_MAX = 700;
const MESSAGE_CHARS_MAX = 1024;
/** A volume may have to be provisioned, and an image pulled. */
const START_MS_MAX = 5 * 60_000;
const STARTING: ReadonlySet<string> = new Set(["PodInitializing", "ContainerCreating"]);

export interface JobEnd {
  readonly hasSucceeded: boolean;
  readonly time: string;
  readonly reason: string | undefined;
}

/**
 * Reads from a Job's conditions when it ended, and whether it succeeded. Undefined: the Job has not
 * ended.
 */
export function endOf({ status }: V1Job): JobEnd | undefined {
  const found = status?.conditions?.find(
    (each) => each.status === "True" && ["Complete", "Failed"].includes(each.type),
  );
  if (found === undefined) return undefined;
  const time = String(found.lastTransitionTime ?? status?.startTime);
  return { hasSucceeded: found.type === "Complete", time, reason: found.reason };
}

type Cause = Pick<NonNullable<RunStatus["lastFailure"]>, "reason" | "message">;

function failure(reason: string, message: string): Cause {
  return { reason, message: message.slice(0, MESSAGE_CHARS_MAX) };
}

/**
 * Explains why the Job of a backup or a drill has failed. `problem`: what was seen while the Job
 * ran. Kubernetes deletes the pod at the deadline.
 */
export function failureOf(
  kind: RunKind,
  end: JobEnd,
  pod: V1Pod | undefined,
  problem: string | undefined,
  store?: Store,
): Cause {
  if (end.reason === "DeadlineExceeded") {
    const limit = kind === "drill" ? "spec.backup.drill.timeout" : "12 hours";
    return failure(end.reason, `It did not end within ${limit}. ${problem ?? ""}`.trim());
  }
  // The master comes last: it is stopped, often with an error, when the check has ended.
  const { containerStatuses = [], initContainerStatuses = [] } = pod?.status ?? {};
  const databases = initContainerStatuses.filter(({ name }) => name === DATABASES_CONTAINER);
  const failed = [...databases, ...containerStatuses, ...initContainerStatuses].find(
    ({ state }) => (state?.terminated?.exitCode ?? 0) !== 0,
  );
  if (failed === undefined)
    return failure("PodFailed", pod?.status?.message ?? problem ?? "Its pod is gone.");
  const reasons: Readonly<Record<string, string>> = {
    [SIDECAR_CONTAINER]: kind === "drill" ? "RestoreFailed" : "BackupFailed",
    [DATABASES_CONTAINER]: "CheckFailed",
    [CHECK_CONTAINER]: "CheckFailed",
  };
  const advice = store && secretAdvice(pod, store);
  return failure(reasons[failed.name] ?? "PodFailed", `${exitText(failed)} ${advice ?? ""}`.trim());
}

/**
 * Why a drill whose Job is complete has failed nevertheless. The kubelet restarts the master, which
 * may then start on files that its first run has changed.
 */
export function crashOf(master: string | undefined, pod: V1Pod | undefined): Cause | undefined {
  const status = pod?.status?.initContainerStatuses?.find(({ name }) => name === master);
  if (status === undefined || status.restartCount === 0) return undefined;
  const crash = exitText({ ...status, state: {} });
  return failure("PodFailed", `The check passed, but the master had crashed before. ${crash}`);
}

/**
 * Why the pod of a running Job doesn't get ahead; undefined: nothing is known to be wrong.
 * `startSeconds`: how long the master's last start took on a member.
 */
export function podProblem(pod: V1Pod, nowMs: number, startSeconds = 0): string | undefined {
  return problemOf(pod, nowMs, startSeconds)?.slice(0, MESSAGE_CHARS_MAX);
}

function problemOf(pod: V1Pod, nowMs: number, startSeconds: number): string | undefined {
  const { conditions, containerStatuses = [], initContainerStatuses = [] } = pod.status ?? {};
  const all = [...initContainerStatuses, ...containerStatuses];
  for (const status of all) {
    const { reason, message = "" } = status.state?.waiting ?? {};
    if (status.restartCount > 0 && status.started !== true) return exitText(status);
    if (reason !== undefined && !STARTING.has(reason))
      return `Container ${status.name} can't start: ${reason}: ${message}`;
  }
  const isLate = (time: unknown, extraMs = 0): boolean =>
    nowMs - Date.parse(String(time)) > START_MS_MAX + extraMs;
  const scheduled = conditions?.find(({ type }) => type === "PodScheduled");
  // Each drill is unschedulable for a moment, until its volume's claim exists.
  if (scheduled?.status === "False" && nowMs - Date.parse(createdAt(pod)) > START_MS_MAX / 5)
    return `Its pod can't be scheduled: ${scheduled.message ?? ""}`;
  const describe = `See: kubectl describe pod ${nameOf(pod)}`;
  if (all.every(({ state }) => state?.waiting !== undefined) && isLate(createdAt(pod)))
    return `Its pod has not started. ${describe}`;
  const unready = all.find(({ state, started }) => state?.running && started === false);
  return unready !== undefined && isLate(unready.state?.running?.startedAt, 2 * startSeconds * 1000)
    ? `Container ${unready.name} has not passed its probe yet. ${describe}`
    : undefined;
}

function exitText({ name, state, lastState }: V1ContainerStatus): string {
  const { exitCode, reason, message = "" } = state?.terminated ?? lastState?.terminated ?? {};
  const reported = errorIn(message);
  const own = reported
    ? `${reported.message} ${reported.hint} (${reported.code})`
    : message.split(/^error: /m).at(-1);
  const error = name === SIDECAR_CONTAINER || name === DATABASES_CONTAINER ? own : undefined;
  const log = error === undefined || error === message ? undefined : error.slice(0, LOG_CHARS_MAX);
  const text = (log ?? message.slice(-LOG_CHARS_MAX)).trim().replaceAll(/\s*\n\s*/g, "; ");
  const how = reason === "OOMKilled" ? "ran out of memory" : `ended with exit code ${exitCode}`;
  return `Container ${name} ${how}${text === "" ? "." : `: ${text}`}`;
}

const errorOutput = z.object({
  error: z.object({
    code: z.string(),
    message: z.string(),
    hint: z.string(),
    details: z.record(z.string(), z.unknown()).optional(),
  }),
});

type CommandError = z.output<typeof errorOutput>["error"];

/** The error with which a backup's command has ended. The kubelet keeps the end of its log. */
export function commandError(pod: V1Pod | undefined): CommandError | undefined {
  const status = pod?.status?.containerStatuses?.find(({ name }) => name === SIDECAR_CONTAINER);
  return errorIn(status?.state?.terminated?.message ?? "");
}

function errorIn(log: string): CommandError | undefined {
  return errorOutput.safeParse(tryParseJson(/^\{$[^]*^\}$/m.exec(log)?.[0] ?? "")).data?.error;
}

/** The command knows only the files of a Secret, and the operator may not read Secrets. */
function secretAdvice(pod: V1Pod | undefined, store: Store): string | undefined {
  const fields: Readonly<Record<string, Store["credentials"]>> = {
    BucketAccessDenied: store.credentials,
    BucketCredentialsExpired: store.credentials,
    BucketEncryptionKeyMissing: store.encryption,
    BucketEncryptionKeyInvalid: store.encryption,
    BucketTlsInvalid: store.ca,
  };
  const secret = fields[commandError(pod)?.code ?? ""]?.secretRef.name;
  return secret && `Check that the Secret ${secret} exists and is valid.`;
}
