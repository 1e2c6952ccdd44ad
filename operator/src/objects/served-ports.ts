import type { V1ContainerPort, V1Pod } from "@kubernetes/client-node";
import { MASTER_ANNOTATION, PROXIED_PORTS_LABEL } from "../../../api/src/labels.ts";

/** How clients reach the master of a pod. */
export interface ServedPorts {
  /** Labels that this pod shares with all pods that have the same ports. */
  readonly selector: Readonly<Record<string, string>>;
  /** The master's ports whose replies the sidecar holds back, in the order of the sidecar's ports. */
  readonly proxied: readonly number[];
  /** Those of the master's container. Undefined without a pod. */
  readonly master: readonly V1ContainerPort[] | undefined;
}

export function servedPorts({ metadata, spec }: Pick<V1Pod, "metadata" | "spec">): ServedPorts {
  const name = metadata?.annotations?.[MASTER_ANNOTATION];
  const master = spec && (spec.containers.find((each) => each.name === name)?.ports ?? []);
  const label = metadata?.labels?.[PROXIED_PORTS_LABEL];
  const selector = label === undefined ? {} : { [PROXIED_PORTS_LABEL]: label };
  return { selector, proxied: label ? label.split("-").map(Number) : [], master };
}
