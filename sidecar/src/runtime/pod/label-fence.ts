import { FENCED_ANNOTATION, ROLE_LABEL, SERVING_LABEL } from "../../../../api/src/labels.ts";
import { runTask, type Task, type TaskDeps } from "../../base/concurrency/run-task.ts";
import type { RoleBoard, RoleState } from "../../member/role-board.ts";
import type { ClusterPods } from "./cluster-pods.ts";
import { podView, type PodView } from "./own-pod.ts";
import { LABEL_BACKOFF } from "./role-label.ts";

const SERVICE_CHECK_MS = 100;

/** One round of patches in an epoch. */
interface Round {
  readonly epoch: number;
  readonly keepsServing: boolean;
}

interface LabelFenceDeps extends TaskDeps {
  readonly member: string;
  readonly roles: RoleBoard;
  /** Throws `NotPrimary` unless this member can prove right now that it is the only primary. */
  readonly checkLeads: () => void;
  /**
   * Returns whether the old primary has handed over, and this pod is not in the Service yet. The
   * old pod then takes the clients, and must stay in the Service.
   */
  readonly needsOldPod?: () => boolean;
  readonly pods: Pick<ClusterPods, "all" | "patch">;
}

/**
 * Removes the primary's labels from all other pods after each claim of this member, because a dead
 * sidecar can't remove its own. Runs until `signal` aborts, and never rejects.
 *
 * It also patches the pods without these labels. That changes their `resourceVersion`, so a delayed
 * patch of an old primary fails. While it `needsOldPod`, it leaves the serving labels, and removes
 * them in a second round.
 */
export function fenceOtherPods(deps: LabelFenceDeps, signal: AbortSignal): Promise<void> {
  const { roles } = deps;
  let { state } = roles;
  let fenced: number | undefined;
  let keepsServing = false;
  const task: Task = {
    source: "Labels",
    name: "take the other pods out of the primary's Service",
    work: async () => {
      ({ state } = roles);
      const epoch = ledEpoch(state);
      const keeps = epoch !== undefined && deps.needsOldPod?.() === true;
      const isDue = epoch !== fenced || keeps !== keepsServing;
      if (epoch !== undefined && isDue) await fence(deps, { epoch, keepsServing: keeps }, signal);
      fenced = epoch;
      keepsServing = keeps;
    },
    pause: () =>
      keepsServing
        ? deps.clock.sleep(SERVICE_CHECK_MS, signal)
        : roles.after(state.version, signal),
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
 * Removes the primary's labels from each other pod, and stops if this member no longer leads the
 * epoch. Throws `NotPrimary` if it still has the role, but can't prove that it is the only primary.
 * If a patch fails, continues with the next pod, and throws the first error at the end.
 */
async function fence(deps: LabelFenceDeps, round: Round, signal: AbortSignal): Promise<void> {
  const { member, roles, pods } = deps;
  const errors: unknown[] = [];
  for await (const pod of pods.all(signal)) {
    // Check after reading the pod. If a newer primary had labeled it by then, this member no longer
    // leads, and so leaves those labels alone.
    if (ledEpoch(roles.state) !== round.epoch) return;
    deps.checkLeads();
    const view = podView(pod);
    if (view.name === member) continue;
    await fenceOne(deps, view, round, signal).catch((error: unknown) => errors.push(error));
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
  { epoch, keepsServing }: Round,
  signal: AbortSignal,
): Promise<void> {
  const by = `${member} in epoch ${epoch}`;
  const wasPrimary = labels[ROLE_LABEL] === "primary";
  const mustLeaveService = !keepsServing && SERVING_LABEL in labels;
  if (annotations[FENCED_ANNOTATION] === by && !wasPrimary && !mustLeaveService) return;

  const patch = {
    resourceVersion,
    labels: {
      ...(keepsServing ? {} : { [SERVING_LABEL]: null }),
      ...(wasPrimary ? { [ROLE_LABEL]: null } : {}),
    },
    annotations: { [FENCED_ANNOTATION]: by },
  };
  await pods.patch(name, patch, signal);
  if (wasPrimary) logger.info({ pod: name }, `Removed the primary's labels from the pod ${name}`);
}
