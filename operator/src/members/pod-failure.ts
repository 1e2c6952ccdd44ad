import type { V1ContainerStatus, V1Pod } from "@kubernetes/client-node";
import { NEW_VOLUME_ANNOTATION, ROLE_LABEL } from "../../../api/src/labels.ts";
import { HTTP_PORT, SIDECAR_CONTAINER, WATCHDOG_CONTAINER } from "../../../crds/src/index.ts";
import { nameOf } from "../base/object.ts";
import { BUCKET_EXIT_CODE } from "../../../api/src/problems.ts";
import type { MemberReport } from "./status-client.ts";

/** A container that has restarted less often may still recover by itself. */
const RESTARTS_MIN = 3;
/** A master that ends as soon as this after its start has not served. */
const QUICK_MS = 10_000;
/** Exit codes of a master that was stopped: in order, by SIGKILL and by SIGTERM. */
const STOPPED: ReadonlySet<number> = new Set([0, 137, 143]);
const TEXT_CHARS_MAX = 600;
/** Reasons of containers that wait or have ended as planned. */
const EXPECTED: ReadonlySet<string> = new Set([
  "PodInitializing",
  "ContainerCreating",
  "Completed",
]);

/** Why a pod can't be scheduled, or its containers don't start or keep crashing. */
export function podFailure(pod: V1Pod): string | undefined {
  const failure = containerStatuses(pod).flatMap((each) => containerFailure(pod, each) ?? [])[0];
  if (failure !== undefined) return failure;
  const scheduled = pod.status?.conditions?.find(({ type }) => type === "PodScheduled");
  if (scheduled?.status !== "False") return undefined;
  const { message = "" } = scheduled;
  const remedy = /volume node affinity|PersistentVolume's node affinity/.test(message)
    ? ` If the node with its volume is gone forever, let the member restore its data to a new volume: kubectl annotate pod ${nameOf(pod)} ${NEW_VOLUME_ANNOTATION}=true`
    : "";
  return `the pod can't be scheduled: ${message.slice(0, TEXT_CHARS_MAX)}${remedy}`;
}

/** Which containers keep the pod from being ready; undefined: none. */
export function whyNotReady(pod: V1Pod): string | undefined {
  const waiting = containerStatuses(pod).filter((container) => !container.ready);
  const names = waiting.map(({ name }) => name).join(", ");
  return names === "" ? undefined : `the readiness probe of ${names} fails, or it doesn't run`;
}

/**
 * How the master ended, if that was its second failure in a row and came right after its start. It
 * has most likely a wrong argument. `podFailure` reports that only after three restarts, because
 * other containers may recover.
 *
 * Only a run that began after the member needed its master counts. Restarts before that are normal:
 * each term ends with one, and on a standby the master can't open its databases.
 */
export function masterFailure(
  pod: V1Pod,
  container: string,
  report: Pick<MemberReport, "role" | "since"> | undefined,
): string | undefined {
  if (report?.role !== "Promoting" && report?.role !== "Primary") return undefined;
  const status = pod.status?.containerStatuses?.find(({ name }) => name === container);
  const { restartCount = 0, state, lastState } = status ?? {};
  const ended = state?.terminated ?? (state?.waiting && lastState?.terminated);
  if (restartCount === 0 || ended === undefined || STOPPED.has(ended.exitCode)) return undefined;
  const startedMs = timeOf(ended.startedAt);
  const isQuick = timeOf(ended.finishedAt) - startedMs < QUICK_MS;
  if (!isQuick || startedMs < Date.parse(report.since)) return undefined;
  const lastLine = ended.message?.trim().split("\n").at(-1) ?? "";
  const details = lastLine === "" ? "" : ` (${lastLine.slice(0, TEXT_CHARS_MAX)})`;
  return `container ${container} ends right after its start with exit code ${ended.exitCode}${details}; see: kubectl logs ${nameOf(pod)} -c ${container} --previous`;
}

/** The type says `Date`, but the API server's JSON has a string. */
function timeOf(time: Date | string | undefined): number {
  return Date.parse(String(time));
}

export interface OutOfMemory {
  readonly atMs: number;
  readonly message: string;
}

/** The latest time at which a container of the pod was killed because it ran out of memory. */
export function lastOutOfMemory(pod: V1Pod): OutOfMemory | undefined {
  return containerStatuses(pod)
    .flatMap(({ name, state, lastState }) => {
      const ended = [state?.terminated, lastState?.terminated].find(
        (each) => each?.reason === "OOMKilled",
      );
      if (ended === undefined) return [];
      const at = String(ended.finishedAt ?? "");
      const message = `${nameOf(pod)}: container ${name} ran out of memory and was killed at ${at}. Raise ${limitOf(name)}.`;
      return [{ atMs: Date.parse(at), message }];
    })
    .toSorted((a, b) => b.atMs - a.atMs)[0];
}

function limitOf(container: string): string {
  if (container === SIDECAR_CONTAINER) return "spec.sidecar.resources.limits.memory";
  if (container === WATCHDOG_CONTAINER) return "spec.sidecar.watchdogResources.limits.memory";
  return "its memory limit in spec.template";
}

export function sidecarFailure(pod: V1Pod): string | undefined {
  const status = containerStatuses(pod).find(({ name }) => name === SIDECAR_CONTAINER);
  return status && containerFailure(pod, status);
}

function containerStatuses({ status }: V1Pod): readonly V1ContainerStatus[] {
  return [...(status?.initContainerStatuses ?? []), ...(status?.containerStatuses ?? [])];
}

function containerFailure(pod: V1Pod, status: V1ContainerStatus): string | undefined {
  const { name, restartCount, state = {} } = status;
  const reason = state.waiting?.reason ?? state.terminated?.reason;
  if (reason === undefined || EXPECTED.has(reason)) return undefined;
  const hasCrashed = reason === "CrashLoopBackOff" || state.terminated !== undefined;
  if (hasCrashed && restartCount < RESTARTS_MIN) return undefined;
  const error = exitError(status);
  const details = (error ?? state.waiting?.message ?? "").slice(0, TEXT_CHARS_MAX);
  const remedy =
    hasCrashed && error === undefined
      ? `; see: kubectl logs ${nameOf(pod)} -c ${name} --previous`
      : "";
  const image = /Image/.test(reason) ? `; check ${imageFieldOf(name)}` : "";
  return `container ${name}: ${reason}${details === "" ? "" : ` (${details})`}${remedy}${image}`;
}

function imageFieldOf(container: string): string {
  return container === SIDECAR_CONTAINER || container === WATCHDOG_CONTAINER
    ? "spec.sidecar.image"
    : "its image in spec.template";
}

/**
 * Why a member doesn't answer although its pod has no failure. `nodeWorks`: the node has shown
 * since then that it runs. Until it does, the pod's status may be from before the node died.
 */
export function noAnswerReason(pod: V1Pod, nodeWorks: boolean): string {
  const node = pod.spec?.nodeName === undefined ? "its node" : `node ${pod.spec.nodeName}`;
  if (pod.metadata?.deletionTimestamp !== undefined) return `the pod is being deleted on ${node}`;
  const address = pod.status?.podIP;
  if (address === undefined)
    return `the pod is starting; if that lasts, see: kubectl describe pod ${nameOf(pod)}`;
  const error = sidecarExitError(pod);
  if (error !== undefined) return `the sidecar has crashed and is restarting (${error})`;
  const check = "check that it is running, and that no NetworkPolicy blocks the operator";
  if (!hasRun(pod))
    return `the sidecar is starting on ${node}${nodeWorks ? `; if that lasts, ${check}` : ""}`;
  const what = `the sidecar doesn't answer at ${address}:${HTTP_PORT}`;
  return nodeWorks
    ? `${what}, although ${node} works; ${check}. Otherwise the pod network has failed`
    : `${what}, and it is not known yet whether ${node} works`;
}

/** The sidecar sets the label once it is a standby or primary. A new primary may remove it. */
function hasRun(pod: V1Pod): boolean {
  return pod.metadata?.labels?.[ROLE_LABEL] !== undefined || isSidecarReady(pod);
}

export function isSidecarReady(pod: V1Pod): boolean {
  return containerStatuses(pod).some(({ name, ready }) => name === SIDECAR_CONTAINER && ready);
}

/**
 * The sidecar keeps crashing, also if it happens to run at the moment. One that has never got as
 * far as a role has most likely a wrong setting, so its first error counts.
 */
export function isCrashing(pod: V1Pod): boolean {
  return unrecovered(pod).some(
    (each) => (!hasRun(pod) || each.restartCount >= RESTARTS_MIN) && exitError(each) !== undefined,
  );
}

export function hasExitedForBucket(pod: V1Pod): boolean {
  return unrecovered(pod).some(
    ({ name, state, lastState }) =>
      name === SIDECAR_CONTAINER &&
      (state?.terminated ?? lastState?.terminated)?.exitCode === BUCKET_EXIT_CODE,
  );
}

function sidecarExitError(pod: V1Pod): string | undefined {
  const [error] = unrecovered(pod).flatMap((each) => exitError(each) ?? []);
  return error?.slice(0, TEXT_CHARS_MAX);
}

/** The kubelet keeps a container's last crash forever, but it explains nothing after a recovery. */
function unrecovered(pod: V1Pod): readonly V1ContainerStatus[] {
  return (pod.status?.initContainerStatuses ?? []).filter(
    ({ state }) => state?.running === undefined || !hasRun(pod),
  );
}

/**
 * The error with which a MetaMaster container last ended, from the end of its log, which the
 * kubelet keeps in the pod's status.
 */
function exitError({ name, state, lastState }: V1ContainerStatus): string | undefined {
  if (name !== SIDECAR_CONTAINER && name !== WATCHDOG_CONTAINER) return undefined;
  const log = state?.terminated?.message ?? lastState?.terminated?.message ?? "";
  const error = /(?:^|\n)error: (?![^]*\nerror: )([^]*)$/.exec(log)?.[1];
  return error?.trim().replaceAll(/\s*\n\s*/g, "; ");
}
