import type { V1Endpoint, V1EndpointSlice, V1Pod } from "@kubernetes/client-node";
import { SERVICE_NAME_LABEL } from "../../../api/src/labels.ts";
import type { MetaMasterCluster } from "../../../crds/src/index.ts";

/** Selects the EndpointSlices of the Service `<name>-primary`, whichever controller wrote them. */
export function primarySlices(
  { metadata }: MetaMasterCluster,
  slices: readonly V1EndpointSlice[],
): V1EndpointSlice[] {
  return slices.filter(
    (slice) => slice.metadata?.labels?.[SERVICE_NAME_LABEL] === `${metadata.name}-primary`,
  );
}

/**
 * Returns the distinct addresses of the ready endpoints, which receive new connections. An endpoint
 * without the condition `ready` counts as ready.
 */
export function readyAddresses(slices: readonly V1EndpointSlice[]): string[] {
  const addresses = slices
    .flatMap(endpointsOf)
    .flatMap((each) => (each.conditions?.ready === false ? [] : each.addresses));
  return [...new Set(addresses)];
}

function endpointsOf({ endpoints }: V1EndpointSlice): V1Endpoint[] {
  // The API server sends null for an empty list.
  return endpoints ?? [];
}

/**
 * Returns the IP addresses of a pod, or [] if it has terminated. Such a pod keeps its addresses in
 * its status, although another pod may have them by now.
 */
export function addressesOf({ status }: V1Pod): string[] {
  if (status?.phase === "Failed" || status?.phase === "Succeeded") return [];
  return status?.podIPs?.map(({ ip }) => ip) ?? (status?.podIP === undefined ? [] : [status.podIP]);
}
