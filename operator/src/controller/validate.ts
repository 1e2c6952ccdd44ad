import type { MetaMasterCluster } from "../../../crds/src/index.ts";
import { holdError } from "../objects/held-master.ts";
import { bypassError } from "../objects/reply-proxy.ts";
import { sizeError } from "../objects/rendering.ts";
import { overlap, sourceStore } from "../objects/stores/store-access.ts";

/**
 * Finds errors in a spec that the rules of the CustomResourceDefinition can't find. Returns a
 * message that names the field and the remedy.
 *
 * It never compares resources: they may belong to other tenants. The bucket decides who owns a
 * prefix (docs/decisions/0039).
 */
export function specError(cluster: MetaMasterCluster, hasCertificate: boolean): string | undefined {
  return (
    sourceError(cluster) ??
    holdError(cluster.spec) ??
    bypassError(cluster.spec) ??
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
  const isEncrypted = spec.bucket.encryption !== undefined;
  const isSourceEncrypted = source.encryption !== undefined;
  if (isOwn && isEncrypted && !isSourceEncrypted)
    return "The cluster is encrypted, so its backups must be. Set spec.backup.bucket.encryption.";
  if (isOwn || isEncrypted || !isSourceEncrypted) return undefined;
  return "spec.bootstrap.from is encrypted, so a cluster that starts from it must be. Create this resource again with spec.bucket.encryption, or remove spec.bootstrap.from.";
}
