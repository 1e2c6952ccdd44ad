// With `gate: HoldStart`, the kubelet would pull the pod's images only at a takeover. So the pod has
// an idle container, a _keeper_, for each image that the master's start needs. It makes the kubelet
// pull the image when the pod starts, and keeps the kubelet's garbage collector from removing it.

/** The names of the keepers begin like this. */
export const KEEPER_PREFIX = "metamaster-image-";
/** The directory into which the sidecar copies the program that the keepers run. */
export const KEEPER_DIRECTORY = "/run/metamaster-images";
