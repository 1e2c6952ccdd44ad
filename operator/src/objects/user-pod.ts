import type { V1Container, V1ContainerPort, V1PodSpec } from "@kubernetes/client-node";
import type { MetaMasterCluster, Spec } from "../../../crds/src/index.ts";

/** The pod as the user describes it. The API server validates it when it is applied. */
export function userPodSpec({ template }: Spec): V1PodSpec {
  return template.spec as V1PodSpec;
}

export function masterContainerOf(spec: Spec): V1Container | undefined {
  return userPodSpec(spec).containers.find(({ name }) => name === spec.masterContainer);
}

/** For ports of containers and of Services. */
export function isTcp({ protocol = "TCP" }: Pick<V1ContainerPort, "protocol">): boolean {
  return protocol === "TCP";
}

/** A copy whose pods also have the chart's Secrets, with which they pull the sidecar's image. */
export function withPullSecrets(
  cluster: MetaMasterCluster,
  names: readonly string[] = [],
): MetaMasterCluster {
  if (names.length === 0) return cluster;
  const copy = structuredClone(cluster);
  const secrets = (userPodSpec(copy.spec).imagePullSecrets ??= []);
  for (const name of names) if (!secrets.some((each) => each.name === name)) secrets.push({ name });
  return copy;
}
