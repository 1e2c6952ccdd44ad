import type { V1ContainerPort } from "@kubernetes/client-node";
import {
  HOST_NETWORK_MESSAGE,
  HTTP_PORT,
  SIDECAR_PORT_LAST,
  PORT_MESSAGE,
  type MetaMasterCluster,
} from "../../../crds/src/index.ts";
import { keyOf } from "../base/object.ts";
import { holdError } from "../objects/held-master.ts";
import { bypassError } from "../objects/reply-proxy.ts";
import { isTcp, userPodSpec } from "../objects/user-pod.ts";
import { hasHadPrimary } from "./failover.ts";

/**
 * Finds errors that the rules of the CustomResourceDefinition can't find, or didn't find in an
 * older version. Returns a message that names the field and the remedy.
 */
export function specError(
  cluster: MetaMasterCluster,
  all: readonly MetaMasterCluster[],
  hasCertificate: boolean,
): string | undefined {
  return prefixError(cluster, all) ?? templateError(cluster) ?? tlsError(cluster, hasCertificate);
}

/** Otherwise a rollout would stop at the first member, which the operator couldn't read. */
function tlsError({ spec }: MetaMasterCluster, hasCertificate: boolean): string | undefined {
  if (spec.sidecar.tls === undefined || hasCertificate) return undefined;
  return "spec.sidecar.tls is set, but the operator has no client certificate. Set tls.secretName in the operator's chart, or remove spec.sidecar.tls.";
}

/** Only the errors that concern the prefix in the bucket. */
export function prefixError(
  cluster: MetaMasterCluster,
  all: readonly MetaMasterCluster[],
): string | undefined {
  const { bootstrap, bucket } = cluster.spec;
  const { from } = bootstrap;
  if (from !== undefined && overlap(from.url, bucket.url)) {
    return `spec.bootstrap.from.url (${from.url}) and spec.bucket.url overlap, but a cluster can't be a copy of itself. Delete this resource and create it again with another cluster's prefix in bootstrap.from.url.`;
  }
  const owner = all.find(
    (each) =>
      keyOf(each) !== keyOf(cluster) && isOlder(each, cluster) && sharesPrefix(each, cluster),
  );
  if (owner === undefined) return undefined;
  const remedy = hasHadPrimary(cluster.status)
    ? "Undo the change of spec.bucket.endpoint, or delete"
    : "Delete";
  return `spec.bucket.url (${bucket.url}) overlaps with the prefix of ${keyOf(owner)}, which is older. Two clusters can't share a prefix. ${remedy} this resource and create it again with its own prefix.`;
}

function templateError({ spec }: MetaMasterCluster): string | undefined {
  const { hostNetwork, containers, initContainers } = userPodSpec(spec);
  if (hostNetwork === true) return `spec.template.spec.hostNetwork ${HOST_NETWORK_MESSAGE}.`;
  const unheld = holdError(spec) ?? bypassError(spec);
  if (unheld !== undefined) return unheld;
  const conflicting = [...containers, ...(initContainers ?? [])].find(({ ports }) =>
    ports?.some(isSidecarPort),
  );
  return (
    conflicting && `spec.template.spec: the ports of container ${conflicting.name} ${PORT_MESSAGE}.`
  );
}

function isSidecarPort(port: V1ContainerPort): boolean {
  const { containerPort } = port;
  return containerPort >= HTTP_PORT && containerPort <= SIDECAR_PORT_LAST && isTcp(port);
}

function sharesPrefix(a: MetaMasterCluster, b: MetaMasterCluster): boolean {
  const [one, other] = [a.spec.bucket, b.spec.bucket];
  return one.endpoint === other.endpoint && overlap(one.url, other.url);
}

/** The prefixes are equal, or one contains the other. */
function overlap(a: string, b: string): boolean {
  const [one, other] = [a, b].map((url) => `${url.replace(/\/+$/, "")}/`) as [string, string];
  return one.startsWith(other) || other.startsWith(one);
}

/** Creation times have whole seconds, so the uid decides if they are equal. */
function isOlder({ metadata: a }: MetaMasterCluster, { metadata: b }: MetaMasterCluster): boolean {
  const age = ({ creationTimestamp = "", uid = "" }: typeof a): string =>
    `${creationTimestamp} ${uid}`;
  return age(a) < age(b);
}
