import type { V1Endpoint, V1EndpointSlice, V1Pod } from "@kubernetes/client-node";
import { SERVICE_NAME_LABEL } from "../../../api/src/labels.ts";
import type { MetaMasterCluster } from "../../../crds/src/index.ts";

/** The slices of the Service `<name>-primary`, whichever program writes them. */
export function primarySlices(
  { metadata }: MetaMasterCluster,
  slices: readonly V1EndpointSlice[],
): V1EndpointSlice[] {
  return slices.filter(
    (slice) => slice.metadata?.labels?.[SERVICE_NAME_LABEL] === `${metadata.name}-primary`,
  );
}

/** The addresses that get new connections. An endpoint without the condition counts as ready. */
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

/** A pod that has ended keeps its addresses in its status, although another pod may have them. */
export function addressesOf({ status }: V1Pod): string[] {
  if (status?.phase === "Failed" || status?.phase === "Succeeded") return [];
  return status?.podIPs?.map(({ ip }) => ip) ?? (status?.podIP === undefined ? [] : [status.podIP]);
}
