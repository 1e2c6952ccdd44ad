// Keeps a revoked password from coming back with a failover. Unless `gate` is `HoldStart`, the
// containers of a standby have read their Secrets and ConfigMaps long before the member becomes
// primary. If one of those has changed since, the member replaces its pod instead of using it.

import { ROLE_LABEL } from "../../../../api/src/labels.ts";
import { REFRESH_ANNOTATION } from "../../../../api/src/start-inputs.ts";
import { withDeadline } from "../../base/concurrency/deadline.ts";
import { runTask, type Task, type TaskDeps } from "../../base/concurrency/run-task.ts";
import { untilAborted } from "../../base/concurrency/scope.ts";
import { messageOf } from "../../base/errors.ts";
import type { RoleBoard } from "../../member/role-board.ts";
import type { StartInputs } from "./start-inputs.ts";
import { replacePod, type OwnPod, type ReplacePodDeps } from "../pod/own-pod.ts";

const CHECK_MS = 5000;
/** How long a takeover waits for the kubelet to update the start inputs. */
const REFRESH_MS_MAX = 3000;
const REFRESH_CHECK_MS = 20;

export interface OutdatedPodDeps extends TaskDeps, Pick<ReplacePodDeps, "member"> {
  readonly inputs: Pick<StartInputs, "isEmpty" | "changed" | "deleted" | "isRefreshed">;
  readonly pod: Pick<OwnPod, "patch" | "delete" | "clusterPods" | "isOnCordonedNode">;
}

interface TakeoverDeps extends OutdatedPodDeps {
  /** Only with `gate: HoldProcess`. */
  readonly hold?: { killHeld(): void } | undefined;
}

interface StandbyDeps extends OutdatedPodDeps {
  readonly roles: Pick<RoleBoard, "state">;
  /** The standbys serve reads, so they should not all restart at once. */
  readonly isRoleAware: boolean;
}

/**
 * Deletes this pod once its start inputs have changed and its member is a standby. A primary keeps
 * running, like the pod of any StatefulSet. Runs until then or until `signal` aborts, and never
 * rejects.
 */
export async function replaceOutdatedStandby(
  deps: StandbyDeps,
  signal: AbortSignal,
): Promise<void> {
  const { inputs, pod, roles, isRoleAware } = deps;
  if (inputs.isEmpty) return;

  const work: Task["work"] = async () => {
    const changed = reasonsToReplace(deps);
    if (changed.length === 0 || roles.state.role !== "Standby") return undefined;
    // With a local volume, the new pod could not be scheduled. That volume may have the only tail.
    if (await pod.isOnCordonedNode(signal)) return undefined;
    const pods = isRoleAware ? await pod.clusterPods(signal) : [];
    const isAnyRestarting = pods.some(
      ({ isTerminating, labels }) => isTerminating || labels[ROLE_LABEL] === undefined,
    );
    if (isAnyRestarting) return undefined;
    await replaceOutdatedPod(deps, changed, signal);
    return "Done";
  };
  const name = "replace this pod after a change of a Secret or ConfigMap";
  await runTask({ source: "Pod", name, work, pause: CHECK_MS }, deps, signal);
}

/**
 * Resolves if the master may start with the inputs that its container has. Otherwise it deletes the
 * pod, which stops the member, and rejects when `signal` aborts. On a cordoned node, a new pod
 * might never start, so it only restarts the master's container, and resolves.
 */
export async function confirmStartInputs(deps: TakeoverDeps, signal: AbortSignal): Promise<void> {
  if (deps.inputs.isEmpty) return;
  await refreshInputs(deps, signal);
  const changed = reasonsToReplace(deps);
  if (changed.length === 0) return;

  if (await deps.pod.isOnCordonedNode(signal)) {
    deps.logger.warn(
      { changed },
      "A Secret or ConfigMap has changed, but the node is cordoned. Containers that already run keep the old values until the pod is replaced",
    );
    deps.hold?.killHeld();
    return;
  }

  await replaceOutdatedPod(deps, changed, signal);
  await untilAborted(Promise.withResolvers<never>().promise, signal);
}

/** Returns the start inputs that have changed, or none while a new pod could not start. */
function reasonsToReplace({ inputs }: OutdatedPodDeps): string[] {
  return inputs.deleted().length > 0 ? [] : inputs.changed();
}

/**
 * Makes the kubelet update the pod's volumes, and waits until the sidecar's copies show that it
 * has. By itself, the kubelet does that only about once per minute, so with any gate the master
 * could start with an old file. A failure is only logged, because the cluster would otherwise have
 * no primary.
 */
async function refreshInputs(deps: OutdatedPodDeps, signal: AbortSignal): Promise<void> {
  const { inputs, pod, clock, logger } = deps;
  const value = new Date(clock.wallMs()).toISOString();
  const limit = { clock, ms: REFRESH_MS_MAX, signal, what: "the kubelet's update of the volumes" };
  try {
    await withDeadline(limit, async (inner) => {
      await pod.patch({ annotations: { [REFRESH_ANNOTATION]: value } }, inner);
      while (!inputs.isRefreshed(value)) await clock.sleep(REFRESH_CHECK_MS, inner);
    });
  } catch (error) {
    signal.throwIfAborted();
    logger.warn(
      { err: error },
      `The master may miss a change of its Secrets or ConfigMaps from the last minute: ${messageOf(error)}`,
    );
  }
}

async function replaceOutdatedPod(
  deps: OutdatedPodDeps,
  changed: readonly string[],
  signal: AbortSignal,
): Promise<void> {
  const message =
    "A Secret or ConfigMap has changed since this pod's containers read it, replacing the pod";
  await replacePod(deps, { message, fields: { changed } }, signal);
}
