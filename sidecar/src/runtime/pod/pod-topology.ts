import {
  NEW_VOLUME_ANNOTATION,
  VOLUME_OUTDATED_ANNOTATION,
  ZONE_LABEL,
} from "../../../../api/src/labels.ts";
import type { PodView } from "./own-pod.ts";

/**
 * The annotations that say that this pod's volume will be replaced. A user sets the first, and the
 * operator sets the second. The operator deletes the volume once the member is not the successor.
 */
const VOLUME_ANNOTATIONS = [NEW_VOLUME_ANNOTATION, VOLUME_OUTDATED_ANNOTATION];

/** What decides whether this member is a good successor. */
export interface PodPlacement {
  readonly zone?: string | undefined;
  readonly isLeaving?: boolean | undefined;
}

/**
 * Returns the pod's zone, and whether the pod is leaving because it is being deleted or its volume
 * will be replaced. Kubernetes or the operator copies the zone's label from the node.
 *
 * The deletion is taken from the pod object, because the kubelet signals the sidecar only after the
 * other containers have exited.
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
