import type { V1ObjectMeta, V1PodTemplateSpec } from "@kubernetes/client-node";
import { GROUP } from "../../../api/src/group.ts";
import {
  SETTINGS_ANNOTATION,
  SUBDOMAIN_ANNOTATION,
  TEMPLATE_ANNOTATION,
} from "../../../api/src/labels.ts";
import type { MetaMasterCluster } from "../../../crds/src/index.ts";
import { digestOf } from "../base/digest.ts";
import { labelsOf } from "./metadata.ts";
import { sidecarSettings } from "./sidecar-config.ts";

// Labels and annotations that change without new pods (docs/decisions/0040).

type Kind = "labels" | "annotations";
type Strings = Readonly<Record<string, string>>;
type Metadata = { readonly [K in Kind]?: Strings | undefined };

/** On a pod: the keys that it has from `spec.inheritedMetadata`, so that they can be removed. */
const INHERITED = {
  labels: `${GROUP}/inherited-labels`,
  annotations: `${GROUP}/inherited-annotations`,
};

/** The operator's own annotations that it updates on running pods. */
const LIVE_ANNOTATIONS = [SETTINGS_ANNOTATION, SUBDOMAIN_ANNOTATION, ...Object.values(INHERITED)];

/** Adds `spec.inheritedMetadata` to an object, whose own keys take precedence. */
export function inheriting<T extends { readonly metadata?: Metadata | undefined }>(
  cluster: MetaMasterCluster,
  object: T,
): T {
  const { labels, annotations } = cluster.spec.inheritedMetadata;
  const { metadata } = object;
  // Also on an object that lacks one of them on purpose.
  const own = labelsOf(cluster);
  const inherited = Object.fromEntries(Object.entries(labels).filter(([key]) => !(key in own)));
  return {
    ...object,
    metadata: {
      ...metadata,
      labels: { ...inherited, ...metadata?.labels },
      annotations: { ...annotations, ...metadata?.annotations },
    },
  };
}

/**
 * Returns the template of new pods, which need no operator to get the current metadata and
 * settings. `serviceName` is the name of the StatefulSet's headless Service.
 */
export function withLiveMetadata(
  cluster: MetaMasterCluster,
  template: V1PodTemplateSpec,
  serviceName = cluster.metadata.name,
): V1PodTemplateSpec {
  const { metadata } = inheriting(cluster, template);
  const lists = (["labels", "annotations"] as const).flatMap((kind) => {
    const own = template.metadata?.[kind] ?? {};
    const keys = Object.keys(metadata?.[kind] ?? {}).filter((key) => !(key in own));
    return keys.length === 0 ? [] : [[INHERITED[kind], keys.toSorted().join(",")] as const];
  });
  const annotations = {
    ...metadata?.annotations,
    ...Object.fromEntries(lists),
    ...(serviceName === cluster.metadata.name ? {} : { [SUBDOMAIN_ANNOTATION]: serviceName }),
    [SETTINGS_ANNOTATION]: JSON.stringify(sidecarSettings(cluster.spec)),
    [TEMPLATE_ANNOTATION]: digestOf(template),
  };
  return { ...template, metadata: { ...metadata, annotations } };
}

/** The entries of a merge patch that gives a pod what `withLiveMetadata` has added to `template`. */
export function liveChanges(
  kind: Kind,
  pod: V1ObjectMeta,
  template: V1ObjectMeta,
): Readonly<Record<string, string | null>> {
  const [present, wanted]: [Strings, Strings] = [pod[kind] ?? {}, template[kind] ?? {}];
  const keys = [
    ...inheritedKeys(kind, template),
    // A key that has moved to spec.template stays until the pod is replaced.
    ...inheritedKeys(kind, pod).filter((key) => !(key in wanted)),
    ...(kind === "annotations" ? LIVE_ANNOTATIONS : []),
  ];
  return Object.fromEntries(
    keys.filter((key) => present[key] !== wanted[key]).map((key) => [key, wanted[key] ?? null]),
  );
}

function inheritedKeys(kind: Kind, { annotations }: V1ObjectMeta): readonly string[] {
  return annotations?.[INHERITED[kind]]?.split(",") ?? [];
}
