import type { V1Container, V1Volume, V1VolumeMount } from "@kubernetes/client-node";
import { WATCHDOG_CONTAINER, type Spec } from "../../../crds/src/index.ts";
import { imageContainer } from "./metamaster-container.ts";
import { supervisorSecurity } from "./security-context.ts";
import { WATCHDOG_DIRECTORY, WATCHDOG_SOCKET } from "./sidecar-config.ts";

// The watchdog stops the master if the sidecar can't. It has its own container, because Kubernetes
// kills all processes of a container that runs out of memory.

const VOLUME = "metamaster-watchdog";
/**
 * The watchdog's default resources. The request leaves out the executable, whose memory is shared
 * with the sidecar.
 */
const RESOURCES = { requests: { cpu: "10m", memory: "24Mi" }, limits: { memory: "128Mi" } };

/** Mounts the volume with the watchdog's socket. */
export const watchdogMount: V1VolumeMount = { name: VOLUME, mountPath: WATCHDOG_DIRECTORY };
/**
 * The volume for the watchdog's socket. It is in memory, so it works even if the node's disk is
 * full.
 */
export const watchdogVolume: V1Volume = {
  name: VOLUME,
  emptyDir: { medium: "Memory", sizeLimit: "1Mi" },
};

/**
 * Builds the watchdog's container. It needs no startup probe, because the sidecar waits for the
 * watchdog before it lets the master start.
 */
export function watchdogContainer(
  spec: Spec,
  image: string,
  dataMount: V1VolumeMount,
): V1Container {
  const { dataDirectory, exclude, sidecar } = spec;
  return {
    ...imageContainer(spec, image, WATCHDOG_CONTAINER),
    args: [
      "watchdog",
      `--socket=${WATCHDOG_SOCKET}`,
      `--data=${dataDirectory}`,
      // Escape `$` as `$$`, because the kubelet expands `$(NAME)` in arguments.
      ...exclude.map((pattern) => `--exclude=${pattern.replaceAll("$", "$$$$")}`),
    ],
    restartPolicy: "Always",
    env: [{ name: "NODE_OPTIONS", value: "--max-old-space-size=16 --max-semi-space-size=1" }],
    resources: sidecar.watchdogResources ?? RESOURCES,
    securityContext: supervisorSecurity(spec, WATCHDOG_CONTAINER),
    volumeMounts: [dataMount, watchdogMount],
  };
}
