/**
 * The user's Services stay the user's, and keep their addresses. One with a cluster IP gets the
 * selector and the target ports of `<name>-primary`. A headless one loses its selector, and its DNS
 * names become aliases of `<name>-primary`.
 */
import type { V1Container, V1Service, V1ServiceSpec } from "@kubernetes/client-node";
import { ALIASED_ANNOTATION, CLUSTER_LABEL, SERVING_LABEL } from "../../../api/src/labels.ts";
import type { MetaMasterCluster } from "../../../crds/src/index.ts";
import { nameOf } from "../../../operator/src/base/object.ts";
import { aliasesByService, isHeadless } from "../../../operator/src/objects/aliases.ts";
import {
  isTarget,
  portsThroughProxy,
  proxiedPorts,
  targetOf,
} from "../../../operator/src/objects/reply-proxy.ts";
import { allContainers, isTcp, masterContainerOf } from "../../../operator/src/objects/user-pod.ts";
import type { Objects } from "./objects.ts";
import type { Workload } from "./workload.ts";

/** The fields of a Service that an adoption changes. */
export interface Route {
  readonly name: string;
  readonly selector: Readonly<Record<string, string>>;
  readonly ports: V1ServiceSpec["ports"];
  readonly publishNotReadyAddresses: boolean;
}

/**
 * Returns the Services through which clients reach the master. A Service that leads only to other
 * containers, such as an exporter, is left out, unless it gives the pods their DNS names.
 */
export function masterServices(workload: Workload, master: V1Container): V1Service[] {
  const { services, set, template } = workload;
  const others = allContainers(template)
    .filter(({ name }) => name !== master.name)
    .flatMap(({ ports = [] }) => ports);
  return services.filter((service) => {
    const targets = (service.spec?.ports ?? []).map(targetOf);
    const isForOthers = targets.every((target) => others.some((port) => isTarget(port, target)));
    const hasPodNames = isHeadless(service) && nameOf(service) === set.spec?.serviceName;
    // Clients can reach any port through the DNS name of a Service without ports.
    return hasPodNames || targets.length === 0 || !isForOthers;
  });
}

/** Lists the DNS names that these headless Services give to the old pods. */
export function aliasesOf({ set, podNames }: Workload, headless: readonly V1Service[]): string[] {
  return headless
    .map(nameOf)
    .flatMap((name) =>
      name === set.spec?.serviceName ? podNames.map((pod) => `${pod}.${name}`) : name,
    );
}

/** Returns the fields of a Service that an adoption changes, as they are now. */
export function routeOf(service: V1Service): Route {
  const { selector = {}, ports, publishNotReadyAddresses = false } = service.spec ?? {};
  return { name: nameOf(service), selector, ports, publishNotReadyAddresses };
}

/** Returns the route with which a Service leads to the primary of `cluster`, and to no other pod. */
export function routeToPrimary(route: Route, { metadata, spec }: MetaMasterCluster): Route {
  if (aliasesByService(spec).has(route.name)) return { ...route, selector: {} };

  // A label that isn't in the template, such as the pod's name, wouldn't follow a failover.
  const labels = spec.template.metadata?.labels ?? {};
  const kept = Object.entries(route.selector).filter(([key, value]) => labels[key] === value);
  const own = { [CLUSTER_LABEL]: metadata.name, [SERVING_LABEL]: "true" };
  const served = {
    proxied: proxiedPorts(spec).map(({ port }) => port),
    master: masterContainerOf(spec)?.ports,
  };
  return {
    name: route.name,
    selector: { ...Object.fromEntries(kept), ...own },
    ports: route.ports && [...portsThroughProxy(route.ports, spec, served)],
    publishNotReadyAddresses: true,
  };
}

/** Whether a Service selects the primary of the cluster `name`. */
export function leadsToPrimary({ spec }: V1Service, name: string): boolean {
  return spec?.selector?.[CLUSTER_LABEL] === name && SERVING_LABEL in spec.selector;
}

/**
 * Returns the route with which a Service that leads to the primary would reach a plain master that
 * has the labels of the cluster's template. Returns undefined if the template has no labels.
 */
export function routeToPlainMaster(route: Route, cluster: MetaMasterCluster): Route | undefined {
  const labels = cluster.spec.template.metadata?.labels ?? {};
  const kept = Object.entries(route.selector).filter(([key]) => key in labels);
  const selector = kept.length > 0 ? Object.fromEntries(kept) : labels;
  if (Object.keys(selector).length === 0) return undefined;

  const ports = portsWithoutProxy(route.ports, cluster);
  return { name: route.name, selector, ports, publishNotReadyAddresses: false };
}

/**
 * Returns a Service's ports with the master's own ports as their targets, instead of the proxy's. A
 * port that is in `before` gets its target from there, which may be a name.
 */
export function portsWithoutProxy(
  ports: Route["ports"],
  { spec }: MetaMasterCluster,
  before: Route["ports"] = [],
): Route["ports"] {
  return ports?.map((port) => {
    const proxied = proxiedPorts(spec).find(({ proxyPort }) => proxyPort === port.targetPort);
    if (proxied === undefined) return port;
    const old = before.find((each) => each.port === port.port && isTcp(each));
    return { ...port, targetPort: old?.targetPort ?? proxied.port };
  });
}

/** Gives a Service this route. Does nothing if the Service no longer exists. */
export async function applyRoute(objects: Objects, { name, ...route }: Route): Promise<void> {
  const service = await objects.find("Service", name);
  if (service === undefined) return;
  const removed = Object.keys(service.spec?.selector ?? {}).map((key) => [key, null]);
  const isEmpty = Object.keys(route.selector).length === 0;
  const selector = isEmpty ? null : { ...Object.fromEntries(removed), ...route.selector };
  const metadata = { annotations: { [ALIASED_ANNOTATION]: isEmpty ? "true" : null } };
  await objects.patch("Service", name, { metadata, spec: { ...route, selector } });
}
