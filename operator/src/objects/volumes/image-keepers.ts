import type { V1Container, V1Probe, V1Volume, V1VolumeMount } from "@kubernetes/client-node";
import { KEEPER_DIRECTORY, KEEPER_PREFIX } from "../../../../api/src/image-keepers.ts";
import type { Spec } from "../../../../crds/src/index.ts";
import { sidecarSecurity } from "../security-context.ts";
import { masterContainerOf, userPodSpec } from "../user-pod.ts";

const VOLUME = "metamaster-images";
const RESOURCES = { requests: { cpu: "1m", memory: "8Mi" }, limits: { memory: "32Mi" } };

/** What a pod needs to have its images before a takeover (see api/src/image-keepers.ts). */
export interface ImageKeepers {
  readonly containers: readonly V1Container[];
  readonly volumes: readonly V1Volume[];
  /** The sidecar's mounts. */
  readonly mounts: readonly V1VolumeMount[];
}

/**
 * Builds a keeper for each image that the master's start needs. The last one gets the probe `gate`,
 * which holds the user's containers back, so the sidecar runs even if a pull fails.
 *
 * Builds none unless `gate` is `HoldStart`, or if the sidecar has another image than
 * `defaultImage`, which may be of a version without the keepers' program.
 */
export function imageKeepers(spec: Spec, defaultImage: string, gate: V1Probe): ImageKeepers {
  if (spec.gate !== "HoldStart" || (spec.sidecar.image ?? defaultImage) !== defaultImage) {
    return { containers: [], volumes: [], mounts: [] };
  }

  const mount = { name: VOLUME, mountPath: KEEPER_DIRECTORY };
  const byImage = [...Map.groupBy(neededContainers(spec), ({ image = "" }) => image)];
  const containers = byImage.map(([image, users], index): V1Container => {
    const policies = users.map(({ imagePullPolicy }) => imagePullPolicy);
    const imagePullPolicy = policies.find((each) => each === "Always") ?? policies[0];
    return {
      name: `${KEEPER_PREFIX}${index}`,
      image,
      ...(imagePullPolicy && { imagePullPolicy }),
      command: [`${KEEPER_DIRECTORY}/hold`, "idle"],
      restartPolicy: "Always",
      resources: spec.sidecar.watchdogResources ?? RESOURCES,
      securityContext: { ...sidecarSecurity(spec), capabilities: { drop: ["ALL"] } },
      volumeMounts: [{ ...mount, readOnly: true }],
      ...(index === byImage.length - 1 && { startupProbe: gate }),
    };
  });
  const volume = { name: VOLUME, emptyDir: { medium: "Memory", sizeLimit: "4Mi" } };
  return { containers, volumes: [volume], mounts: [mount] };
}

/** Returns a copy of a user's container that doesn't ask the registry, because a keeper has. */
export function withKeptImage(container: V1Container, { containers }: ImageKeepers): V1Container {
  const isKept = containers.some(({ image }) => image === container.image);
  if (!isKept || container.imagePullPolicy === "Never") return container;
  return { ...container, imagePullPolicy: "IfNotPresent" };
}

/** Returns the containers without which the master can't start. It doesn't need an exporter. */
function neededContainers(spec: Spec): V1Container[] {
  const master = masterContainerOf(spec);
  return [...(userPodSpec(spec).initContainers ?? []), ...(master === undefined ? [] : [master])];
}
