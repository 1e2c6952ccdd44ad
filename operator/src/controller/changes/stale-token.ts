import type { V1ObjectMeta, V1ServiceAccount } from "@kubernetes/client-node";
import type { Member } from "../../members/member.ts";
import { nothing, type Action } from "../action.ts";

/**
 * Replaces standbys that are older than their ServiceAccount, which was deleted and created again.
 * The API server rejects their tokens for up to an hour, so none could take over. The primary has
 * lost its Lease too, and hands over to the first new pod (docs/decisions/0036).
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

function createdMs(metadata: V1ObjectMeta | undefined): number {
  return new Date(metadata?.creationTimestamp ?? NaN).getTime();
}
