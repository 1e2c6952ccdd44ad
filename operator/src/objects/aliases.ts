/**
 * An alias is a DNS name of a user's headless Service, such as `meta-0.peers`, that resolves to the
 * cluster IP of `<name>-primary`. That address stays the same in a failover, so clients need no new
 * lookup, and the members need no operator.
 */
import type { V1EndpointSlice, V1Service } from "@kubernetes/client-node";
import { GROUP } from "../../../api/src/group.ts";
import { SERVICE_NAME_LABEL } from "../../../api/src/labels.ts";
import type { MetaMasterCluster, Spec } from "../../../crds/src/index.ts";
import { nameOf, type Manifest } from "../base/object.ts";
import { ownedMetadata } from "./metadata.ts";
import { isTarget, targetOf } from "./reply-proxy.ts";
import { masterContainerOf } from "./user-pod.ts";

const MANAGED_BY_LABEL = "endpointslice.kubernetes.io/managed-by";
const HEADLESS_LABEL = "service.kubernetes.io/headless";

/**
 * Groups `spec.primaryService.aliases` by the name of their Service. The values are the hostnames,
 * and are empty if the only alias is the Service's own name.
 */
export function aliasesByService({ primaryService }: Spec): ReadonlyMap<string, readonly string[]> {
  const groups = new Map<string, string[]>();
  for (const alias of primaryService.aliases) {
    const [service = "", ...hostname] = alias.split(".").toReversed();
    groups.set(service, [...(groups.get(service) ?? []), ...hostname]);
  }
  return groups;
}

/** Whether a Service has no cluster IP, so that its DNS name resolves to the pods' addresses. */
export function isHeadless({ spec }: V1Service): boolean {
  return spec?.clusterIP === "None";
}

/** Whether a Service is headless and has no selector, so that only our slice gives it addresses. */
export function canServeAliases(service: V1Service): boolean {
  return isHeadless(service) && Object.keys(service.spec?.selector ?? {}).length === 0;
}

/** Whether the operator has written this slice, and not Kubernetes. */
export function isAliasSlice({ metadata }: V1EndpointSlice): boolean {
  return metadata?.labels?.[MANAGED_BY_LABEL] === GROUP;
}

/**
 * Builds an EndpointSlice for each headless Service with aliases and each cluster IP of `primary`.
 * A Service that has got a selector again keeps its slice, because its hostnames still work.
 */
export function aliasSlices(
  cluster: MetaMasterCluster,
  primary: V1Service,
  userServices: readonly V1Service[],
): Manifest<V1EndpointSlice>[] {
  const aliases = aliasesByService(cluster.spec);
  const addresses = (primary.spec?.clusterIPs ?? []).filter((address) => address !== "None");
  return userServices
    .filter((service) => aliases.has(nameOf(service)) && isHeadless(service))
    .flatMap((service) => {
      const hostnames = aliases.get(nameOf(service)) ?? [];
      return addresses.map((address) => aliasSlice(cluster, service, hostnames, address));
    });
}

function aliasSlice(
  cluster: MetaMasterCluster,
  service: V1Service,
  hostnames: readonly string[],
  address: string,
): Manifest<V1EndpointSlice> {
  const addressType = address.includes(":") ? "IPv6" : "IPv4";
  const name = `${cluster.metadata.name}-${nameOf(service)}-${addressType.toLowerCase()}`;
  const metadata = ownedMetadata(cluster, name);
  const labels = {
    ...metadata.labels,
    [SERVICE_NAME_LABEL]: nameOf(service),
    [MANAGED_BY_LABEL]: GROUP,
    [HEADLESS_LABEL]: "",
  };
  const endpoint = { addresses: [address], conditions: { ready: true } };
  return {
    apiVersion: "discovery.k8s.io/v1",
    kind: "EndpointSlice",
    metadata: { ...metadata, labels },
    addressType,
    endpoints:
      hostnames.length === 0
        ? [endpoint]
        : hostnames.map((hostname) => ({ ...endpoint, hostname })),
    ports: masterPortsOf(service, cluster.spec),
  };
}

/**
 * Returns the master's ports that a headless Service targets, under their names in that Service.
 * DNS builds its SRV records from them.
 */
function masterPortsOf(service: V1Service, spec: Spec): NonNullable<V1EndpointSlice["ports"]> {
  const listed = masterContainerOf(spec)?.ports ?? [];
  return (service.spec?.ports ?? []).flatMap((port) => {
    const target = listed.find((each) => isTarget(each, targetOf(port)));
    if (target === undefined) return [];
    return { name: port.name ?? "", protocol: port.protocol ?? "TCP", port: target.containerPort };
  });
}
