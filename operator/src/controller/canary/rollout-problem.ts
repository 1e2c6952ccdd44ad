import type { RolloutStatus } from "../../../../crds/src/index.ts";
import { isCanary, primaryOf } from "../../members/member.ts";
import type { ClusterState } from "../cluster-state.ts";

const LINES_CHARS_MAX = 400;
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
  const lines = lastLines.slice(-LINES_CHARS_MAX).replaceAll(/\s*\n\s*/g, " | ");
  const slow =
    status.cause === "NotServing"
      ? " If the master only needs more time, set spec.update.startTimeout."
      : "";
  const failsToo =
    primaryOf(members) === undefined && members.some((each) => !isCanary(each) && each.hasError);
  const remedy = failsToo
    ? " That has no primary either. Check what both templates use, such as a ConfigMap or a Secret."
    : `${slow} Correct the spec, or run: kubectl metamaster rollout undo ${cluster.metadata.name}`;
  return `The new pod template failed on ${member}: ${reason.slice(0, REASON_CHARS_MAX).replace(/\.$/, "")}.${lines === "" ? "" : ` Its last lines: "${lines}".`} The operator went back to the previous template.${remedy}`;
}
