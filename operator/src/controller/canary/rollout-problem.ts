import { withLastLogLines } from "../../../../api/src/failure-causes.ts";
import type { RolloutStatus } from "../../../../crds/src/index.ts";
import { isCanary, primaryOf } from "../../members/member.ts";
import type { ClusterState } from "../cluster-state.ts";

const REASON_CHARS_MAX = 250;

/** Returns the rollout's status from this reconciliation, or the stored one if it made no plan. */
export function rolloutStatusOf({ rollout, cluster }: ClusterState): RolloutStatus | undefined {
  return rollout === undefined ? cluster.status?.rollout : rollout.status;
}

/**
 * Returns the reason and message for a condition if a rollout has failed, or if the Service can't
 * get the ports of the spec. Otherwise it returns undefined.
 */
export function rolloutProblem(
  state: ClusterState,
): { readonly reason: "RolloutFailed" | "SpecNotApplied"; readonly message: string } | undefined {
  const status = rolloutStatusOf(state);
  if (status?.state === "Failed") {
    return { reason: "RolloutFailed", message: failureText(state, status) };
  }
  // During a rollout a closed port is no problem yet, because the next primary may listen on it.
  if (status !== undefined || state.portProblem === undefined) return undefined;
  return { reason: "SpecNotApplied", message: state.portProblem };
}

/** Builds the message about a failed rollout: where it failed, why, and what to do. */
function failureText({ cluster, members }: ClusterState, status: RolloutStatus): string {
  const { member = "the canary", reason = "", lastLines = "" } = status;
  const short = reason.slice(0, REASON_CHARS_MAX).replace(/\.$/, "");
  // With `Exited`, the sidecar has seen the run that failed, so its reason is used alone. Three
  // seconds later, the pod shows only the next run.
  const why = status.cause === "Exited" ? reason : withLastLogLines(short, lastLines);

  const slow =
    status.cause === "NotServing"
      ? " If the master only needs more time, set spec.update.startTimeout."
      : "";
  const failsToo =
    primaryOf(members) === undefined && members.some((each) => !isCanary(each) && each.hasError);
  const remedy = failsToo
    ? " That template has no primary either. Check what both templates use, such as a ConfigMap or a Secret."
    : `${slow} Correct the spec, or run: kubectl metamaster rollout undo ${cluster.metadata.name}`;
  return `The new pod template failed on ${member}: ${why}. The operator rolled back to the previous template.${remedy}`;
}
