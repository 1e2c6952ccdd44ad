import type {
  V1Container,
  V1EnvVar,
  V1EnvVarSource,
  V1ResourceRequirements,
  V1Volume,
  V1VolumeMount,
} from "@kubernetes/client-node";
import { CONFIG_ANNOTATION, SETTINGS_ANNOTATION } from "../../../api/src/labels.ts";
import { SIDECAR_CONTAINER, type Spec } from "../../../crds/src/index.ts";
import { CONFIG_DIRECTORY, CONFIG_FILE, SETTINGS_FILE } from "./sidecar-config.ts";
import { storeMounts, storeVolumes, type Stores } from "./stores/store-access.ts";

// The sidecar's image, its configuration and its access to the bucket.

const CONFIG_VOLUME = "metamaster-config";
const TEMPORARY_VOLUME = "metamaster-tmp";

/**
 * The sidecar's default resources. It requests the 200 MB that it may use, but short peaks are
 * higher. Without a limit of its own, it would get the default of the namespace's LimitRange, which
 * may be too small.
 */
const RESOURCES: V1ResourceRequirements = {
  requests: { cpu: "100m", memory: "192Mi" },
  limits: { memory: "1Gi" },
};

/**
 * Builds the base of the sidecar's container: its name, image, arguments and resources. `image` is
 * used unless the spec sets one.
 */
export function metamasterContainer(spec: Spec, image: string): V1Container {
  return {
    ...imageContainer(spec, image, SIDECAR_CONTAINER),
    args: ["sidecar", "--config", `${CONFIG_DIRECTORY}/${CONFIG_FILE}`],
    resources: spec.sidecar.resources ?? RESOURCES,
  };
}

/**
 * Builds a minimal container that runs MetaMaster's image. `image` is used unless the spec sets
 * one.
 */
export function imageContainer({ sidecar }: Spec, image: string, name: string): V1Container {
  return {
    name,
    image: sidecar.image ?? image,
    ...(sidecar.imagePullPolicy === undefined ? {} : { imagePullPolicy: sidecar.imagePullPolicy }),
    // The operator shows the last error of a crashed container in the conditions.
    terminationMessagePolicy: "FallbackToLogsOnError",
  };
}

/**
 * Passes the pod's name as the member's name, which can't be in the file that all members share.
 */
export const memberEnv: V1EnvVar = {
  name: "METAMASTER_MEMBER",
  valueFrom: fieldRef("metadata.name"),
};

/** Builds a downward API reference to a field of the pod, such as `metadata.name`. */
export function fieldRef(fieldPath: string): V1EnvVarSource {
  return { fieldRef: { fieldPath } };
}

/**
 * Returns the mounts for the sidecar's configuration, for `/tmp` and for the object stores'
 * Secrets.
 */
export function sidecarMounts(stores: Stores): V1VolumeMount[] {
  return [
    { name: CONFIG_VOLUME, mountPath: CONFIG_DIRECTORY, readOnly: true },
    { name: TEMPORARY_VOLUME, mountPath: "/tmp" },
    ...storeMounts(stores),
  ];
}

/**
 * Returns the volumes for the sidecar's configuration, for `/tmp` and for the object stores'
 * Secrets. The configuration files come from the pod's annotations.
 */
export function sidecarVolumes(stores: Stores): V1Volume[] {
  const items = [
    { path: CONFIG_FILE, ...fieldRef(`metadata.annotations['${CONFIG_ANNOTATION}']`) },
    { path: SETTINGS_FILE, ...fieldRef(`metadata.annotations['${SETTINGS_ANNOTATION}']`) },
  ];
  return [
    { name: CONFIG_VOLUME, downwardAPI: { items } },
    { name: TEMPORARY_VOLUME, emptyDir: {} },
    ...storeVolumes(stores),
  ];
}
