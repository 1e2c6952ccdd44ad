import type { V1Container, V1ContainerPort, V1PodSpec } from "@kubernetes/client-node";
import type { MetaMasterCluster, Spec } from "../../../crds/src/index.ts";

/**
 * Returns `spec.template.spec` as a pod spec. The API server validates it only when it is applied.
 */
export function userPodSpec({ template }: Spec): V1PodSpec {
  return template.spec as V1PodSpec;
}

/** Returns the init containers and the containers of a pod. */
export function allContainers(pod: V1PodSpec): V1Container[] {
  return [...(pod.initContainers ?? []), ...pod.containers];
}

/** Returns the template's container with the name `spec.masterContainer`, if there is one. */
export function masterContainerOf(spec: Spec): V1Container | undefined {
  return userPodSpec(spec).containers.find(({ name }) => name === spec.masterContainer);
}

/** Whether a port of a container or a Service uses TCP, which is the default. */
export function isTcp({ protocol = "TCP" }: Pick<V1ContainerPort, "protocol">): boolean {
  return protocol === "TCP";
}

/**
 * Returns the cluster with `names` added to its template's `imagePullSecrets`, without changing the
 * original. These are the Helm chart's Secrets for the sidecar's image.
 */
export function withPullSecrets(
  cluster: MetaMasterCluster,
  names: readonly string[] = [],
): MetaMasterCluster {
  if (names.length === 0) return cluster;
  const copy = structuredClone(cluster);
  const pod = userPodSpec(copy.spec);
  pod.imagePullSecrets ??= [];
  for (const name of names) {
    if (!pod.imagePullSecrets.some((each) => each.name === name)) {
      pod.imagePullSecrets.push({ name });
    }
  }
  return copy;
}
