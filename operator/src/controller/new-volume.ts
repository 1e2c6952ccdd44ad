import { NEW_VOLUME_ANNOTATION } from "../../../api/src/labels.ts";
import { primaryOf, type Member } from "../members/member.ts";
import { nothing, wait, type Action } from "./action.ts";

/**
 * Returns the action that deletes a member's pod and volume if the user has annotated the pod, for
 * example because a node is gone with its local volume. The new member restores its data from the
 * bucket. Returns a `Wait` until another member is primary, because only that shows that the data
 * exists elsewhere. If the member doesn't answer and its node has failed, the pod is deleted
 * without a grace period.
 */
export function replaceRequestedVolume(members: readonly Member[]): Action {
  const member = members.find(isNewVolumeRequested);
  if (member === undefined) return nothing;

  const primary = primaryOf(members);
  if (primary === undefined || primary === member) {
    const reason =
      primary === undefined
        ? "there is no primary"
        : "it is primary. Switch over to another member";
    return wait("Updating", `Can't replace the volume of ${member.name}, because ${reason}.`);
  }

  // A dead kubelet never confirms that a pod has stopped, so the pod's name would stay taken. Force
  // is safe: if the old pod still runs, it has a volume of its own, and the log fences it.
  const force = member.report === undefined && member.nodeFailure !== undefined;
  const message = `Replacing ${member.name} and its volume, as its annotation ${NEW_VOLUME_ANNOTATION} requests.${terminationHint(member, force)}`;
  const graceSeconds = force ? 0 : undefined;
  return { type: "DeletePod", pod: member.name, withVolume: true, graceSeconds, message };
}

/** Whether the user has annotated the member's pod to request a new volume. */
export function isNewVolumeRequested({ pod }: Member): boolean {
  return pod.metadata?.annotations?.[NEW_VOLUME_ANNOTATION] === "true";
}

/** Says what a terminating pod still waits for, as text to append to a message, or returns "". */
function terminationHint({ name, pod, deleting }: Member, force: boolean): string {
  const { finalizers = [] } = pod.metadata ?? {};
  if (!deleting) return "";
  if (finalizers.length > 0) return ` The pod waits for its finalizers: ${finalizers.join(", ")}.`;
  return force
    ? ""
    : ` The pod waits until node ${pod.spec?.nodeName ?? ""} has stopped it. If that node is dead, run: kubectl delete pod ${name} --force`;
}
