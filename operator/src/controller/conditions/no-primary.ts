import type { Member } from "../../members/member.ts";
import type { ClusterState } from "../cluster-state.ts";
import { explain, reportsError, roleText, sentences } from "./member-text.ts";
import { keepVolumes } from "./successor-ready.ts";

/** Explains one member only: what keeps all from becoming primary is often the same long error. */
export function explainNoPrimary(state: ClusterState): string {
  const { cluster, members } = state;
  const follower = members.find(isLedElsewhere);
  if (follower !== undefined)
    return sentences([
      "The members here follow a primary outside of this MetaMasterCluster",
      explain(follower),
    ]);
  const member = members.find(reportsError) ?? members[0];
  if (member === undefined) {
    const error = state.specProblem?.message ?? creationError(state)[0];
    const remedy = `If none is created, see: kubectl describe statefulset ${cluster.metadata.name}`;
    return sentences(["There is no pod yet", error ?? remedy]);
  }
  const roles = members.map(({ name, role }) => `${name} ${roleText(role)}`).join(", ");
  return sentences([
    `There is no primary: ${roles}`,
    ...keepVolumes(state),
    `${member.name}: ${explain(member)}`,
    ...creationError(state),
  ]);
}

export function creationError({ podCreationError }: ClusterState): string[] {
  return podCreationError === undefined
    ? []
    : [`Kubernetes can't create pods: ${podCreationError}`];
}

export function isLedElsewhere({ report }: Member): boolean {
  return report?.ineligibleReason === "LedElsewhere";
}
