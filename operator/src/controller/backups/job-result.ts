import type { V1ContainerStatus, V1Job, V1Pod } from "@kubernetes/client-node";
import * as z from "zod";
import { SIDECAR_CONTAINER, type RunKind, type RunStatus } from "../../../../crds/src/index.ts";
import { tryParseJson } from "../../../../sidecar/src/base/text/json.ts";
import { nameOf } from "../../base/object.ts";
import { createdAt } from "../../kube/job-pods.ts";
import type { Store } from "../../objects/stores/store-access.ts";
import { CHECK_CONTAINER, DATABASES_CONTAINER } from "../../objects/stores/run-pods.ts";

// Reads the outcome of a backup or drill from its Job and pod. The kubectl plugin uses this too.

const LOG_CHARS_MAX = 700;
const MESSAGE_CHARS_MAX = 1024;
/** How long a pod may take to start, including provisioning its volume and pulling its image. */
const START_MS_MAX = 5 * 60_000;
const STARTING: ReadonlySet<string> = new Set(["PodInitializing", "ContainerCreating"]);

/** When and how a Job finished. */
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

/** Builds a `Cause`, with the message cut to the length that the status allows. */
function failure(reason: string, message: string): Cause {
  return { reason, message: message.slice(0, MESSAGE_CHARS_MAX) };
}

/**
 * Explains why the Job of a backup or a drill has failed. `problem` is what was seen while the Job
 * ran, which matters because Kubernetes deletes the pod at the deadline. With `store`, the message
 * can point to the Secret to check.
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
    return failure(end.reason, `It did not finish within ${limit}. ${problem ?? ""}`.trim());
  }

  // The master comes last: it is stopped, often with an error, when the check has ended.
  const { containerStatuses = [], initContainerStatuses = [] } = pod?.status ?? {};
  const databases = initContainerStatuses.filter(({ name }) => name === DATABASES_CONTAINER);
  const failed = [...databases, ...containerStatuses, ...initContainerStatuses].find(
    ({ state }) => (state?.terminated?.exitCode ?? 0) !== 0,
  );
  if (failed === undefined) {
    return failure("PodFailed", pod?.status?.message ?? problem ?? "Its pod is gone.");
  }

  const reasons: Readonly<Record<string, string>> = {
    [SIDECAR_CONTAINER]: kind === "drill" ? "RestoreFailed" : "BackupFailed",
    [DATABASES_CONTAINER]: "CheckFailed",
    [CHECK_CONTAINER]: "CheckFailed",
  };
  const advice = store && secretAdvice(pod, store);
  return failure(reasons[failed.name] ?? "PodFailed", `${exitText(failed)} ${advice ?? ""}`.trim());
}

/**
 * Returns a failure if the container `master` restarted during a drill, and otherwise undefined.
 * Such a drill has failed although its Job completed, because the restarted master may have started
 * on files that its first run had changed.
 */
export function crashOf(master: string | undefined, pod: V1Pod | undefined): Cause | undefined {
  const status = pod?.status?.initContainerStatuses?.find(({ name }) => name === master);
  if (status === undefined || status.restartCount === 0) return undefined;
  const crash = exitText({ ...status, state: {} });
  return failure("PodFailed", `The check passed, but the master had crashed before. ${crash}`);
}

/**
 * Returns why the pod of a running Job makes no progress, or undefined if nothing is known to be
 * wrong. `startSeconds` is how long the master's last start took on a member, and extends the time
 * that a container gets to pass its startup probe.
 */
export function podProblem(pod: V1Pod, nowMs: number, startSeconds = 0): string | undefined {
  return problemOf(pod, nowMs, startSeconds)?.slice(0, MESSAGE_CHARS_MAX);
}

/** Returns why a Job's pod is stuck, like `podProblem`, but without shortening the message. */
function problemOf(pod: V1Pod, nowMs: number, startSeconds: number): string | undefined {
  const { conditions, containerStatuses = [], initContainerStatuses = [] } = pod.status ?? {};
  const all = [...initContainerStatuses, ...containerStatuses];
  for (const status of all) {
    const problem = containerProblem(status);
    if (problem !== undefined) return problem;
  }

  const isLate = (time: unknown, extraMs = 0): boolean =>
    nowMs - Date.parse(String(time)) > START_MS_MAX + extraMs;
  const scheduled = conditions?.find(({ type }) => type === "PodScheduled");
  // Each drill is unschedulable for a moment, until its volume's claim exists.
  if (scheduled?.status === "False" && nowMs - Date.parse(createdAt(pod)) > START_MS_MAX / 5) {
    return `Its pod can't be scheduled: ${scheduled.message ?? ""}`;
  }

  const describe = `See: kubectl describe pod ${nameOf(pod)}`;
  if (all.every(({ state }) => state?.waiting !== undefined) && isLate(createdAt(pod))) {
    return `Its pod has not started. ${describe}`;
  }
  const unready = all.find(awaitsProbe);
  if (
    unready === undefined ||
    !isLate(unready.state?.running?.startedAt, 2 * startSeconds * 1000)
  ) {
    return undefined;
  }
  const subject = unready.name === DATABASES_CONTAINER ? "The master" : `Container ${unready.name}`;
  return `${subject} has not passed its probe yet. ${describe}`;
}

/**
 * Returns whether a container is running, and waits for a startup probe: its own, or in an isolated
 * drill the master's.
 */
export function awaitsProbe({ name, state, started }: V1ContainerStatus): boolean {
  return state?.running !== undefined && (started === false || name === DATABASES_CONTAINER);
}

/** Returns a message if the container has crashed or can't start, and otherwise undefined. */
function containerProblem(status: V1ContainerStatus): string | undefined {
  if (status.restartCount > 0 && status.started !== true) return exitText(status);
  const { reason, message = "" } = status.state?.waiting ?? {};
  if (reason === undefined || STARTING.has(reason)) return undefined;
  return `Container ${status.name} can't start: ${reason}: ${message}`;
}

/** Describes in one line how a container exited, with its error or the end of its output. */
function exitText({ name, state, lastState }: V1ContainerStatus): string {
  const { exitCode, reason, message = "" } = state?.terminated ?? lastState?.terminated ?? {};
  const text = outputExcerpt(name, message)
    .trim()
    .replaceAll(/\s*\n\s*/g, "; ");
  const how = reason === "OOMKilled" ? "ran out of memory" : `ended with exit code ${exitCode}`;
  return text === "" ? `Container ${name} ${how}.` : `Container ${name} ${how}: ${text}`;
}

/**
 * Returns the part of a container's output that is worth showing: the error that a MetaMaster
 * command has printed, or else the end of the output.
 */
function outputExcerpt(container: string, output: string): string {
  if (container === SIDECAR_CONTAINER || container === DATABASES_CONTAINER) {
    const reported = errorIn(output);
    const error = reported
      ? `${reported.message} ${reported.hint} (${reported.code})`
      : output.split(/^error: /m).at(-1);
    if (error !== undefined && error !== output) return error.slice(0, LOG_CHARS_MAX);
  }
  return output.slice(-LOG_CHARS_MAX);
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

/**
 * Returns the error with which the backup command in this pod exited, if any. It comes from the
 * termination message, in which the kubelet keeps the end of the output.
 */
export function commandError(pod: V1Pod | undefined): CommandError | undefined {
  return errorIn(commandStatus(pod)?.state?.terminated?.message ?? "");
}

/** Returns the status of the container that runs MetaMaster's command in a Job's pod. */
export function commandStatus(pod: V1Pod | undefined): V1ContainerStatus | undefined {
  return pod?.status?.containerStatuses?.find(({ name }) => name === SIDECAR_CONTAINER);
}

/**
 * Describes why MetaMaster's command in this pod has failed, with advice on the Secrets of `store`.
 * Returns undefined if the command has succeeded, or has not exited yet.
 */
export function commandFailure(pod: V1Pod, store: Store): string | undefined {
  const status = commandStatus(pod);
  if (status === undefined || (status.state?.terminated?.exitCode ?? 0) === 0) return undefined;
  const error = commandError(pod);
  if (error === undefined) return exitText(status);
  return `${error.message} ${secretAdvice(pod, store) ?? error.hint} (${error.code})`;
}

/** Parses the JSON error that a MetaMaster command has printed. Returns undefined without one. */
function errorIn(log: string): CommandError | undefined {
  return errorOutput.safeParse(jsonIn(log)).data?.error;
}

/** Parses the JSON result or error in the log of a MetaMaster command. Undefined without one. */
export function jsonIn(log: string): unknown {
  // The JSON begins and ends with a brace on a line of its own.
  return tryParseJson(/^\{$[^]*^\}$/m.exec(log)?.[0] ?? "");
}

/**
 * Returns advice on which Secret to check, if the command failed because of credentials, an
 * encryption key or a CA. The command can't say that, because it sees only files, and the operator
 * is not allowed to read Secrets.
 */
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
