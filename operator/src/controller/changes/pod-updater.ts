import type { V1Pod, V1StatefulSet } from "@kubernetes/client-node";
import { TEMPLATE_ANNOTATION, ZONE_LABEL } from "../../../../api/src/labels.ts";
import type { Clock } from "../../../../sidecar/src/base/clock.ts";
import { nameOf } from "../../base/object.ts";
import { apiMessage, statusCodeOf } from "../../kube/api-errors.ts";
import type { Writer } from "../../kube/writer.ts";
import type { Member } from "../../members/member.ts";
import { liveChanges } from "../../objects/live-metadata.ts";

const REVISION_LABEL = "controller-revision-hash";
const RETRY_MS = 15_000;

export interface PodUpdaterDeps {
  readonly writer: Pick<Writer, "patch">;
  readonly clock: Pick<Clock, "monotonicMs">;
}

/**
 * Returns the StatefulSet's `updateRevision` if the pod differs from the template only in what can
 * be patched, and otherwise undefined.
 */
function revisionOf({ metadata }: V1Pod, set: V1StatefulSet): string | undefined {
  const own = metadata?.annotations?.[TEMPLATE_ANNOTATION];
  const isSame = own === set.spec?.template.metadata?.annotations?.[TEMPLATE_ANNOTATION];
  return own !== undefined && isSame ? set.status?.updateRevision : undefined;
}

/**
 * Gives running pods the settings, labels and annotations of their StatefulSet's template, and
 * their zone.
 */
export class PodUpdater {
  readonly #deps: PodUpdaterDeps;
  #failure: { readonly message: string; readonly atMs: number } | undefined;

  constructor(deps: PodUpdaterDeps) {
    this.#deps = deps;
  }

  /**
   * Patches the pods whose labels or annotations are out of date. If the API server rejects a
   * patch, it pauses for 15 s and returns the message. It doesn't throw then, because that would
   * hold up a switchover or the status.
   */
  async update(
    members: readonly Member[],
    set: V1StatefulSet | undefined,
  ): Promise<string | undefined> {
    const { writer, clock } = this.#deps;
    const patches = members.flatMap((member) => {
      const { pod, deleting } = member;
      const patch = set && !deleting ? patchOf(member, set) : undefined;
      return patch === undefined ? [] : [{ pod, patch }];
    });

    const atMs = clock.monotonicMs();
    if (patches.length === 0 || atMs - (this.#failure?.atMs ?? atMs) >= RETRY_MS) {
      this.#failure = undefined;
    }

    for (const { pod, patch } of patches) {
      if (this.#failure !== undefined) break;
      try {
        await writer.patch(pod, patch);
      } catch (error) {
        const code = statusCodeOf(error);
        if (code === undefined) throw error;
        // The pod has been replaced, or has changed.
        if (code === 404 || code === 409) continue;
        const message = `Pod ${nameOf(pod)} can't get the settings, labels and annotations of the spec: ${apiMessage(error) ?? code}`;
        this.#failure = { message, atMs };
      }
    }
    return this.#failure?.message;
  }
}

/**
 * Builds the patch that gives a running pod the template's labels and annotations, its zone and its
 * revision label. Returns undefined if nothing differs, or the pod is not from our template.
 */
function patchOf(
  { pod, zone }: Member,
  set: V1StatefulSet,
): { readonly metadata: object } | undefined {
  const { metadata = {} } = pod;
  if (metadata.annotations?.[TEMPLATE_ANNOTATION] === undefined) return undefined;

  const template = set.spec?.template.metadata ?? {};
  // Without the new revision label, Kubernetes would count the pod as not updated, which raises an
  // alert in kube-prometheus.
  const isObserved = set.status?.observedGeneration === set.metadata?.generation;
  const revision = isObserved ? revisionOf(pod, set) : undefined;
  const isBehind = revision !== undefined && revision !== metadata.labels?.[REVISION_LABEL];

  const labels = {
    ...liveChanges("labels", metadata, template),
    // The sidecar reads its zone here. A label of the user stays, or two patches would alternate.
    ...(zone === undefined || ZONE_LABEL in (metadata.labels ?? {}) ? {} : { [ZONE_LABEL]: zone }),
    ...(isBehind ? { [REVISION_LABEL]: revision } : {}),
  };
  const annotations = liveChanges("annotations", metadata, template);
  if (Object.keys({ ...labels, ...annotations }).length === 0) return undefined;
  // `resourceVersion` protects a newer pod with the same name, which may have another template.
  return { metadata: { labels, annotations, resourceVersion: metadata.resourceVersion } };
}
