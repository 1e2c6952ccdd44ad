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
 * The request is the 200 MB that the sidecar may use. Short peaks are higher. Without a limit of
 * its own, it would get the default of the namespace's LimitRange, which may be too small for it.
 */
const RESOURCES: V1ResourceRequirements = {
  requests: { cpu: "100m", memory: "192Mi" },
  limits: { memory: "1Gi" },
};

/** `image` is the default if the spec names none. */
export function metamasterContainer(spec: Spec, image: string): V1Container {
  return {
    ...imageContainer(spec, image, SIDECAR_CONTAINER),
    args: ["sidecar", "--config", `${CONFIG_DIRECTORY}/${CONFIG_FILE}`],
    resources: spec.sidecar.resources ?? RESOURCES,
  };
}

export function imageContainer({ sidecar }: Spec, image: string, name: string): V1Container {
  return {
    name,
    image: sidecar.image ?? image,
    ...(sidecar.imagePullPolicy === undefined ? {} : { imagePullPolicy: sidecar.imagePullPolicy }),
    // The operator shows the last error of a crashed container in the conditions.
    terminationMessagePolicy: "FallbackToLogsOnError",
  };
}

/** Each member has its own name, so it can't be in the configuration file. */
export const memberEnv: V1EnvVar = {
  name: "METAMASTER_MEMBER",
  valueFrom: fieldRef("metadata.name"),
};

export function fieldRef(fieldPath: string): V1EnvVarSource {
  return { fieldRef: { fieldPath } };
}

/** All mounts but the data volume's. */
export function sidecarMounts(stores: Stores): V1VolumeMount[] {
  return [
    { name: CONFIG_VOLUME, mountPath: CONFIG_DIRECTORY, readOnly: true },
    { name: TEMPORARY_VOLUME, mountPath: "/tmp" },
    ...storeMounts(stores),
  ];
}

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
