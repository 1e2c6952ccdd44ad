import { withLines } from "../../../../api/src/failure-causes.ts";
import type { RolloutStatus } from "../../../../crds/src/index.ts";
import { isCanary, primaryOf } from "../../members/member.ts";
import type { ClusterState } from "../cluster-state.ts";

const REASON_CHARS_MAX = 250;

/** Returns the rollout's status from this reconciliation, or the stored one if it made no plan. */
export function rolloutStatusOf({ rollout, cluster }: ClusterState): RolloutStatus | undefined {
  return rollout === undefined ? cluster.status?.rollout : rollout.status;
}

/** Why the members or the Service don't follow the spec. */
export function rolloutProblem(
  state: ClusterState,
): { readonly reason: "RolloutFailed" | "SpecNotApplied"; readonly message: string } | undefined {
  const status = rolloutStatusOf(state);
  if (status?.state === "Failed")
    return { reason: "RolloutFailed", message: failureText(state, status) };
  // The next primary may listen on the port.
  if (status !== undefined || state.portProblem === undefined) return undefined;
  return { reason: "SpecNotApplied", message: state.portProblem };
}

function failureText({ cluster, members }: ClusterState, status: RolloutStatus): string {
  const { member = "the canary", reason = "", lastLines = "" } = status;
  const short = reason.slice(0, REASON_CHARS_MAX).replace(/\.$/, "");
  // The sidecar has seen the run that failed. Three seconds later, the pod shows only the next one.
  const why = status.cause === "Exited" ? reason : withLines(short, lastLines);
  const slow =
    status.cause === "NotServing"
      ? " If the master only needs more time, set spec.update.startTimeout."
      : "";
  const failsToo =
    primaryOf(members) === undefined && members.some((each) => !isCanary(each) && each.hasError);
  const remedy = failsToo
    ? " That has no primary either. Check what both templates use, such as a ConfigMap or a Secret."
    : `${slow} Correct the spec, or run: kubectl metamaster rollout undo ${cluster.metadata.name}`;
  return `The new pod template failed on ${member}: ${why}. The operator went back to the previous template.${remedy}`;
}
