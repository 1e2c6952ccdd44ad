/**
 * The pods that run one command of MetaMaster in a member's place, during an adoption or when a
 * cluster leaves MetaMaster. They have the members' user, ServiceAccount, placement and access to
 * the bucket.
 */
import type { V1Container, V1PodSpec, V1PodTemplateSpec } from "@kubernetes/client-node";
import { stringify } from "yaml";
import { COMMAND_LABEL, CONFIG_ANNOTATION } from "../../../../api/src/labels.ts";
import { dataVolume, type MetaMasterCluster } from "../../../../crds/src/index.ts";
import { identityLabels, podName, serviceAccountName } from "../metadata.ts";
import { sidecarVolumes } from "../metamaster-container.ts";
import { tokenMount, tokenVolume } from "../volumes/token-volume.ts";
import { allContainers, userPodSpec } from "../user-pod.ts";
import { commandContainer, commonPodSettings } from "./run-pods.ts";
import { storeSettings } from "./store-access.ts";

/** A program that no image has, so that a container is pulled and created, but runs nothing. */
const NO_PROGRAM = "/metamaster-preflight-starts-nothing";

/** The template of a pod whose first container runs the command. */
export type CommandPod = V1PodTemplateSpec & { readonly spec: V1PodSpec };

/**
 * Builds a pod that runs `metamaster COMMAND ...args` as the first member, without a data volume.
 * It gets none of the template's labels, because a Service would then send clients to it.
 */
export function commandPod(
  cluster: MetaMasterCluster,
  image: string,
  [command, ...args]: readonly [string, ...string[]],
): CommandPod {
  const { metadata, spec } = cluster;
  const stores = { main: spec.bucket };
  const config = stringify({
    cluster: metadata.name,
    member: podName(cluster, 0),
    dataDirectory: spec.dataDirectory,
    bucket: storeSettings(spec.bucket, "main"),
    databases: spec.databases,
    exclude: spec.exclude,
    bootstrap: { type: spec.bootstrap.type },
  });
  const identity = Object.entries(spec.template.metadata?.labels ?? {}).filter(([key]) =>
    key.startsWith("azure.workload.identity/"),
  );
  // The API server rejects an AppArmor profile for a container that the pod doesn't have.
  const annotations = Object.entries(spec.template.metadata?.annotations ?? {}).filter(
    ([key]) => !key.startsWith("container.apparmor."),
  );

  return {
    metadata: {
      labels: {
        ...identityLabels(spec),
        ...Object.fromEntries(identity),
        [COMMAND_LABEL]: metadata.name,
      },
      annotations: {
        ...spec.inheritedMetadata.annotations,
        ...Object.fromEntries(annotations),
        [CONFIG_ANNOTATION]: config,
      },
    },
    spec: {
      ...commonPodSettings(spec),
      serviceAccountName: serviceAccountName(cluster),
      containers: [commandContainer(spec, image, stores, [command, ...args, "--output=json"])],
      volumes: sidecarVolumes(stores),
    },
  };
}

/**
 * Builds the pod of the preflight checks. It runs `metamaster preflight`, and also has the user's
 * containers, so that the kubelet tries their images, Secrets and volumes. Those containers fail to
 * start on purpose, because a second master must not run.
 */
export function preflightPod(cluster: MetaMasterCluster, image: string): CommandPod {
  const { metadata, spec } = commandPod(cluster, image, ["preflight", "--set=election.type=Lease"]);
  const commands = spec.containers.map((container) => ({
    ...container,
    volumeMounts: [...(container.volumeMounts ?? []), tokenMount],
  }));
  const user = userPodSpec(cluster.spec);
  const data = dataVolume(cluster.spec);
  const idle = allContainers(user).map(
    ({ name, image: own, imagePullPolicy, env, envFrom, securityContext, volumeMounts }) =>
      ({
        name,
        image: own,
        imagePullPolicy,
        command: [NO_PROGRAM],
        env,
        envFrom,
        securityContext,
        resources: spec.containers[0]?.resources,
        volumeMounts: volumeMounts?.filter((mount) => mount.name !== data),
      }) as V1Container,
  );
  return {
    ...(metadata && { metadata }),
    spec: {
      ...spec,
      containers: [...commands, ...idle],
      volumes: [...(spec.volumes ?? []), tokenVolume, ...(user.volumes ?? [])],
    },
  };
}
