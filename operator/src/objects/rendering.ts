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

/** On the StatefulSet: the last `Rendering` that has served. */
const RENDERED_ANNOTATION = `${GROUP}/rendered`;
/** A rendering has it three times, and Kubernetes allows 256 KiB for all annotations. */
const SOURCE_BYTES_MAX = 64 * 1024;

/**
 * What the operator has made of a spec, as far as a change would replace pods. Another version of
 * the operator renders the same spec differently, and an upgrade must not restart the members: the
 * old rendering stays until the spec changes, no pod exists, or a user asks for a restart.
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

/** The part of a resource that reaches its pods. */
export interface Source {
  readonly spec: unknown;
  readonly restartedAt?: string | undefined;
}

/** A spec with all defaults, and with required values that no one uses. */
const defaults = resource.shape.spec.parse({
  bucket: { url: "s3://none/none" },
  template: { spec: { containers: [{ name: "x" }] } },
  volumeClaimTemplate: { spec: { resources: { requests: { storage: "1Ki" } } } },
});

/**
 * Digest of what the user has set. Fields with their default value don't count, so that a new
 * version of the operator can add fields.
 */
export function inputsOf({ spec, metadata }: MetaMasterCluster): string {
  const { backup } = memberStores(spec);
  return digestOf([
    canonical(withoutDefaults(podFields(spec, []), defaults)),
    restartedAt(metadata),
    // Of serviceAccount.annotations, only this reaches the pods.
    ...Object.keys(identityLabels(spec)),
    // Of spec.backup, only the store does, and only as the source of bootstrap.from.
    ...(backup === undefined ? [] : [canonical(backup)]),
  ]);
}

/** The fields that a running pod can't take on. */
function podFields(value: unknown, path: readonly string[]): unknown {
  const effect = effectOf(path);
  if (effect !== undefined) return effect === "NewPods" || effect === "Never" ? value : undefined;
  const entries = Object.entries(isObject(value) ? value : {})
    .map(([key, each]) => [key, podFields(each, [...path, key])] as const)
    .filter(([, each]) => each !== undefined);
  // An undo would remove an optional section that the earlier source lacks, with its other fields.
  return entries.length === 0 && path.length > 1 ? undefined : Object.fromEntries(entries);
}

export function restartedAt({ annotations }: MetaMasterCluster["metadata"]): string | undefined {
  return annotations?.[RESTARTED_ANNOTATION];
}

export function sourceOf({ spec, metadata }: MetaMasterCluster): Source {
  return { spec: podFields(spec, []), restartedAt: restartedAt(metadata) };
}

/** The revision of the pods that the StatefulSet creates now. */
export function offeredRevision({ spec }: V1StatefulSet): string | undefined {
  return spec?.template.metadata?.annotations?.[TEMPLATE_ANNOTATION];
}

export function storedRendering(set: V1StatefulSet | undefined): Rendering | undefined {
  return parsed(set?.metadata?.annotations?.[RENDERED_ANNOTATION]);
}

export function renderedAnnotation(rendering: Rendering): Readonly<Record<string, string>> {
  const { inputs, template, revision, source, previous, servicePorts } = rendering;
  // In a fixed order, because another text would be another write.
  const value = JSON.stringify({ inputs, template, revision, source, previous, servicePorts });
  return { [RENDERED_ANNOTATION]: value };
}

/** Without its rendering in the annotation, a rollout could not go back. */
export function sizeError(cluster: MetaMasterCluster): string | undefined {
  const bytes = Buffer.byteLength(JSON.stringify(sourceOf(cluster)));
  if (bytes <= SOURCE_BYTES_MAX) return undefined;
  return `spec.template has about ${Math.ceil(bytes / 1024)} KiB, and the operator can keep ${SOURCE_BYTES_MAX / 1024} KiB to go back to. Move long scripts and values into a ConfigMap.`;
}

/** The sidecars' image if this operator would use another one. */
export function outdatedSidecar(
  { spec }: MetaMasterCluster,
  { template }: Rendering,
  image: string,
): string | undefined {
  const current = template.spec?.initContainers?.find(({ name }) => name === SIDECAR_CONTAINER);
  return current?.image === (spec.sidecar.image ?? image) ? undefined : current?.image;
}

/** Undefined also if someone has edited the annotation. */
function parsed(annotation: string | undefined): Rendering | undefined {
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
