import { FENCED_ANNOTATION, ROLE_LABEL, SERVING_LABEL } from "../../../../api/src/labels.ts";
import { runTask, type Task, type TaskDeps } from "../../base/concurrency/run-task.ts";
import type { RoleBoard, RoleState } from "../../member/role-board.ts";
import type { ClusterPods } from "./cluster-pods.ts";
import { podView, type PodView } from "./own-pod.ts";
import { LABEL_BACKOFF } from "./role-label.ts";

interface LabelFenceDeps extends TaskDeps {
  readonly member: string;
  readonly roles: RoleBoard;
  /** `Member.checkLeads` */
  readonly checkLeads: () => void;
  readonly pods: Pick<ClusterPods, "all" | "patch">;
}

/**
 * After each claim, removes a primary's labels from the other pods: a dead sidecar can't. Every
 * other pod gets a write, also one without these labels. That changes its version, so a delayed
 * patch of an old primary fails. Runs until `signal` aborts, never rejects.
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

function ledEpoch({ role, epoch }: RoleState): number | undefined {
  return role === "Promoting" || role === "Primary" ? epoch : undefined;
}

/** A pod that can't be written doesn't keep the next one from being fenced. */
async function fence(deps: LabelFenceDeps, epoch: number, signal: AbortSignal): Promise<void> {
  const { member, roles, pods } = deps;
  const errors: unknown[] = [];
  for await (const pod of pods.all(signal)) {
    // Checked after the read: a successor that has labeled its pod by then has ended this term.
    if (ledEpoch(roles.state) !== epoch) return;
    deps.checkLeads();
    const view = podView(pod);
    if (view.name === member) continue;
    await fenceOne(deps, view, epoch, signal).catch((error: unknown) => errors.push(error));
  }
  if (errors.length > 0) throw errors[0];
}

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
