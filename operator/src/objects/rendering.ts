import type { V1PodTemplateSpec, V1StatefulSet } from "@kubernetes/client-node";
import {
  effectOf,
  GROUP,
  resource,
  SIDECAR_CONTAINER,
  type MetaMasterCluster,
} from "../../../crds/src/index.ts";
import { canonical, digestOf, isRecord } from "../base/digest.ts";
import { identityLabels } from "./metadata.ts";

/** On the StatefulSet: the current `Rendering`. */
const RENDERED_ANNOTATION = `${GROUP}/rendered`;
/** On the cluster: a new value replaces all pods, one by one, with what this operator renders. */
export const RESTARTED_ANNOTATION = `${GROUP}/restarted-at`;
/** Kubernetes allows 256 KiB for all annotations of an object. */
const RENDERED_CHARS_MAX = 128 * 1024;

/**
 * What the operator has made of a spec, as far as a change would replace pods. Another version of
 * the operator renders the same spec differently, and an upgrade must not restart the members: the
 * old rendering stays until the spec changes, no pod exists, or a user asks for a restart.
 */
export interface Rendering {
  /** Digest of what the user has set. */
  readonly inputs: string;
  readonly template: V1PodTemplateSpec;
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
  return digestOf([
    canonical(withoutDefaults(podFields(spec, []), defaults)),
    restartedAt(metadata),
    // Of serviceAccount.annotations, only this reaches the pods.
    ...Object.keys(identityLabels(spec)),
  ]);
}

/** The fields that a running pod can't take on. */
function podFields(value: unknown, path: readonly string[]): unknown {
  const effect = effectOf(path);
  if (effect !== undefined) return effect === "NewPods" || effect === "Never" ? value : undefined;
  return Object.fromEntries(
    Object.entries(isRecord(value) ? value : {})
      .map(([key, each]) => [key, podFields(each, [...path, key])] as const)
      .filter(([, each]) => each !== undefined),
  );
}

export function restartedAt({ annotations }: MetaMasterCluster["metadata"]): string | undefined {
  return annotations?.[RESTARTED_ANNOTATION];
}

/** The rendering that the existing pods must keep; undefined: render the spec again. */
export function currentRendering(
  cluster: MetaMasterCluster,
  set: V1StatefulSet | undefined,
  pods: number,
): Rendering | undefined {
  const rendering = parsed(set?.metadata?.annotations?.[RENDERED_ANNOTATION]);
  return pods > 0 && rendering?.inputs === inputsOf(cluster) ? rendering : undefined;
}

/** Empty if the rendering is too long. Then an upgrade of the operator restarts the pods. */
export function renderedAnnotation(rendering: Rendering): Readonly<Record<string, string>> {
  const value = JSON.stringify(rendering);
  return value.length > RENDERED_CHARS_MAX ? {} : { [RENDERED_ANNOTATION]: value };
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
    if (!isRecord(value)) return undefined;
    const { inputs, template } = value;
    return typeof inputs === "string" && isRecord(template) ? { inputs, template } : undefined;
  } catch {
    return undefined;
  }
}

function withoutDefaults(value: unknown, fallback: unknown): unknown {
  if (Array.isArray(value)) {
    const item: unknown = Array.isArray(fallback) ? fallback[0] : undefined;
    return value.map((each) => withoutDefaults(each, item));
  }
  if (!isRecord(value) || !isRecord(fallback)) return value;
  const entries = Object.entries(value).flatMap(([key, each]) => {
    const rest = withoutDefaults(each, fallback[key]);
    const isDefault =
      JSON.stringify(canonical(each)) === JSON.stringify(canonical(fallback[key])) ||
      (isRecord(rest) && Object.keys(rest).length === 0);
    return isDefault ? [] : [[key, rest] as const];
  });
  return Object.fromEntries(entries);
}
