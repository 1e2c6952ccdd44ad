import { GROUP } from "./group.ts";

/** Owns the fields that the operator applies, and labels the objects that it manages. */
export const FIELD_MANAGER = "metamaster-operator";
export const MANAGED_BY_LABEL = "app.kubernetes.io/managed-by";
/** The name of the MetaMasterCluster that an object belongs to. */
export const CLUSTER_LABEL = `${GROUP}/cluster`;
/**
 * On a Job whose result counts for the status: `backup`, `drill` or `check`. Its pod has the label
 * `metamaster.io/backup` or `metamaster.io/drill` with the cluster's name, and no other of ours.
 */
export const RUN_LABEL = `${GROUP}/run`;
/** On such a Job: where the backups are that it writes or reads. */
export const STORE_ANNOTATION = `${GROUP}/store`;
/** On such a Job: the name that a user has asked for. */
export const BACKUP_NAME_ANNOTATION = `${GROUP}/backup-name`;
/** On an EndpointSlice: the name of its Service. */
export const SERVICE_NAME_LABEL = "kubernetes.io/service-name";
/** Set by the sidecars: `primary` or `standby`. */
export const ROLE_LABEL = `${GROUP}/role`;
/** Set by the primary's sidecar while the master is ready: `true`. `<name>-primary` selects it. */
export const SERVING_LABEL = `${GROUP}/serving`;
/**
 * On a pod: the master's ports whose replies the sidecar holds back. `9500-9501` are two ports, not
 * a range. Empty without `durability: OnReply`.
 */
export const PROXIED_PORTS_LABEL = `${GROUP}/proxied-ports`;
/**
 * On a pod: the sidecar's configuration file. In a ConfigMap it would change for existing pods,
 * which may lack the volumes, ports and probes that belong to the new settings.
 */
export const CONFIG_ANNOTATION = `${GROUP}/config`;
/** On a pod: the settings that its sidecar reloads, as JSON. */
export const SETTINGS_ANNOTATION = `${GROUP}/settings`;
/** On a pod: the digest of its template without what can change while it runs. */
export const TEMPLATE_ANNOTATION = `${GROUP}/template`;
/** On a pod whose template has not served yet: its `CanarySettings`. */
export const CANARY_ANNOTATION = `${GROUP}/canary`;
/** On a pod: the name of the master's container. kubectl uses it, too. */
export const MASTER_ANNOTATION = "kubectl.kubernetes.io/default-container";
/** On a pod: `https` if its sidecar serves HTTPS. The chart's PodMonitor uses it, too. */
export const SCHEME_ANNOTATION = `${GROUP}/scheme`;
/**
 * On a pod: the name of its headless Service, if that is not the cluster's name. The chart's
 * PodMonitor needs it for the pod's DNS name, because Prometheus doesn't see `spec.subdomain`.
 */
export const SUBDOMAIN_ANNOTATION = `${GROUP}/subdomain`;
/** On a pod: `true` replaces it together with its volume. Its member is no successor any more. */
export const NEW_VOLUME_ANNOTATION = `${GROUP}/new-volume`;
/** On a pod: the operator is about to replace its volume. Its member is no successor any more. */
export const VOLUME_OUTDATED_ANNOTATION = `${GROUP}/volume-outdated`;
/** On the primary's pod: the name of the pod that should become primary. */
export const SWITCHOVER_ANNOTATION = `${GROUP}/switchover-to`;
/** On the primary's pod: why its sidecar has refused the switchover. It replaces the request. */
export const REFUSED_ANNOTATION = `${GROUP}/switchover-refused`;
/** On a standby's pod: with each new value, its sidecar tries one put to the bucket. */
export const TRY_PUT_ANNOTATION = `${GROUP}/try-put`;
/** On the pods of the other members: the member and the epoch of the last claim. */
export const FENCED_ANNOTATION = `${GROUP}/fenced-by`;
/** On the resource: a new value replaces all pods. */
export const RESTARTED_ANNOTATION = `${GROUP}/restarted-at`;
/** On the Lease: the last holders as `NONCE@MS,...`. The Lease itself only has the current one. */
export const HELD_BY_ANNOTATION = `${GROUP}/held-by`;
/** On the Lease: a person sets it to move the cluster into the Lease's namespace. */
export const MOVE_TO_ANNOTATION = `${GROUP}/move-to`;
/**
 * On the Lease: whether a member may found a cluster in an empty prefix. It is `No`, `Yes` for a
 * member without `bootstrap.from`, or the URL that the member must have there. The operator sets
 * it, and each write of a member removes it.
 */
export const MAY_FOUND_ANNOTATION = `${GROUP}/may-found`;
export const MAY_NOT_FOUND = "No";

/** The value of `MAY_FOUND_ANNOTATION` that allows a member with this source to found a cluster. */
export function foundingPermit(source: { readonly url: string } | undefined): string {
  return source?.url ?? "Yes";
}

/** On a claim: the newest quarantine that its member has reported. The operator keeps the claim. */
export const QUARANTINE_ANNOTATION = `${GROUP}/quarantine`;
/** On the first claim: its member was last seen as the only one, so the other volumes are older. */
export const ONLY_MEMBER_ANNOTATION = `${GROUP}/only-member`;
/** On a node. Its pods get it from Kubernetes 1.35, or else from the operator. */
export const ZONE_LABEL = "topology.kubernetes.io/zone";
