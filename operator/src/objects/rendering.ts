import type { V1PodTemplateSpec, V1ServicePort, V1StatefulSet } from "@kubernetes/client-node";
import { GROUP } from "../../../api/src/group.ts";
import { RESTARTED_ANNOTATION, TEMPLATE_ANNOTATION } from "../../../api/src/labels.ts";
import {
  effectOf,
  resource,
  SIDECAR_CONTAINER,
  type MetaMasterCluster,
} from "../../../crds/src/index.ts";
import { canonical, digestOf } from "../base/digest.ts";
import { identityLabels } from "./metadata.ts";
import { memberStores } from "./stores/store-access.ts";
import { isObject } from "../../../sidecar/src/base/text/json.ts";

/** The StatefulSet's annotation that stores the last `Rendering` whose pods have served. */
const RENDERED_ANNOTATION = `${GROUP}/rendered`;
/**
 * The size limit of a `Source`. A rendering contains about three times as much (`template`,
 * `source` and `previous`), and Kubernetes allows 256 KiB for all annotations.
 */
const SOURCE_BYTES_MAX = 64 * 1024;

/**
 * The pod template that the operator has built from a spec, together with what it was built from.
 *
 * It is stored because another version of the operator may build another template from the same
 * spec, and an upgrade must not restart the members. The old rendering stays until the spec
 * changes, no pod exists, or a user asks for a restart.
 */
export interface Rendering {
  /** Digest of what the user has set. */
  readonly inputs: string;
  readonly template: V1PodTemplateSpec;
  /** Digest of the template. Pods have it in an annotation. */
  readonly revision: string;
  /** What the user has set, for `kubectl metamaster rollout undo`. */
  readonly source: Source;
  /** The source of the rendering before this one. */
  readonly previous?: Source | undefined;
  /** The last `primaryService.spec.ports` that worked. */
  readonly servicePorts?: readonly V1ServicePort[] | undefined;
}

/** The fields of a MetaMasterCluster that can't change on running pods. */
export interface Source {
  readonly spec: unknown;
  readonly restartedAt?: string | undefined;
}

/**
 * The values that `inputsDigestOf` leaves out: for each field, the default with which it was
 * introduced. StatefulSets store that digest, so these values must never change. A field whose
 * default has changed is therefore listed here. The required fields have placeholders that no real
 * spec uses.
 */
const firstDefaults = resource.shape.spec.parse({
  durability: "Async",
  barrier: { waitFor: "Bucket" },
  bucket: { url: "s3://none/none" },
  template: { spec: { containers: [{ name: "x" }] } },
  volumeClaimTemplate: { spec: { resources: { requests: { storage: "1Ki" } } } },
});

/**
 * Returns a digest of the user's settings whose change requires new pods. Fields with their first
 * default don't count, so that a new version of the operator can add fields without a rollout.
 */
export function inputsDigestOf({ spec, metadata }: MetaMasterCluster): string {
  const { backup } = memberStores(spec);
  return digestOf([
    canonical(withoutDefaults(podFields(spec, []), firstDefaults)),
    restartedAt(metadata),
    // Of serviceAccount.annotations, only this reaches the pods.
    ...Object.keys(identityLabels(spec)),
    // Of spec.backup, only the store does, and only as the source of bootstrap.from.
    ...(backup === undefined ? [] : [canonical(backup)]),
  ]);
}

/**
 * Computes the digest that identifies a change of the spec, so that a failed rollout is only tried
 * again after a correction. More time for the master's start is a correction too, and so are other
 * ports of the Service.
 */
export function changeDigest(
  { spec }: MetaMasterCluster,
  { inputs }: Pick<Rendering, "inputs">,
): string {
  return digestOf([inputs, spec.update.startTimeout, spec.primaryService.spec["ports"]]);
}

/**
 * Filters `value`, the part of the spec at `path`, down to the fields that can't change on a
 * running pod. Returns undefined for a part that is left out entirely.
 */
function podFields(value: unknown, path: readonly string[]): unknown {
  const effect = effectOf(path);
  if (effect !== undefined) return effect === "NewPods" || effect === "Never" ? value : undefined;
  const entries = Object.entries(isObject(value) ? value : {})
    .map(([key, each]) => [key, podFields(each, [...path, key])] as const)
    .filter(([, each]) => each !== undefined);
  // Leave out an empty nested section. If the earlier source lacks it, `rollout undo` would
  // otherwise remove the whole section, including its other fields.
  return entries.length === 0 && path.length > 1 ? undefined : Object.fromEntries(entries);
}

/** Returns the value of the annotation with which a user asks to replace all pods, if it is set. */
export function restartedAt({ annotations }: MetaMasterCluster["metadata"]): string | undefined {
  return annotations?.[RESTARTED_ANNOTATION];
}

/** Returns the fields of the spec that can't change on running pods, and the restart annotation. */
export function sourceOf({ spec, metadata }: MetaMasterCluster): Source {
  return { spec: podFields(spec, []), restartedAt: restartedAt(metadata) };
}

/** Returns the revision (the template's digest) of the pods that the StatefulSet creates now. */
export function offeredRevision({ spec }: V1StatefulSet): string | undefined {
  return spec?.template.metadata?.annotations?.[TEMPLATE_ANNOTATION];
}

/**
 * Returns the rendering in the StatefulSet's annotation, or undefined if it is missing or invalid.
 */
export function storedRendering(set: V1StatefulSet | undefined): Rendering | undefined {
  return parseRendering(set?.metadata?.annotations?.[RENDERED_ANNOTATION]);
}

/** Builds the annotation that stores a rendering on the StatefulSet, as JSON. */
export function renderedAnnotation(rendering: Rendering): Readonly<Record<string, string>> {
  const { inputs, template, revision, source, previous, servicePorts } = rendering;
  // Keep the keys in a fixed order, because a different text would cause another write.
  const value = JSON.stringify({ inputs, template, revision, source, previous, servicePorts });
  return { [RENDERED_ANNOTATION]: value };
}

/**
 * Returns an error message if the pod-related fields of the spec are too large to store in the
 * StatefulSet's annotation. Without that copy, a rollout could not be rolled back.
 */
export function sizeError(cluster: MetaMasterCluster): string | undefined {
  const bytes = Buffer.byteLength(JSON.stringify(sourceOf(cluster)));
  if (bytes <= SOURCE_BYTES_MAX) return undefined;
  return `spec.template has about ${Math.ceil(bytes / 1024)} KiB, but the operator can store only ${SOURCE_BYTES_MAX / 1024} KiB for a rollback. Move long scripts and values into a ConfigMap.`;
}

/**
 * Returns the sidecar image of a rendering if this operator would now use another one, and
 * otherwise undefined. `image` is the operator's default.
 */
export function outdatedSidecar(
  { spec }: MetaMasterCluster,
  { template }: Rendering,
  image: string,
): string | undefined {
  const current = template.spec?.initContainers?.find(({ name }) => name === SIDECAR_CONTAINER);
  return current?.image === (spec.sidecar.image ?? image) ? undefined : current?.image;
}

/**
 * Parses a stored rendering. Returns undefined if it is missing or malformed, as after a manual
 * edit.
 */
function parseRendering(annotation: string | undefined): Rendering | undefined {
  try {
    const value: unknown = JSON.parse(annotation ?? "null");
    if (!isObject(value)) return undefined;
    const { inputs, template, revision, source } = value;
    if (typeof inputs !== "string" || typeof revision !== "string") return undefined;
    if (!isObject(template) || !isObject(source)) return undefined;
    return { ...value, inputs, template, revision, source: { ...source, spec: source["spec"] } };
  } catch {
    return undefined;
  }
}

/**
 * Returns a copy of `value` without the fields that equal their default in `fallback`, at any
 * depth. Objects that end up empty are left out too.
 */
function withoutDefaults(value: unknown, fallback: unknown): unknown {
  if (Array.isArray(value)) {
    const item: unknown = Array.isArray(fallback) ? fallback[0] : undefined;
    return value.map((each) => withoutDefaults(each, item));
  }
  if (!isObject(value) || !isObject(fallback)) return value;

  const entries = Object.entries(value).flatMap(([key, each]) => {
    const rest = withoutDefaults(each, fallback[key]);
    const isDefault =
      JSON.stringify(canonical(each)) === JSON.stringify(canonical(fallback[key])) ||
      (isObject(rest) && Object.keys(rest).length === 0);
    return isDefault ? [] : [[key, rest] as const];
  });
  return Object.fromEntries(entries);
}
