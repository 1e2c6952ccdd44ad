/**
 * The members have the old pods' labels, so the old NetworkPolicies apply to them. Those policies
 * know nothing of the sidecar's ports, the bucket or the API server. Policies only add up, so one
 * more policy allows that traffic.
 */
import type * as k8s from "@kubernetes/client-node";
import { CLUSTER_LABEL, COMMAND_LABEL } from "../../../api/src/labels.ts";
import { HTTP_PORT, PEER_PORT, type MetaMasterCluster } from "../../../crds/src/index.ts";
import { isTarget, proxiedPorts } from "../../../operator/src/objects/reply-proxy.ts";
import { isTcp, masterContainerOf } from "../../../operator/src/objects/user-pod.ts";

/** The usual ports of object stores, of the clouds' metadata services and of the API server. */
const EGRESS_PORTS = [80, 443, 6443, 8443, 988];
const DNS_PORTS = [53, 5353];

/** An ingress rule as the API server sends it. The library's type renames the field `from`. */
interface IngressRule {
  readonly from?: readonly k8s.V1NetworkPolicyPeer[] | undefined;
  readonly ports?: readonly k8s.V1NetworkPolicyPort[];
}

/**
 * Builds the NetworkPolicies that the members and their Jobs need in addition to `policies`. Only
 * the clients that may reach a port of the master may reach its proxy.
 */
export function membersPolicies(
  policies: readonly k8s.V1NetworkPolicy[],
  cluster: MetaMasterCluster,
): object[] {
  const { name, namespace } = cluster.metadata;
  const members = { matchLabels: { [CLUSTER_LABEL]: name } };
  const restricts = (type: string): boolean =>
    policies.some(({ spec }) => spec?.policyTypes?.includes(type));
  const policyTypes = ["Ingress", "Egress"].filter(restricts);
  if (policyTypes.length === 0) return [];

  // After a switchover, the old primary passes its clients to the new one's proxies.
  const proxies = proxiedPorts(cluster.spec).map(({ proxyPort }) => ({ port: proxyPort }));
  const betweenMembers = [{ port: PEER_PORT }, ...proxies];
  const ingress = [
    { from: [{ podSelector: members }], ports: betweenMembers },
    // The operator and Prometheus read the status there. Nothing can be changed through this port.
    { ports: [{ port: HTTP_PORT }] },
    ...proxyRules(policies, cluster),
  ];
  const endpointPort = Number(new URL(cluster.spec.bucket.endpoint ?? "https://default").port);
  const outside = new Set(endpointPort === 0 ? EGRESS_PORTS : [...EGRESS_PORTS, endpointPort]);
  const egress = [
    { to: [{ podSelector: members }], ports: betweenMembers },
    { ports: DNS_PORTS.flatMap((port) => [{ port }, { port, protocol: "UDP" }]) },
    { ports: [...outside].map((port) => ({ port })) },
  ];

  const policy = (suffix: string, spec: object): object => ({
    apiVersion: "networking.k8s.io/v1",
    kind: "NetworkPolicy",
    metadata: { name: `${name}-${suffix}`, namespace },
    spec,
  });
  const ofMembers = policy("members", {
    podSelector: members,
    policyTypes,
    ingress: restricts("Ingress") ? ingress : undefined,
    egress: restricts("Egress") ? egress : undefined,
  });
  const jobs = { matchLabels: { [COMMAND_LABEL]: name } };
  const ofJobs = policy("jobs", { podSelector: jobs, policyTypes: ["Egress"], egress });
  return restricts("Egress") ? [ofMembers, ofJobs] : [ofMembers];
}

/** Returns, for each rule that opens a proxied port of the master, one that opens its proxy. */
function proxyRules(
  policies: readonly k8s.V1NetworkPolicy[],
  { spec }: MetaMasterCluster,
): IngressRule[] {
  const listed = masterContainerOf(spec)?.ports ?? [];
  const rules = policies.flatMap((policy): IngressRule[] => policy.spec?.ingress ?? []);
  return rules.flatMap(({ from, ports = [] }) => {
    const opened = proxiedPorts(spec).filter(({ port }) => {
      const own = listed.find((each) => isTcp(each) && each.containerPort === port);
      return own !== undefined && ports.some((allowed) => opens(allowed, own));
    });
    if (opened.length === 0) return [];
    return { from, ports: opened.map(({ proxyPort }) => ({ port: proxyPort })) };
  });
}

function opens(allowed: k8s.V1NetworkPolicyPort, own: k8s.V1ContainerPort): boolean {
  const { port, endPort } = allowed;
  if (!isTcp(allowed)) return false;
  if (port === undefined || isTarget(own, port)) return true;
  return Number(port) <= own.containerPort && own.containerPort <= (endPort ?? 0);
}
