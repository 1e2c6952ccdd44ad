import type { V1PersistentVolumeClaim } from "@kubernetes/client-node";
import { GROUP } from "../../../api/src/group.ts";
import { dataVolume, type MetaMasterCluster } from "../../../crds/src/index.ts";
import type { KubeObject } from "../base/object.ts";
import { amountOf } from "../base/quantity.ts";
import { inheriting } from "./live-metadata.ts";

/** On a claim: the size, access mode and class that the spec had when the claim last suited it. */
const VOLUME_ANNOTATION = `${GROUP}/volume`;

type Template = MetaMasterCluster["spec"]["volumeClaimTemplate"];

/** `spec.volumeClaimTemplate` with all labels and annotations. */
export function wantedClaim(cluster: MetaMasterCluster): Template {
  const { metadata, spec } = inheriting(cluster, cluster.spec.volumeClaimTemplate);
  const record = [
    spec.resources.requests.storage,
    ...spec.accessModes,
    spec.storageClassName ?? "",
  ];
  const annotations = { ...metadata?.annotations, [VOLUME_ANNOTATION]: record.join(" ").trim() };
  return { metadata: { ...metadata, annotations }, spec };
}

export function claimTemplate(cluster: MetaMasterCluster): V1PersistentVolumeClaim {
  const { metadata, spec } = wantedClaim(cluster) as V1PersistentVolumeClaim;
  return {
    apiVersion: "v1",
    kind: "PersistentVolumeClaim",
    metadata: { name: dataVolume(cluster.spec), ...metadata },
    spec: { ...spec, volumeMode: "Filesystem" },
  };
}

export function recordOf({ metadata }: KubeObject = {}): string | undefined {
  return metadata?.annotations?.[VOLUME_ANNOTATION];
}

export function isBound({ spec, status }: V1PersistentVolumeClaim): boolean {
  return status?.phase !== "Pending" || (spec?.volumeName ?? "") !== "";
}

/**
 * The spec has changed in a way that this claim can't follow. A difference alone doesn't count: a
 * claim that was created or enlarged by hand stays.
 */
export function isOutdated(claim: V1PersistentVolumeClaim, { spec }: Template): boolean {
  const [size, mode, storageClass] = recordOf(claim)?.split(" ") ?? [];
  if (size === undefined) return false;
  const bytes = amountOf(spec.resources.requests.storage);
  const sizes = [size, claim.spec?.resources?.requests?.["storage"] ?? size].map(amountOf);
  return (
    differs(spec.storageClassName, storageClass, claim.spec?.storageClassName) ||
    // The default class may be another one.
    (spec.storageClassName === undefined && storageClass !== undefined) ||
    differs(spec.accessModes[0], mode, ...(claim.spec?.accessModes ?? [])) ||
    sizes.every((each) => each > bytes) ||
    // Kubernetes expands only bound claims.
    (!isBound(claim) && sizes.every((each) => each < bytes))
  );
}

function differs(wanted: string | undefined, ...others: (string | undefined)[]): boolean {
  return wanted !== undefined && !others.includes(wanted);
}
