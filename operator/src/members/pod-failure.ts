import type {
  V1ContainerStateTerminated,
  V1ContainerStatus,
  V1PersistentVolumeClaim,
  V1Pod,
} from "@kubernetes/client-node";
import { KEEPER_PREFIX } from "../../../api/src/image-keepers.ts";
import { NEW_VOLUME_ANNOTATION, ROLE_LABEL } from "../../../api/src/labels.ts";
import { HTTP_PORT, SIDECAR_CONTAINER, WATCHDOG_CONTAINER } from "../../../crds/src/index.ts";
import { nameOf } from "../base/object.ts";
import { BUCKET_EXIT_CODE } from "../../../api/src/problems.ts";
import type { MemberReport } from "./status-client.ts";

/** A container that has restarted less often may still recover by itself. */
const RESTARTS_MIN = 3;
/** A master that exits within this time after its start is taken not to have served. */
const QUICK_MS = 10_000;
/** Exit codes of a master that was stopped: gracefully, by SIGKILL and by SIGTERM. */
const STOPPED: ReadonlySet<number> = new Set([0, 137, 143]);
const TEXT_CHARS_MAX = 600;
/** The reasons of waiting or terminated containers that are not failures. */
const EXPECTED: ReadonlySet<string> = new Set([
  "PodInitializing",
  "ContainerCreating",
  "Completed",
]);

/**
 * Describes why a pod can't be scheduled, or why one of its containers doesn't start or keeps
 * crashing. Returns undefined if the pod's status shows no such failure. `claim` is the claim of
 * the pod's data volume, if it is known.
 */
export function podFailure(pod: V1Pod, claim?: V1PersistentVolumeClaim): string | undefined {
  const failure = containerStatuses(pod).flatMap((each) => containerFailure(pod, each) ?? [])[0];
  if (failure !== undefined) return failure;

  const scheduled = pod.status?.conditions?.find(({ type }) => type === "PodScheduled");
  if (scheduled?.status !== "False") return undefined;

  // Kubernetes writes the default class into a claim that has none, as soon as there is a default.
  const { spec } = claim ?? {};
  if (spec !== undefined && (spec.storageClassName ?? spec.volumeName) === undefined) {
    return "the pod can't be scheduled, because Kubernetes has no default StorageClass for its volume. Set spec.volumeClaimTemplate.spec.storageClassName, or mark a class as the default. To list the classes, run: kubectl get storageclass";
  }

  const { message = "" } = scheduled;
  const remedy = /volume node affinity|PersistentVolume's node affinity/.test(message)
    ? ` If the node with its volume is gone forever, let the member restore its data to a new volume: kubectl annotate pod ${nameOf(pod)} ${NEW_VOLUME_ANNOTATION}=true`
    : "";
  return `the pod can't be scheduled: ${message.slice(0, TEXT_CHARS_MAX)}${remedy}`;
}

/** Returns a phrase that lists the pod's containers that are not ready, or undefined if all are. */
export function whyNotReady(pod: V1Pod): string | undefined {
  const waiting = containerStatuses(pod).filter((container) => !container.ready);
  const names = waiting.map(({ name }) => name).join(", ");
  return names === ""
    ? undefined
    : `the readiness probe of ${names} fails, or the container isn't running`;
}

/**
 * Describes the crash of a primary's master, if its container has restarted before and has now
 * failed within 10 s of its start. Otherwise returns undefined. Such a master most likely has a
 * wrong argument. `podFailure` would report it only after three restarts, because other containers
 * may recover.
 *
 * Only a run that began after the member became `Promoting` or `Primary` counts. Earlier restarts
 * are normal: the master restarts whenever its member stops being primary, and on a standby it
 * can't open its databases.
 */
export function masterFailure(
  pod: V1Pod,
  container: string,
  report: Pick<MemberReport, "role" | "since"> | undefined,
): string | undefined {
  if (report?.role !== "Promoting" && report?.role !== "Primary") return undefined;

  const ended = crashAfterRestart(pod, container);
  if (ended === undefined) return undefined;

  const startedMs = timeOf(ended.startedAt);
  const isQuick = timeOf(ended.finishedAt) - startedMs < QUICK_MS;
  if (!isQuick || startedMs < Date.parse(report.since)) return undefined;

  const lastLine = ended.message?.trim().split("\n").at(-1) ?? "";
  const details = lastLine === "" ? "" : ` (${lastLine.slice(0, TEXT_CHARS_MAX)})`;
  return `container ${container} exits right after its start with exit code ${ended.exitCode}${details}; see: kubectl logs ${nameOf(pod)} -c ${container} --previous`;
}

/**
 * Returns how a container last exited, if it is down now, has restarted before, and failed instead
 * of being stopped.
 */
function crashAfterRestart(pod: V1Pod, container: string): V1ContainerStateTerminated | undefined {
  const status = pod.status?.containerStatuses?.find(({ name }) => name === container);
  const { restartCount = 0, state, lastState } = status ?? {};
  const ended = state?.terminated ?? (state?.waiting && lastState?.terminated);
  if (restartCount === 0 || ended === undefined || STOPPED.has(ended.exitCode)) return undefined;
  return ended;
}

/**
 * Converts a time in a pod's status to Unix milliseconds, or NaN if it is missing. The library's
 * type says `Date`, but the API server's JSON has a string.
 */
function timeOf(time: Date | string | undefined): number {
  return Date.parse(String(time));
}

/** When a container was OOM-killed, in Unix milliseconds, and a message for the user. */
export interface OutOfMemory {
  readonly atMs: number;
  readonly message: string;
}

/**
 * Returns the latest OOM kill that the pod's status shows, if any, with a message that says which
 * limit to raise.
 */
export function lastOutOfMemory(pod: V1Pod): OutOfMemory | undefined {
  return containerStatuses(pod)
    .flatMap(({ name, state, lastState }) => {
      const ended = [state?.terminated, lastState?.terminated].find(
        (each) => each?.reason === "OOMKilled",
      );
      if (ended === undefined) return [];
      const at = String(ended.finishedAt ?? "");
      const message = `${nameOf(pod)}: container ${name} ran out of memory and was killed at ${at}. Raise ${memoryLimitFieldOf(name)}.`;
      return [{ atMs: Date.parse(at), message }];
    })
    .toSorted((a, b) => b.atMs - a.atMs)[0];
}

/** Says where in the spec the memory limit of this container is set. */
function memoryLimitFieldOf(container: string): string {
  if (container === SIDECAR_CONTAINER) return "spec.sidecar.resources.limits.memory";
  if (container === WATCHDOG_CONTAINER || container.startsWith(KEEPER_PREFIX)) {
    return "spec.sidecar.watchdogResources.limits.memory";
  }
  return "its memory limit in spec.template";
}

/** Describes why the sidecar's container doesn't start or keeps crashing, or returns undefined. */
export function sidecarFailure(pod: V1Pod): string | undefined {
  const status = containerStatuses(pod).find(({ name }) => name === SIDECAR_CONTAINER);
  return status && containerFailure(pod, status);
}

/** Returns the statuses of all containers of the pod, init containers first. */
function containerStatuses({ status }: V1Pod): readonly V1ContainerStatus[] {
  return [...(status?.initContainerStatuses ?? []), ...(status?.containerStatuses ?? [])];
}

/**
 * Describes why a container doesn't start or keeps crashing, and what to check. Returns undefined
 * if it is running, starting or completed, or has crashed with fewer than three restarts.
 */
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
  const cause = details === "" ? reason : `${reason} (${details})`;
  return `container ${name}: ${cause}${remedy}${image}`;
}

/** Says where in the spec the image of this container is set. */
function imageFieldOf(container: string): string {
  return container === SIDECAR_CONTAINER || container === WATCHDOG_CONTAINER
    ? "spec.sidecar.image"
    : "its image in spec.template";
}

/**
 * Returns a phrase that explains why a member doesn't answer although its pod shows no failure.
 * `nodeWorks` says whether the node has shown that it runs since the member stopped answering.
 * Until it has, the pod's status may be from before the node died.
 */
export function noAnswerReason(pod: V1Pod, nodeWorks: boolean): string {
  const node = pod.spec?.nodeName === undefined ? "its node" : `node ${pod.spec.nodeName}`;
  if (pod.metadata?.deletionTimestamp !== undefined) return `the pod is being deleted on ${node}`;

  const address = pod.status?.podIP;
  if (address === undefined) {
    return `the pod is starting; if this persists, see: kubectl describe pod ${nameOf(pod)}`;
  }

  const error = sidecarExitError(pod);
  if (error !== undefined) return `the sidecar has crashed and is restarting (${error})`;

  const check = "check that it is running, and that no NetworkPolicy blocks the operator";
  if (!hasCompletedStartup(pod)) {
    const advice = nodeWorks ? `; if this persists, ${check}` : "";
    return `the sidecar is starting on ${node}${advice}`;
  }

  const what = `the sidecar doesn't answer at ${address}:${HTTP_PORT}`;
  return nodeWorks
    ? `${what}, although ${node} works; ${check}. Otherwise the pod network has failed`
    : `${what}, and it is not known yet whether ${node} works`;
}

/**
 * Whether the sidecar has completed its startup: the pod has a role label, or the sidecar is ready.
 * The sidecar sets the label once it is a standby or primary, but a new primary may remove it.
 */
function hasCompletedStartup(pod: V1Pod): boolean {
  return pod.metadata?.labels?.[ROLE_LABEL] !== undefined || isSidecarReady(pod);
}

/** Whether Kubernetes reports the sidecar's container as ready. */
export function isSidecarReady(pod: V1Pod): boolean {
  return containerStatuses(pod).some(({ name, ready }) => name === SIDECAR_CONTAINER && ready);
}

/**
 * Whether the sidecar or the watchdog keeps exiting with an error, even if it is just starting
 * again. That takes three restarts. If the sidecar never completed its startup, the first error
 * counts, because a setting is most likely wrong.
 */
export function isCrashing(pod: V1Pod): boolean {
  return unrecoveredContainers(pod).some(
    (each) =>
      (!hasCompletedStartup(pod) || each.restartCount >= RESTARTS_MIN) &&
      exitError(each) !== undefined,
  );
}

/**
 * Whether the sidecar last exited because it couldn't use the bucket, and has not recovered since.
 */
export function hasExitedForBucket(pod: V1Pod): boolean {
  return unrecoveredContainers(pod).some(
    ({ name, state, lastState }) =>
      name === SIDECAR_CONTAINER &&
      (state?.terminated ?? lastState?.terminated)?.exitCode === BUCKET_EXIT_CODE,
  );
}

/**
 * Returns the truncated error with which the sidecar or the watchdog last exited, unless it has
 * recovered since.
 */
function sidecarExitError(pod: V1Pod): string | undefined {
  const [error] = unrecoveredContainers(pod).flatMap((each) => exitError(each) ?? []);
  return error?.slice(0, TEXT_CHARS_MAX);
}

/**
 * Returns the statuses of the init containers, such as the sidecar, whose last crash may still
 * matter: those that aren't running, or all until the sidecar has completed its startup. The
 * kubelet keeps a container's last crash forever, but it explains nothing after a recovery.
 */
function unrecoveredContainers(pod: V1Pod): readonly V1ContainerStatus[] {
  return (pod.status?.initContainerStatuses ?? []).filter(
    ({ state }) => state?.running === undefined || !hasCompletedStartup(pod),
  );
}

/**
 * Returns the error with which the sidecar or the watchdog last exited, as one line. It comes from
 * the end of the container's log, which the kubelet keeps in the pod's status. Returns undefined
 * for other containers, or if that log has no error.
 */
function exitError({ name, state, lastState }: V1ContainerStatus): string | undefined {
  if (name !== SIDECAR_CONTAINER && name !== WATCHDOG_CONTAINER) return undefined;
  const log = state?.terminated?.message ?? lastState?.terminated?.message ?? "";
  // Take everything from the last line that begins with "error: ".
  const error = /(?:^|\n)error: (?![^]*\nerror: )([^]*)$/.exec(log)?.[1];
  return error?.trim().replaceAll(/\s*\n\s*/g, "; ");
}
