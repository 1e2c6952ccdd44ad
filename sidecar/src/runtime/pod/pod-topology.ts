import type { PodView } from "./own-pod.ts";

const ZONE_LABEL = "topology.kubernetes.io/zone";
/**
 * A user sets the first and the operator the second. The operator deletes the volume of this pod
 * once its member is no successor.
 */
const VOLUME_ANNOTATIONS = ["metamaster.io/new-volume", "metamaster.io/volume-outdated"];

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
