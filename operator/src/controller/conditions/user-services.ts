import type { V1Pod, V1Service } from "@kubernetes/client-node";
import {
  CLIENT_SERVICES_ANNOTATION,
  ROLE_LABEL,
  SERVING_LABEL,
} from "../../../../api/src/labels.ts";
import { proxyPortAt, type MetaMasterCluster, type Spec } from "../../../../crds/src/index.ts";
import { nameOf } from "../../base/object.ts";
import { covers } from "../../kube/covers.ts";
import { primaryOf, type Member } from "../../members/member.ts";
import { aliasesByService, canServeAliases, isHeadless } from "../../objects/aliases.ts";
import {
  isTarget,
  portsThroughProxy,
  proxiedPorts,
  proxyLabels,
  targetOf,
} from "../../objects/reply-proxy.ts";
import { servedPorts } from "../../objects/served-ports.ts";
import { masterContainerOf } from "../../objects/user-pod.ts";
import type { ClusterState } from "../cluster-state.ts";
import type { ConditionValue } from "./condition.ts";

// Checks of the Services that users have created. The operator never changes such a Service, but
// reports it if it sends clients to the wrong pod or port.

/**
 * Checks the user's Services. Returns a message about a wrong one, or undefined if all are fine.
 */
type Check = (spec: Spec, pods: readonly Member[], all: readonly V1Service[]) => string | undefined;

/** Whether a Service selects the pod, at least while its master serves. */
export function selects({ spec }: V1Service, { metadata }: V1Pod): boolean {
  const labels = { ...metadata?.labels, [SERVING_LABEL]: "true" };
  return Object.keys(spec?.selector ?? {}).length > 0 && covers(labels, spec?.selector);
}

/** Returns the names of the user's Services through which clients reach an adopted master. */
export function clientServicesOf({ metadata }: MetaMasterCluster): string[] {
  return metadata.annotations?.[CLIENT_SERVICES_ANNOTATION]?.match(/[^,\s]+/g) ?? [];
}

/**
 * Computes the condition `Ready`, which is always False, if one of the clients' Services is missing
 * or doesn't select the primary. Returns undefined otherwise, and if the Services are unknown.
 */
export function clientServiceOutage(state: ClusterState): ConditionValue<"Ready"> | undefined {
  const { cluster, members, userServices } = state;
  const primary = primaryOf(members);
  if (userServices === undefined || primary === undefined) return undefined;

  for (const name of clientServicesOf(cluster)) {
    const service = userServices.find((each) => nameOf(each) === name);
    // The endpoints of a Service without a selector are the user's own business.
    const isRight = service && (!service.spec?.selector || selects(service, primary.pod));
    if (isRight) continue;

    const fault = service ? "doesn't select the primary. Correct it" : "is missing. Create it";
    const message = `The clients' Service ${name} ${fault}, with the selector and the target ports of ${cluster.metadata.name}-primary. If no client needs it, remove its name from the annotation ${CLIENT_SERVICES_ANNOTATION} of the MetaMasterCluster.`;
    return { status: "False", reason: "ServiceMisrouted", message };
  }
  return undefined;
}

/**
 * Whether a Service targets a port of the master or of its proxy. Also true for a Service without
 * ports, because clients can reach any port through its DNS name.
 */
function hasMasterPort(service: V1Service, spec: Spec): boolean {
  const targets = service.spec?.ports?.map(targetOf);
  const proxied = proxiedPorts(spec).map(({ proxyPort }) => ({ containerPort: proxyPort }));
  const ports = [...(masterContainerOf(spec)?.ports ?? []), ...proxied];
  return targets?.some((target) => ports.some((port) => isTarget(port, target))) ?? true;
}

/**
 * Returns a message if a user's Service can't serve an alias, bypasses the sidecar's proxy, or can
 * send clients to standbys whose master isn't running. Otherwise returns undefined.
 */
export const serviceProblem: Check = (spec, members, services) => {
  const checks = [aliasProblem, bypassProblem, standbyProblem];
  const problems = checks.flatMap((check) => check(spec, members, services) ?? []);
  return problems.length === 0 ? undefined : problems.join(" ");
};

/** Returns a message about the first Service of `spec.primaryService.aliases` that is unusable. */
const aliasProblem: Check = (spec, _members, services) => {
  for (const name of aliasesByService(spec).keys()) {
    const service = services.find((each) => nameOf(each) === name);
    if (service !== undefined && canServeAliases(service)) continue;

    const subject = `spec.primaryService.aliases needs the Service ${name}`;
    return service !== undefined && isHeadless(service)
      ? `${subject}, whose selector lets clients bypass the sidecar and reach standbys. Run: kubectl patch service ${name} -p '{"spec":{"selector":null}}'`
      : `${subject}, which is missing or not headless. Create it with clusterIP: None and without a selector, or remove its aliases.`;
  }
  return undefined;
};

/**
 * Returns a message with a fix for the first Service that can send clients to standbys that refuse
 * them.
 */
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

/**
 * Returns a message about the first Service that sends clients straight to the master, and so
 * bypasses the proxy of `durability: OnReply`. It checks nothing until all pods proxy the ports of
 * the spec.
 */
export const bypassProblem: Check = (spec, members, services) => {
  // During a rollout, some pods lack the sidecar's port.
  const served = members.map(({ pod }) => servedPorts(pod));
  const isProxied = served.every(({ selector }) => covers(selector, proxyLabels(spec)));
  if (spec.durability !== "OnReply" || !isProxied) return undefined;

  for (const service of services.filter((each) => members.some(({ pod }) => selects(each, pod)))) {
    const name = nameOf(service);
    const fact = `The Service ${name} bypasses the sidecar, so OnReply doesn't protect its clients.`;
    if (isHeadless(service) && hasMasterPort(service, spec)) {
      return `${fact} Its DNS names lead to the pods themselves. List them in spec.primaryService.aliases, and run: kubectl patch service ${name} -p '{"spec":{"selector":null}}'`;
    }

    const { ports = [] } = service.spec ?? {};
    const right = served[0] && portsThroughProxy(ports, spec, served[0]);
    const wanted = right?.find((port) => !ports.includes(port));
    if (wanted !== undefined) {
      return `${fact} Set the targetPort of its port ${wanted.port} to ${wanted.targetPort}.`;
    }
  }
  return undefined;
};

/**
 * Returns an error message if applying `spec` would close or redirect a port of the sidecar's proxy
 * that a user's Service still targets.
 */
export const closedProxyError: Check = (spec, members, services) => {
  const wanted = proxiedPorts(spec);
  for (const { pod } of members) {
    for (const service of services.filter((each) => selects(each, pod))) {
      for (const port of service.spec?.ports ?? []) {
        const { proxied } = servedPorts(pod);
        const index = proxied.findIndex((_, each) => proxyPortAt(each) === targetOf(port));
        const now = proxied[index];
        if (now !== undefined && now !== wanted[index]?.port) {
          return `The Service ${nameOf(service)} targets a port of the sidecar that this spec would close or redirect. First set its targetPort to ${now}, both in its manifest and with kubectl edit.`;
        }
      }
    }
  }
  return undefined;
};
