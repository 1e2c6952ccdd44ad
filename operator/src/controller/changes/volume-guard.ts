import type { V1PersistentVolumeClaim } from "@kubernetes/client-node";
import {
  NEW_VOLUME_ANNOTATION,
  QUARANTINE_ANNOTATION,
  VOLUME_OUTDATED_ANNOTATION,
} from "../../../../api/src/labels.ts";
import { nameOf, type KubeObject } from "../../base/object.ts";
import { apiMessage, statusCodeOf } from "../../kube/api-errors.ts";
import type { Writer } from "../../kube/writer.ts";
import { primaryOf, type Member } from "../../members/member.ts";
import { mayHaveTail } from "../../members/tails.ts";
import { isBound } from "../../objects/claim-template.ts";
import { wait, type Action } from "../action.ts";
import { isNewVolumeRequested } from "../new-volume.ts";
import { podNameOf } from "../volumes.ts";

/**
 * Returns `action`, unless it would delete a volume that may have the only copy of some data, in
 * its quarantine or in its tail. It then returns a `Wait`, or a `MarkVolume` that makes the primary
 * drop the member as its successor. The drop must come first, because the deletion of a claim can't
 * be undone if the primary is then lost.
 *
 * Every step passes this check. Without a primary, no step deletes a volume that has data.
 */
export function guardVolume(
  members: readonly Member[],
  claims: readonly V1PersistentVolumeClaim[],
  action: Action,
): Action {
  if (action.type !== "DeletePod" || action.withVolume !== true) return action;
  const { pod } = action;
  const member = members.find(({ name }) => name === pod);
  if (member === undefined) return action;

  const claim = claims.find((each) => podNameOf(each) === pod);
  // Once its claim is being deleted, a pod that stays saves nothing.
  const isDecided = claim?.metadata?.deletionTimestamp !== undefined;
  const held = isDecided ? undefined : waitForQuarantine(member, claim, primaryOf(members));
  if (held !== undefined) return held;

  if (!mayHaveTail(members, pod)) return action;
  const message = `The volume of ${pod} stays until the primary has dropped it as its successor.`;
  return isNewVolumeRequested(member)
    ? wait("Updating", message)
    : { type: "MarkVolume", pod, message };
}

/**
 * Returns a `Wait` if the member's volume has quarantined data, or may have writes that the log
 * lacks. Returns undefined if neither keeps the volume from being deleted. A user's request for a
 * new volume overrides the doubt about such writes, but not a known quarantine.
 */
function waitForQuarantine(
  member: Member,
  claim: V1PersistentVolumeClaim | undefined,
  primary: Member | undefined,
): Action | undefined {
  const { name, role, report } = member;
  const reported = report?.quarantines;
  const path = quarantineOf(member, claim);
  if (path !== undefined) {
    const remedy =
      reported === undefined
        ? `To discard that data, run: kubectl annotate pvc ${claim?.metadata?.name} ${QUARANTINE_ANNOTATION}-`
        : "Copy what you need, and then empty the quarantine folder.";
    const state = `The volume of ${name} stays, because it has the only copy of ${path}.`;
    return wait("ChangeBlocked", `${state} ${remedy}`);
  }

  if (
    reported?.isComplete === true ||
    isNewVolumeRequested(member) ||
    hasNeverServed(claim, primary)
  ) {
    return undefined;
  }
  // A standby reports its quarantine a moment after its role.
  return wait(
    role === "Standby" ? "Updating" : "ChangeBlocked",
    `The volume of ${name} stays, because the member has not confirmed that the log has all of its data. To replace the volume anyway, run: kubectl annotate pod ${name} ${NEW_VOLUME_ANNOTATION}=true`,
  );
}

/**
 * Returns whether the volume can't have been a primary's, and so has no writes of its own. That is
 * certain if it is unbound, or was created after the current primary took over.
 */
function hasNeverServed(
  claim: V1PersistentVolumeClaim | undefined,
  primary: Member | undefined,
): boolean {
  if (claim === undefined) return false;
  if (!isBound(claim)) return true;
  const createdMs = new Date(claim.metadata?.creationTimestamp ?? 0).getTime();
  // Kubernetes cuts the time to whole seconds.
  return createdMs + 1000 > Date.parse(primary?.report?.since ?? "");
}

/**
 * Returns the path of the newest quarantine on a member's volume, or undefined if none is known.
 * Without a report from the member, it uses the last reported path, which is noted on the claim.
 */
export function quarantineOf(
  member: Member | undefined,
  claim: V1PersistentVolumeClaim | undefined,
): string | undefined {
  const reported = member?.report?.quarantines;
  if (reported === undefined) return claim?.metadata?.annotations?.[QUARANTINE_ANNOTATION];
  return reported.count === 0 ? undefined : (reported.newest ?? "its quarantine");
}

/**
 * Annotates each claim with its newest quarantine, because a claim outlives the pod and the
 * resource. It also removes the annotation of `MarkVolume` from pods that are not in `outdated` or
 * have a quarantine. Returns a message if the API server rejects a patch.
 */
export async function updateVolumeMarks(
  members: readonly Member[],
  claims: readonly V1PersistentVolumeClaim[],
  outdated: ReadonlySet<string>,
  writer: Pick<Writer, "patch">,
): Promise<string | undefined> {
  let rejection: string | undefined;
  const annotate = async (object: KubeObject, key: string, value: string | null): Promise<void> => {
    const metadata = { uid: object.metadata?.uid, annotations: { [key]: value } };
    await writer.patch(object, { metadata }).catch((error: unknown) => {
      const code = statusCodeOf(error);
      if (code === 403 || code === 422) {
        rejection = `${nameOf(object)} can't get the annotation ${key}: ${apiMessage(error) ?? ""}`;
      }
      // 404 and 409 only mean that the object was replaced in the meantime.
      else if (code !== 404 && code !== 409) {
        throw error;
      }
    });
  };

  for (const member of members) {
    const { name, pod } = member;
    const claim = claims.find((each) => podNameOf(each) === name);
    const path = quarantineOf(member, claim);
    if (claim !== undefined && path !== claim.metadata?.annotations?.[QUARANTINE_ANNOTATION]) {
      await annotate(claim, QUARANTINE_ANNOTATION, path ?? null);
    }

    const isMarked = pod.metadata?.annotations?.[VOLUME_OUTDATED_ANNOTATION] !== undefined;
    if (isMarked && (!outdated.has(name) || path !== undefined)) {
      await annotate(pod, VOLUME_OUTDATED_ANNOTATION, null);
    }
  }
  return rejection;
}
