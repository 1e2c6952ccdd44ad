/**
 * With `durability: OnReply`, clients connect to a proxy in the sidecar, which holds back the
 * master's replies until the writes are durable. This file gives each TCP port of the master a
 * proxy port, points Services at those ports, and finds settings that would let clients bypass the
 * proxy.
 */
import type {
  V1Container,
  V1ContainerPort,
  V1PodSpec,
  V1ServicePort,
  V1ServiceSpec,
} from "@kubernetes/client-node";
import { PROXIED_PORTS_LABEL } from "../../../api/src/labels.ts";
import { HTTP_PORT, proxyPortAt, WITHOUT_PROXY, type Spec } from "../../../crds/src/index.ts";
import { digestOf } from "../base/digest.ts";
import { sidecarGet } from "./sidecar-tls.ts";
import type { ServedPorts } from "./served-ports.ts";
import { allContainers, isTcp, masterContainerOf, userPodSpec } from "./user-pod.ts";

/** The longest value of a label. */
const LABEL_MAX = 63;

/** A port of the master, and the port of the sidecar's proxy in front of it. */
export interface ProxiedPort {
  /** The port on which the master listens. */
  readonly port: number;
  /** The port on which the sidecar listens and holds the master's replies back. */
  readonly proxyPort: number;
}

/** Returns each TCP port of the master with its proxy port, or [] without `durability: OnReply`. */
export function proxiedPorts(spec: Spec): readonly ProxiedPort[] {
  if (spec.durability !== "OnReply") return [];
  return (masterContainerOf(spec)?.ports ?? []).filter(isTcp).map(({ containerPort }, index) => ({
    port: containerPort,
    proxyPort: proxyPortAt(index),
  }));
}

/**
 * Returns the master's `lifecycle` with a preStop hook that calls the sidecar, unless the user has
 * set another preStop hook. Returns {} without `durability: OnReply`.
 */
export function stopHook(spec: Spec, { lifecycle }: V1Container): Pick<V1Container, "lifecycle"> {
  if (spec.durability !== "OnReply") return {};
  const preStop = lifecycle?.preStop ?? { httpGet: sidecarGet(spec, "/v1/pre-stop") };
  return { lifecycle: { ...lifecycle, preStop } };
}

/**
 * Returns an error message if the spec has `durability: OnReply` but would let clients bypass the
 * proxy: through a headless Service, a hostPort, or a target port that no container lists. Also
 * returns one if a container uses the port of a proxy.
 */
export function bypassError(spec: Spec): string | undefined {
  if (spec.durability !== "OnReply") return undefined;

  const { clusterIP, ports = [] }: V1ServiceSpec = spec.primaryService.spec;
  const why = "With durability: OnReply, the default, clients must not bypass the sidecar.";
  if (clusterIP === "None") {
    return `spec.primaryService.spec.clusterIP is None, so clients would connect to the pod itself. ${why} Remove clusterIP.`;
  }
  if (masterContainerOf(spec)?.ports?.some(({ hostPort }) => hostPort !== undefined)) {
    return `spec.template.spec: a port of container ${spec.masterContainer} has a hostPort. ${why} Remove hostPort, and use the Service <name>-primary.`;
  }

  const unknown = ports.find((port) => isUnlisted(port, userPodSpec(spec)));
  if (unknown === undefined) return takenPortError(spec);
  const remedy = isTcp(unknown)
    ? "Add it to the ports of the container that listens on it."
    : `The sidecar holds back only TCP replies. If another container listens there, add the port to that container. Otherwise remove the port, ${WITHOUT_PROXY}.`;
  return `spec.primaryService.spec.ports leads to port ${targetOf(unknown)}, which no container in spec.template.spec lists. ${why} ${remedy}`;
}

/** Returns an error message if a container lists a TCP port on which a proxy would listen. */
function takenPortError(spec: Spec): string | undefined {
  const listed = allContainers(userPodSpec(spec)).flatMap(({ ports = [] }) => ports);
  const taken = proxiedPorts(spec).find(({ proxyPort }) =>
    listed.some((each) => isTcp(each) && each.containerPort === proxyPort),
  );
  if (taken === undefined) return undefined;
  return `spec.template.spec lists the port ${taken.proxyPort}, which the sidecar needs for the clients of the master's port ${taken.port}. Choose another port.`;
}

/**
 * Returns a copy of the spec without the parts of `primaryService` that would bypass the proxy:
 * `clusterIP: None`, and target ports that `pod` doesn't list. `pod` is the primary's pod, or
 * undefined if that has no proxy, in which case all ports stay.
 */
export function withoutBypass(spec: Spec, pod: V1PodSpec | undefined): Spec {
  const { clusterIP, ports, ...rest }: V1ServiceSpec = spec.primaryService.spec;
  const listed = ports?.filter((port) => pod === undefined || !isUnlisted(port, pod));
  const safe = {
    ...rest,
    ...(clusterIP === undefined || clusterIP === "None" ? {} : { clusterIP }),
    ...(listed === undefined ? {} : { ports: listed }),
  };
  return { ...spec, primaryService: { ...spec.primaryService, spec: safe } };
}

/**
 * Whether a Service port targets a port that no container lists with that protocol, other than the
 * sidecar's HTTP port. The master may listen there without a proxy in front of it.
 */
function isUnlisted(port: V1ServicePort, pod: V1PodSpec): boolean {
  const target = targetOf(port);
  const listed = allContainers(pod).flatMap((container) => container.ports ?? []);
  const isListed = listed.some((each) => isTarget(each, target) && isTcp(each) === isTcp(port));
  return !isListed && !(isTcp(port) && target === HTTP_PORT);
}

/**
 * Returns the pod label that identifies the master's proxied ports: their numbers, or a digest if
 * those don't fit.
 */
export function proxyLabels(spec: Spec): Readonly<Record<string, string>> {
  const ports = proxiedPorts(spec).map(({ port }) => port);
  const list = ports.join("-");
  return { [PROXIED_PORTS_LABEL]: list.length <= LABEL_MAX ? list : `digest-${digestOf(ports)}` };
}

/** Returns the ports of the pods that `spec` describes, for as long as no pod exists. */
export function plannedPorts(spec: Spec): ServedPorts {
  const proxied = proxiedPorts(spec).map(({ port }) => port);
  return { selector: proxyLabels(spec), proxied, master: undefined };
}

/**
 * Returns a Service's ports, redirected to the sidecar's proxy where they target one of the
 * master's `proxied` ports. TCP ports of the master that the proxy doesn't forward yet are left
 * out. If nothing is proxied, the ports are returned unchanged.
 */
export function portsThroughProxy(
  ports: readonly V1ServicePort[],
  spec: Spec,
  { proxied, master = [] }: Pick<ServedPorts, "proxied" | "master">,
): readonly V1ServicePort[] {
  if (proxied.length === 0) return ports;

  const known = [...master, ...(masterContainerOf(spec)?.ports ?? [])];
  return ports.flatMap((port) => {
    if (!isTcp(port)) return port;
    const target = targetOf(port);
    const own = known.find((each) => isTarget(each, target));
    const index = proxied.findIndex((each) => each === (own?.containerPort ?? target));
    if (index >= 0) return { ...port, targetPort: proxyPortAt(index) };
    return own === undefined ? port : [];
  });
}

/** Returns the number or name of the container port that a Service port targets. */
export function targetOf({ port, targetPort = port }: V1ServicePort): number | string {
  return targetPort;
}

/** Whether a container port has the number or name `target`. */
export function isTarget(port: V1ContainerPort, target: number | string): boolean {
  return port.containerPort === target || port.name === target;
}
