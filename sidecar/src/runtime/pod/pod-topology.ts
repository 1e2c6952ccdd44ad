import {
  NEW_VOLUME_ANNOTATION,
  VOLUME_OUTDATED_ANNOTATION,
  ZONE_LABEL,
} from "../../../../api/src/labels.ts";
import type { PodView } from "./own-pod.ts";

/**
 * A user sets the first and the operator the second. The operator deletes the volume of this pod
 * once its member is no successor.
 */
const VOLUME_ANNOTATIONS = [NEW_VOLUME_ANNOTATION, VOLUME_OUTDATED_ANNOTATION];

/** What decides whether this member is a good successor. */
export interface PodPlacement {
  readonly zone?: string | undefined;
  readonly isLeaving?: boolean | undefined;
}

/**
 * Kubernetes or the operator copies the zone from the node. A deleted pod leaves at once, because
 * the kubelet signals the sidecar only after the other containers have ended.
 */
export function podTopology(
  view: Pick<PodView, "labels" | "annotations" | "isTerminating"> | undefined,
): PodPlacement {
  if (view === undefined) return {};
  const zone = view.labels[ZONE_LABEL];
  return {
    zone: typeof zone === "string" && zone !== "" ? zone : undefined,
    isLeaving:
      view.isTerminating || VOLUME_ANNOTATIONS.some((key) => view.annotations[key] === "true"),
  };
}
