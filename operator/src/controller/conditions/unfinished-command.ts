/**
 * The plugin's commands `cutover` and `leave` stop the master, and nothing starts it again if they
 * are killed. The operator can't tell whether such a command still runs, so it reports the outage
 * from its beginning, together with the command that ends it.
 */
import type { V1StatefulSet } from "@kubernetes/client-node";
import {
  ADOPTED_ANNOTATION,
  CLUSTER_LABEL,
  UNFINISHED_ANNOTATION,
} from "../../../../api/src/labels.ts";
import type { MetaMasterCluster } from "../../../../crds/src/index.ts";
import { nameOf } from "../../base/object.ts";
import type { ClusterState } from "../cluster-state.ts";
import type { ConditionValue } from "./condition.ts";
import { clientServicesOf } from "./user-services.ts";

type Facts = Pick<ClusterState, "cluster" | "oldSet" | "userServices">;

/** Returns the command that has stopped the master and has not finished since, if any. */
export function unfinishedCommand(cluster: MetaMasterCluster | undefined): string | undefined {
  return cluster?.metadata.annotations?.[UNFINISHED_ANNOTATION];
}

/**
 * Whether someone has given up a killed `leave` by starting the members again. The command marks
 * the resource in the same write that stops them.
 */
export function isLeaveGivenUp(cluster: MetaMasterCluster): boolean {
  return unfinishedCommand(cluster) === "leave" && cluster.spec.replicas > 0;
}

/**
 * Computes the condition `Ready`, which is always False, if `cutover` or `leave` is the reason that
 * nothing serves. Returns undefined at other times.
 */
export function commandOutage(state: Facts): ConditionValue<"Ready"> | undefined {
  const cause = leaveOutage(state) ?? cutoverOutage(state);
  if (cause === undefined) return undefined;
  return { status: "False", reason: "NoPrimary", message: `Nothing serves. ${cause}` };
}

/** Says how to complete a cutover whose members run. Returns undefined if it is complete. */
export function cutoverReminder(cluster: MetaMasterCluster): string | undefined {
  if (unfinishedCommand(cluster) !== "cutover") return undefined;
  return `The cutover is not complete, so Helm or a tool that prunes may still delete what the members need. ${continueWith("cutover", cluster)}`;
}

function leaveOutage({ cluster }: Facts): string | undefined {
  if (unfinishedCommand(cluster) !== "leave" || cluster.spec.replicas > 0) return undefined;
  return `The command \`leave\` has stopped the members, and has not started the plain master yet. ${continueWith("leave --yes", cluster)}`;
}

function cutoverOutage({ cluster, oldSet, userServices = [] }: Facts): string | undefined {
  const { name } = cluster.metadata;
  if (oldSet === undefined) return undefined;
  if (oldSet === "Gone") return `The StatefulSet ${name} is deleted, and no member has started.`;

  if (unfinishedCommand(cluster) === "cutover" && !runsAdoptedPod(oldSet, cluster)) {
    return `The command \`cutover\` has stopped the old master, and no member has started yet. ${continueWith("cutover", cluster)}`;
  }
  // Any other Service may have been created for the members in advance.
  const redirected = userServices.find(
    (each) =>
      clientServicesOf(cluster).includes(nameOf(each)) &&
      each.spec?.selector?.[CLUSTER_LABEL] === name,
  );
  if (redirected === undefined) return undefined;
  const cause = `The Service ${nameOf(redirected)} leads only to members, but none can start while the plain StatefulSet ${name} exists.`;
  return unfinishedCommand(cluster) === "cutover"
    ? `${cause} If a tool such as Argo CD has created it again, pause that tool. ${continueWith("cutover", cluster)}`
    : `${cause} Give that Service its old selector and target ports: kubectl edit service ${nameOf(redirected)}`;
}

/** Whether the old StatefulSet wants the adopted pod, and has a pod that is ready. */
function runsAdoptedPod({ spec, status }: V1StatefulSet, { metadata }: MetaMasterCluster): boolean {
  const [pod = ""] = metadata.annotations?.[ADOPTED_ANNOTATION]?.split(" ") ?? [];
  const position = Number(pod.split("-").at(-1)) - (spec?.ordinals?.start ?? 0);
  return position >= 0 && position < (spec?.replicas ?? 1) && (status?.readyReplicas ?? 0) > 0;
}

function continueWith(command: string, cluster: MetaMasterCluster): string {
  return `If the command is no longer running, continue with: kubectl metamaster ${command} ${cluster.metadata.name}`;
}
