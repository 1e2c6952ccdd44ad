import type { V1ContainerPort, V1Pod } from "@kubernetes/client-node";
import { parse } from "yaml";
import {
  CONFIG_ANNOTATION,
  MASTER_ANNOTATION,
  PROXIED_PORTS_LABEL,
} from "../../../api/src/labels.ts";
import { isObject } from "../../../sidecar/src/base/text/json.ts";

/** How clients reach the master of a pod. */
export interface ServedPorts {
  /** Labels that this pod shares with all pods that have the same ports. */
  readonly selector: Readonly<Record<string, string>>;
  /** The master's ports whose replies the sidecar holds back, in the order of the sidecar's ports. */
  readonly proxied: readonly number[];
  /** The ports that the master's container lists, or undefined if there is no pod spec. */
  readonly master: readonly V1ContainerPort[] | undefined;
}

/**
 * Reads from a pod which ports its master lists and which of them its sidecar proxies. The proxied
 * ports come from the pod's label, or from the sidecar's configuration if the label doesn't list
 * them.
 */
export function servedPorts({ metadata, spec }: Pick<V1Pod, "metadata" | "spec">): ServedPorts {
  const name = metadata?.annotations?.[MASTER_ANNOTATION];
  const master = spec && (spec.containers.find((each) => each.name === name)?.ports ?? []);
  const label = metadata?.labels?.[PROXIED_PORTS_LABEL];
  const selector = label === undefined ? {} : { [PROXIED_PORTS_LABEL]: label };
  if (label !== undefined && /^[\d-]*$/.test(label)) {
    return { selector, proxied: label === "" ? [] : label.split("-").map(Number), master };
  }

  // The label is a digest, or someone has removed it.
  const config: unknown = parse(metadata?.annotations?.[CONFIG_ANNOTATION] ?? "{}");
  const proxies: unknown = isObject(config) ? config["proxy"] : undefined;
  return { selector, proxied: Array.isArray(proxies) ? proxies.map(portOf) : [], master };
}

/**
 * Returns the master's port from an item of the sidecar's setting `proxy`, or NaN if it is invalid.
 */
function portOf(proxy: unknown): number {
  return Number(isObject(proxy) ? String(proxy["master"]).split(":").at(-1) : undefined);
}
