import type {
  V1ContainerPort,
  V1Service,
  V1ServicePort,
  V1ServiceSpec,
} from "@kubernetes/client-node";
import { PROXIED_PORTS_LABEL, ROLE_LABEL, SERVING_LABEL } from "../../../api/src/labels.ts";
import { HTTP_PORT, SIDECAR_CONTAINER, type MetaMasterCluster } from "../../../crds/src/index.ts";
import type { Manifest } from "../base/object.ts";
import { ownedMetadata, selectorLabels } from "./metadata.ts";
import { portsThroughProxy } from "./reply-proxy.ts";
import type { ServedPorts } from "./served-ports.ts";
import { masterContainerOf } from "./user-pod.ts";

const SIDECAR_PORT: V1ServicePort = {
  name: SIDECAR_CONTAINER,
  port: HTTP_PORT,
  targetPort: HTTP_PORT,
};

/**
 * Builds the headless Service that gives a pod a DNS name, even while it is not ready. A pod with
 * `durability: OnReply` gets none, because that name would also lead to the master's own ports.
 */
export function headlessService(cluster: MetaMasterCluster, name: string): Manifest<V1Service> {
  return {
    apiVersion: "v1",
    kind: "Service",
    metadata: ownedMetadata(cluster, name),
    spec: {
      clusterIP: "None",
      publishNotReadyAddresses: true,
      selector: { ...selectorLabels(cluster), [PROXIED_PORTS_LABEL]: "" },
      ports: [SIDECAR_PORT],
    },
  };
}

/**
 * Builds the Service `<name>-primary`, through which clients reach the primary's master. `served`
 * has the ports of the primary's pod.
 *
 * The selector matches only pods with the same proxied ports. Clients reach a new primary with
 * other ports only after the operator has changed the selector and the ports in one write, so no
 * connection can bypass the sidecar.
 */
export function primaryService(
  cluster: MetaMasterCluster,
  served: ServedPorts,
): Manifest<V1Service> {
  const { labels, annotations, spec: own } = cluster.spec.primaryService;
  const service = roleService(cluster, "primary", served.master);
  // Ignore the pod's readiness, because the serving label already says that the master is ready.
  // Kubernetes would also remove a working primary whose node is not Ready.
  const spec: V1ServiceSpec = { ...service.spec, publishNotReadyAddresses: true, ...own };
  const ports = portsThroughProxy(spec.ports ?? [], cluster.spec, served);
  return {
    ...service,
    metadata: {
      ...service.metadata,
      labels: { ...labels, ...service.metadata.labels },
      annotations,
    },
    spec: {
      ...spec,
      // A Service needs at least one port.
      ports: ports.length > 0 ? [...ports] : [SIDECAR_PORT],
      selector: { ...selectorLabels(cluster), [SERVING_LABEL]: "true", ...served.selector },
    },
  };
}

/**
 * Builds the Service `<name>-standby`, through which clients reach hot standbys (`gate:
 * RoleAware`). It leads through the proxy like the primary's Service, because a connection to a
 * standby's master would outlast that member's promotion.
 */
export function standbyService(
  cluster: MetaMasterCluster,
  served: ServedPorts,
): Manifest<V1Service> {
  const service = roleService(cluster, "standby");
  const ports = portsThroughProxy(service.spec?.ports ?? [], cluster.spec, served);
  return {
    ...service,
    spec: {
      ...service.spec,
      ports: ports.length > 0 ? [...ports] : [SIDECAR_PORT],
      selector: { ...service.spec?.selector, ...served.selector },
    },
  };
}

/**
 * Builds a ClusterIP Service `<name>-<role>` for the master's ports on the pods with this role
 * label.
 */
function roleService(
  cluster: MetaMasterCluster,
  role: "primary" | "standby",
  ports: readonly V1ContainerPort[] = masterContainerOf(cluster.spec)?.ports ?? [],
): Manifest<V1Service> {
  return {
    apiVersion: "v1",
    kind: "Service",
    metadata: { ...ownedMetadata(cluster, `${cluster.metadata.name}-${role}`), annotations: {} },
    spec: {
      type: "ClusterIP",
      ports: masterPorts(ports),
      selector: { ...selectorLabels(cluster), [ROLE_LABEL]: role },
    },
  };
}

/**
 * Converts the master's container ports to Service ports. If there are none, it returns the
 * sidecar's HTTP port, because a Service needs at least one port.
 */
function masterPorts(listed: readonly V1ContainerPort[]): V1ServicePort[] {
  const ports = listed.map(({ name, containerPort, protocol }) => {
    const suffix = protocol === undefined || protocol === "TCP" ? "" : `-${protocol.toLowerCase()}`;
    return {
      name: name ?? `port-${containerPort}${suffix}`,
      port: containerPort,
      // Target the number, because a port of another container may have the same name.
      targetPort: containerPort,
      ...(protocol === undefined ? {} : { protocol }),
    };
  });
  return ports.length > 0 ? ports : [SIDECAR_PORT];
}
