import { FENCED_ANNOTATION, ROLE_LABEL, SERVING_LABEL } from "../../../../api/src/labels.ts";
import { runTask, type Task, type TaskDeps } from "../../base/concurrency/run-task.ts";
import type { RoleBoard, RoleState } from "../../member/role-board.ts";
import type { ClusterPods } from "./cluster-pods.ts";
import { podView, type PodView } from "./own-pod.ts";
import { LABEL_BACKOFF } from "./role-label.ts";

interface LabelFenceDeps extends TaskDeps {
  readonly member: string;
  readonly roles: RoleBoard;
  /** Throws `NotPrimary` unless this member can prove right now that it is the only primary. */
  readonly checkLeads: () => void;
  readonly pods: Pick<ClusterPods, "all" | "patch">;
}

/**
 * Removes the primary's labels from all other pods after each claim of this member, because a dead
 * sidecar can't remove its own. Runs until `signal` aborts, and never rejects.
 *
 * It also patches the pods without these labels. That changes their `resourceVersion`, so a delayed
 * patch of an old primary fails.
 */
export function fenceOtherPods(deps: LabelFenceDeps, signal: AbortSignal): Promise<void> {
  const { roles } = deps;
  let { state } = roles;
  let fenced: number | undefined;
  const task: Task = {
    source: "Labels",
    name: "take the other pods out of the primary's Service",
    work: async () => {
      ({ state } = roles);
      const epoch = ledEpoch(state);
      if (epoch !== undefined && epoch !== fenced) await fence(deps, epoch, signal);
      fenced = epoch;
    },
    pause: () => roles.after(state.version, signal),
    retry: LABEL_BACKOFF,
    stalledMs: Infinity,
  };
  return runTask(task, deps, signal);
}

/**
 * Returns the epoch in which this member is or is becoming primary, or undefined in other roles.
 */
function ledEpoch({ role, epoch }: RoleState): number | undefined {
  return role === "Promoting" || role === "Primary" ? epoch : undefined;
}

/**
 * Removes the primary's labels from each other pod, and stops if this member no longer leads
 * `epoch`. Throws `NotPrimary` if it still has the role, but can't prove that it is the only
 * primary. If a patch fails, continues with the next pod, and throws the first error at the end.
 */
async function fence(deps: LabelFenceDeps, epoch: number, signal: AbortSignal): Promise<void> {
  const { member, roles, pods } = deps;
  const errors: unknown[] = [];
  for await (const pod of pods.all(signal)) {
    // Check after reading the pod. If a newer primary had labeled it by then, this member no longer
    // leads, and so leaves those labels alone.
    if (ledEpoch(roles.state) !== epoch) return;
    deps.checkLeads();
    const view = podView(pod);
    if (view.name === member) continue;
    await fenceOne(deps, view, epoch, signal).catch((error: unknown) => errors.push(error));
  }
  if (errors.length > 0) throw errors[0];
}

/**
 * Removes the primary's labels from one pod, and annotates it with this member and epoch, unless
 * both are done already. Rejects if the pod has changed since it was read.
 */
async function fenceOne(
  { member, pods, logger }: LabelFenceDeps,
  { name, resourceVersion, labels, annotations }: PodView,
  epoch: number,
  signal: AbortSignal,
): Promise<void> {
  const by = `${member} in epoch ${epoch}`;
  const wasPrimary = labels[ROLE_LABEL] === "primary";
  if (annotations[FENCED_ANNOTATION] === by && !wasPrimary && !(SERVING_LABEL in labels)) return;

  const patch = {
    resourceVersion,
    labels: { [SERVING_LABEL]: null, ...(wasPrimary ? { [ROLE_LABEL]: null } : {}) },
    annotations: { [FENCED_ANNOTATION]: by },
  };
  await pods.patch(name, patch, signal);
  if (wasPrimary) logger.info({ pod: name }, `Removed the primary's labels from the pod ${name}`);
}
