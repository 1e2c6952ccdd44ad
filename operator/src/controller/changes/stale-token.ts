import type { V1ObjectMeta, V1ServiceAccount } from "@kubernetes/client-node";
import type { Member } from "../../members/member.ts";
import { nothing, type Action } from "../action.ts";

/**
 * Returns the action that deletes the pod of a standby whose token is rejected because its
 * ServiceAccount was deleted and created again. Returns `nothing` if there is no such standby, or
 * while any member's pod is being deleted. The API server rejects such tokens for up to an hour, so
 * no standby could take over. The primary has lost its Lease too, and hands over to the first new
 * pod.
 */
export function replaceStaleToken(
  members: readonly Member[],
  accounts: readonly V1ServiceAccount[] = [],
): Action {
  const isStale = ({ role, report, pod }: Member): boolean =>
    role === "Standby" &&
    report?.problems?.some(({ code }) => code === "KubeTokenRejected") === true &&
    accounts.some(
      ({ metadata }) =>
        metadata?.name === pod.spec?.serviceAccountName &&
        createdMs(metadata) > createdMs(pod.metadata),
    );
  const stale = members.find(isStale);
  if (stale === undefined || members.some(({ deleting }) => deleting)) return nothing;
  const message = `Replacing ${stale.name}, whose token belongs to a ServiceAccount that was deleted.`;
  return { type: "DeletePod", pod: stale.name, message };
}

/** Returns when an object was created, in Unix milliseconds, or NaN if that is unknown. */
function createdMs(metadata: V1ObjectMeta | undefined): number {
  return new Date(metadata?.creationTimestamp ?? NaN).getTime();
}
