import type { StoredLease } from "../kube/lease-store.ts";
import type { LeaseStatus } from "../log/purge/fence.ts";
import { parseHolder } from "./lease-record.ts";

/** What a purge needs to know about a Lease. */
export function leaseLife(stored: StoredLease | undefined): LeaseStatus | undefined {
  if (stored === undefined) return undefined;
  const { holder, renewTime, heldBy } = stored.record;
  const { nonce } = parseHolder(holder) ?? {};
  return {
    renewal: holder === "" ? undefined : `${holder} at ${renewTime}`,
    holderNonces: nonce === undefined ? heldBy : [nonce, ...heldBy],
  };
}
