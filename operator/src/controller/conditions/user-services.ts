import type { V1Pod, V1Service } from "@kubernetes/client-node";
import { ROLE_LABEL, SERVING_LABEL } from "../../../../api/src/labels.ts";
import { PROXY_PORT_FIRST, type Spec } from "../../../../crds/src/index.ts";
import { nameOf } from "../../base/object.ts";
import { covers } from "../../kube/covers.ts";
import type { Member } from "../../members/member.ts";
import {
  isTarget,
  portsThroughProxy,
  proxiedPorts,
  proxyLabels,
  targetOf,
} from "../../objects/reply-proxy.ts";
import { servedPorts } from "../../objects/served-ports.ts";
import { masterContainerOf } from "../../objects/user-pod.ts";

// The operator never changes a Service of the user. It reports those that fail their clients.

type Check = (spec: Spec, pods: readonly Member[], all: readonly V1Service[]) => string | undefined;

/** Whether a Service selects the pod, at least while its master serves. */
export function selects({ spec }: V1Service, { metadata }: V1Pod): boolean {
  const labels = { ...metadata?.labels, [SERVING_LABEL]: "true" };
  return Object.keys(spec?.selector ?? {}).length > 0 && covers(labels, spec?.selector);
}

/** Whether a Service has a port of the master. Without ports, its name leads to all of them. */
export function hasMasterPort(service: V1Service, spec: Spec): boolean {
  const targets = service.spec?.ports?.map(targetOf);
  const proxied = proxiedPorts(spec).map(({ proxyPort }) => ({ containerPort: proxyPort }));
  const ports = [...(masterContainerOf(spec)?.ports ?? []), ...proxied];
  return targets?.some((target) => ports.some((port) => isTarget(port, target))) ?? true;
}

/** Names the Services that send clients past the sidecar, or to members without a master. */
export const serviceProblem: Check = (...given) =>
  [bypassProblem, standbyProblem].flatMap((check) => check(...given) ?? []).join(" ") || undefined;

const standbyProblem: Check = (spec, members, services) => {
  const wrong = services.find(
    (each) =>
      ![SERVING_LABEL, ROLE_LABEL].some((key) => key in (each.spec?.selector ?? {})) &&
      // With HoldStart a standby's pod is not ready.
      (spec.gate === "HoldProcess" || each.spec?.publishNotReadyAddresses === true) &&
      hasMasterPort(each, spec) &&
      members.some(({ pod }) => selects(each, pod)),
  );
  if (wrong === undefined || spec.gate === "RoleAware" || members.length < 2) return undefined;
  return `The Service ${nameOf(wrong)} can lead to standbys, which refuse connections. Run: kubectl patch service ${nameOf(wrong)} -p '{"spec":{"selector":{"${SERVING_LABEL}":"true"}}}'`;
};

/** Names a Service whose clients pass by the sidecars that should hold their replies. */
const bypassProblem: Check = (spec, members, services) => {
  // During a rollout, some pods lack the sidecar's port.
  const served = members.map(({ pod }) => servedPorts(pod));
  if (!served.every(({ selector }) => covers(selector, proxyLabels(spec)))) return undefined;
  for (const service of services) {
    const { ports = [], clusterIP, selector = {} } = service.spec ?? {};
    if (clusterIP === "None" || selector[ROLE_LABEL] === "standby") continue;
    const right = served[0] && portsThroughProxy(ports, spec, served[0]);
    const wanted = right?.find((port) => !ports.includes(port));
    if (wanted !== undefined && members.some(({ pod }) => selects(service, pod)))
      return `The Service ${nameOf(service)} bypasses the sidecar, so OnReply doesn't protect its clients. Set the targetPort of its port ${wanted.port} to ${wanted.targetPort}.`;
  }
  return undefined;
};

/** Refuses a spec that would close or redirect a port of the sidecar that a Service leads to. */
export const closedProxyError: Check = (spec, members, services) => {
  const wanted = proxiedPorts(spec);
  for (const { pod } of members)
    for (const service of services.filter((each) => selects(each, pod)))
      for (const port of service.spec?.ports ?? []) {
        const index = Number(targetOf(port)) - PROXY_PORT_FIRST;
        const now = servedPorts(pod).proxied[index];
        if (now !== undefined && now !== wanted[index]?.port)
          return `The Service ${nameOf(service)} leads to a port of the sidecar that this spec closes or redirects. First set its targetPort to ${now}, in its manifest and with kubectl edit.`;
      }
  return undefined;
};
