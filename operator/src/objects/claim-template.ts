/** In this file, a "claim" is the PersistentVolumeClaim of a member's data volume. */
import type { V1PersistentVolumeClaim } from "@kubernetes/client-node";
import { GROUP } from "../../../api/src/group.ts";
import { dataVolume, type MetaMasterCluster } from "../../../crds/src/index.ts";
import type { KubeObject } from "../base/object.ts";
import { parseQuantity } from "../base/quantity.ts";
import { withInheritedMetadata } from "./live-metadata.ts";

/**
 * The annotation of a claim that records the size, access mode and storage class that the spec
 * asked for when the claim last satisfied it.
 */
const VOLUME_ANNOTATION = `${GROUP}/volume`;

type Template = MetaMasterCluster["spec"]["volumeClaimTemplate"];

/**
 * Returns `spec.volumeClaimTemplate` with the inherited labels and annotations, and with the
 * annotation that records its size, access mode and storage class.
 */
export function wantedClaim(cluster: MetaMasterCluster): Template {
  const { metadata, spec } = withInheritedMetadata(cluster, cluster.spec.volumeClaimTemplate);
  const record = [
    spec.resources.requests.storage,
    ...spec.accessModes,
    spec.storageClassName ?? "",
  ];
  const annotations = { ...metadata?.annotations, [VOLUME_ANNOTATION]: record.join(" ").trim() };
  return { metadata: { ...metadata, annotations }, spec };
}

/** Builds the StatefulSet's PersistentVolumeClaim template for the data volume. */
export function claimTemplate(cluster: MetaMasterCluster): V1PersistentVolumeClaim {
  const { metadata, spec } = wantedClaim(cluster) as V1PersistentVolumeClaim;
  return {
    apiVersion: "v1",
    kind: "PersistentVolumeClaim",
    metadata: { name: dataVolume(cluster.spec), ...metadata },
    spec: { ...spec, volumeMode: "Filesystem" },
  };
}

/**
 * Returns the size, access mode and storage class that a PersistentVolumeClaim's annotation
 * records, such as `10Gi ReadWriteOnce fast`. Returns undefined without the annotation.
 */
export function recordedVolumeSpec({ metadata }: KubeObject = {}): string | undefined {
  return metadata?.annotations?.[VOLUME_ANNOTATION];
}

/**
 * Whether a PersistentVolumeClaim has been given a volume: it specifies one, or is no longer
 * Pending.
 */
export function isBound({ spec, status }: V1PersistentVolumeClaim): boolean {
  return status?.phase !== "Pending" || (spec?.volumeName ?? "") !== "";
}

/**
 * Whether a PersistentVolumeClaim must be replaced, because the spec has changed in a way that it
 * can't follow: another storage class or access mode, a smaller size, or a larger size while it is
 * unbound. Only a change of the spec counts, so a claim that was created or enlarged by hand
 * stays.
 */
export function isOutdated(claim: V1PersistentVolumeClaim, { spec }: Template): boolean {
  const [size, mode, storageClass] = recordedVolumeSpec(claim)?.split(" ") ?? [];
  if (size === undefined) return false;

  const bytes = parseQuantity(spec.resources.requests.storage);
  const sizes = [size, claim.spec?.resources?.requests?.["storage"] ?? size].map(parseQuantity);
  return (
    differs(spec.storageClassName, storageClass, claim.spec?.storageClassName) ||
    // The spec now asks for the default class, which may differ from the recorded one.
    (spec.storageClassName === undefined && storageClass !== undefined) ||
    differs(spec.accessModes[0], mode, ...(claim.spec?.accessModes ?? [])) ||
    sizes.every((each) => each > bytes) ||
    // Kubernetes expands only bound claims.
    (!isBound(claim) && sizes.every((each) => each < bytes))
  );
}

/** Whether `wanted` is set and equals none of the other values. */
function differs(wanted: string | undefined, ...others: (string | undefined)[]): boolean {
  return wanted !== undefined && !others.includes(wanted);
}
