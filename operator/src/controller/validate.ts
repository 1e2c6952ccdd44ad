import type { V1ContainerPort } from "@kubernetes/client-node";
import {
  HOST_NETWORK_MESSAGE,
  PEER_PORT,
  SIDECAR_PORT_LAST,
  PORT_MESSAGE,
  type MetaMasterCluster,
} from "../../../crds/src/index.ts";
import { holdError } from "../objects/held-master.ts";
import { bypassError } from "../objects/reply-proxy.ts";
import { sizeError } from "../objects/rendering.ts";
import { overlap, sourceStore } from "../objects/stores/store-access.ts";
import { isTcp, userPodSpec } from "../objects/user-pod.ts";

/**
 * Finds errors in a spec that the rules of the CustomResourceDefinition can't find, or didn't find
 * in an older version. Returns a message that names the field and the remedy.
 *
 * It never compares resources: they may belong to other tenants. The bucket decides who owns a
 * prefix (docs/decisions/0039).
 */
export function specError(cluster: MetaMasterCluster, hasCertificate: boolean): string | undefined {
  return (
    sourceError(cluster) ??
    templateError(cluster) ??
    sizeError(cluster) ??
    tlsError(cluster, hasCertificate)
  );
}

/** Otherwise a rollout would stop at the first member, which the operator couldn't read. */
function tlsError({ spec }: MetaMasterCluster, hasCertificate: boolean): string | undefined {
  if (spec.sidecar.tls === undefined || hasCertificate) return undefined;
  return "spec.sidecar.tls is set, but the operator has no client certificate. Set tls.secretName in the operator's chart, or remove spec.sidecar.tls.";
}

function sourceError({ spec }: MetaMasterCluster): string | undefined {
  const source = sourceStore(spec);
  if (source === undefined) return undefined;
  const isOwn = spec.bootstrap.from?.url === undefined;
  const field = isOwn ? "spec.backup.bucket" : "spec.bootstrap.from";
  if (overlap(source, spec.bucket))
    return `${field}.url (${source.url}) and spec.bucket.url overlap, but a cluster can't be a copy of itself. Correct it, or remove spec.bootstrap.from.`;
  const [isEncrypted, isSourceEncrypted] = [spec.bucket, source].map(
    (each) => each.encryption !== undefined,
  );
  if (isOwn && isEncrypted && !isSourceEncrypted)
    return "The cluster is encrypted, so its backups must be. Set spec.backup.bucket.encryption.";
  if (isOwn || isEncrypted || !isSourceEncrypted) return undefined;
  return "spec.bootstrap.from is encrypted, so a cluster that starts from it must be. Create this resource again with spec.bucket.encryption, or remove spec.bootstrap.from.";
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
  return containerPort >= PEER_PORT && containerPort <= SIDECAR_PORT_LAST && isTcp(port);
}
