import type { KubernetesObject, V1ObjectMeta, V1Pod } from "@kubernetes/client-node";

/** What the typed objects of the Kubernetes library and a MetaMasterCluster have in common. */
export interface KubeObject {
  readonly apiVersion?: string;
  readonly kind?: string;
  readonly metadata?: {
    readonly name?: string;
    readonly namespace?: string;
    readonly uid?: string;
    readonly resourceVersion?: string;
    readonly labels?: Readonly<Record<string, string>>;
    readonly annotations?: Readonly<Record<string, string>>;
    readonly ownerReferences?: readonly { readonly kind: string; readonly name: string }[];
  };
}

/** An object that the operator applies. */
export type Manifest<T extends KubernetesObject = KubernetesObject> = T & {
  readonly apiVersion: string;
  readonly kind: string;
  readonly metadata: V1ObjectMeta & { readonly name: string };
};

/** Returns the object's name, or "" if it has none. */
export function nameOf({ metadata }: KubeObject): string {
  return metadata?.name ?? "";
}

/** Returns the key `namespace/name` of an object. A cluster-scoped object has the key `/name`. */
export function keyOf(object: KubeObject): string {
  return `${object.metadata?.namespace ?? ""}/${nameOf(object)}`;
}

/** Whether the pod's condition of the type `by` is True. */
export function isPodReady({ status }: V1Pod, by: "Ready" | "ContainersReady" = "Ready"): boolean {
  return status?.conditions?.find(({ type }) => type === by)?.status === "True";
}
