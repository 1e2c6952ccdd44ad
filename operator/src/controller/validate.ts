import type { MetaMasterCluster } from "../../../crds/src/index.ts";
import { field, itemsOf } from "../../../sidecar/src/base/text/json.ts";
import { holdError } from "../objects/held-master.ts";
import { bypassError } from "../objects/reply-proxy.ts";
import { sizeError } from "../objects/rendering.ts";
import { overlap, sourceStore } from "../objects/stores/store-access.ts";
import { allContainers, masterContainerOf, userPodSpec } from "../objects/user-pod.ts";

/**
 * Checks a spec for errors that the rules of the CustomResourceDefinition can't find. Returns a
 * message with the field and the remedy for the first error, or undefined.
 *
 * It never compares the resource with others, because they may belong to other tenants. The bucket
 * decides who owns a prefix.
 */
export function specError(cluster: MetaMasterCluster, hasCertificate: boolean): string | undefined {
  return (
    sourceError(cluster) ??
    directoryError(cluster) ??
    restartError(cluster) ??
    holdError(cluster.spec) ??
    bypassError(cluster.spec) ??
    sizeError(cluster) ??
    tlsError(cluster, hasCertificate)
  );
}

/** Returns an error if the data volume would hide the program in the sidecar's image. */
function directoryError({ spec }: MetaMasterCluster): string | undefined {
  if (spec.dataDirectory !== "/app") return undefined;
  return "spec.dataDirectory is /app, where the volume would hide the sidecar's program. Mount the master's data at another path, such as /app/data.";
}

/**
 * Returns an error if the template changes when the kubelet restarts the master's container. The
 * rules of any container count, because a rule can restart the whole pod.
 */
function restartError({ spec }: MetaMasterCluster): string | undefined {
  const remedy =
    "MetaMaster relies on the kubelet's usual restarts of the master. Remove the field.";
  const ruled = allContainers(userPodSpec(spec)).find(
    (container) => itemsOf(field(container, "restartPolicyRules")).length > 0,
  );
  if (ruled !== undefined) {
    return `spec.template.spec: container ${ruled.name} has restartPolicyRules. ${remedy}`;
  }
  if (!masterContainerOf(spec)?.restartPolicy) return undefined;
  return `spec.template.spec: container ${spec.masterContainer} has a restartPolicy. ${remedy}`;
}

/**
 * Returns an error if the spec turns on TLS but the operator has no client certificate. The
 * operator could then read no member's status, and a rollout would stall.
 */
function tlsError({ spec }: MetaMasterCluster, hasCertificate: boolean): string | undefined {
  if (spec.sidecar.tls === undefined || hasCertificate) return undefined;
  return "spec.sidecar.tls is set, but the operator has no client certificate. Set tls.secretName in the operator's chart, or remove spec.sidecar.tls.";
}

/**
 * Returns an error if the store that `spec.bootstrap.from` starts from overlaps the cluster's
 * prefix, or if encrypted data would be copied to an unencrypted store.
 */
function sourceError({ spec }: MetaMasterCluster): string | undefined {
  const source = sourceStore(spec);
  if (source === undefined) return undefined;
  const isOwn = spec.bootstrap.from?.url === undefined;
  const place = isOwn ? "spec.backup.bucket" : "spec.bootstrap.from";
  if (overlap(source, spec.bucket)) {
    return `${place}.url (${source.url}) and spec.bucket.url overlap, but a cluster can't be a copy of itself. Correct it, or remove spec.bootstrap.from.`;
  }

  const isEncrypted = spec.bucket.encryption !== undefined;
  const isSourceEncrypted = source.encryption !== undefined;
  if (isOwn && isEncrypted && !isSourceEncrypted) {
    return "The cluster is encrypted, so its backups must be. Set spec.backup.bucket.encryption.";
  }
  if (isOwn || isEncrypted || !isSourceEncrypted) return undefined;
  return "spec.bootstrap.from is encrypted, so a cluster that starts from it must be. Create this resource again with spec.bucket.encryption, or remove spec.bootstrap.from.";
}
