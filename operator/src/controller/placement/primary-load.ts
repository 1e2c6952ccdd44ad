import type { V1Pod } from "@kubernetes/client-node";
import { ROLE_LABEL, SWITCHOVER_ANNOTATION } from "../../../../api/src/labels.ts";
import type { MetaMasterCluster } from "../../../../crds/src/index.ts";
import { keyOf, nameOf } from "../../base/object.ts";
import { zoneOf } from "../../kube/node-state.ts";
import type { ObjectStore } from "../../kube/object-store.ts";

/**
 * The factor by which each criterion of a rank outweighs the next. No zone has this many primaries.
 */
const WEIGHT = 1_000_000;

export type PlacementStore = Pick<ObjectStore, "get" | "list" | "listOf" | "findTooLarge">;

interface Place {
  readonly node: string;
  readonly zone: string | undefined;
}

/** Returns the member that this pod was asked to switch over to, if there is such a request. */
export function requestedTarget(pod: V1Pod | undefined): string | undefined {
  return pod?.metadata?.annotations?.[SWITCHOVER_ANNOTATION];
}

/**
 * Counts the primaries of all clusters by node and zone. A switchover counts at its target from the
 * moment it is chosen, or all clusters of a drained node would choose the same one.
 */
export class PrimaryLoad {
  readonly #store: PlacementStore;
  /** Where each cluster's primary is counted, by the key of the cluster. */
  readonly #places = new Map<string, Place>();
  readonly #byNode = new Map<string, number>();
  readonly #byZone = new Map<string | undefined, number>();

  /** Takes the first counts from the cached pods, because most clusters aren't reconciled yet. */
  constructor(store: PlacementStore) {
    this.#store = store;
    for (const cluster of store.list("MetaMasterCluster")) {
      const { namespace = "", name: clusterName } = cluster.metadata;
      // Its pods can't be listed, which must not stop the other clusters.
      if (store.findTooLarge(namespace, clusterName) !== undefined) continue;
      const pods = store.listOf("Pod", cluster);
      const labeled = pods.find(({ metadata }) => metadata?.labels?.[ROLE_LABEL] === "primary");
      // The old primary loses its label first, and the request last.
      const name = pods.map(requestedTarget).find((target) => target !== undefined);
      this.set(keyOf(cluster), pods.find((pod) => nameOf(pod) === name) ?? labeled);
    }
  }

  /**
   * Counts the primary of the cluster `key` at the node and zone of `pod`, instead of its previous
   * place. `pod` is the current or the next primary. Undefined removes the cluster from the
   * counts.
   */
  set(key: string, pod: V1Pod | undefined): void {
    this.#count(this.#places.get(key), -1);
    const place = pod && this.#placeOf(pod);
    if (place === undefined) this.#places.delete(key);
    else this.#places.set(key, place);
    this.#count(place, 1);
  }

  /**
   * Returns how good the pod's place is for the cluster's primary, where lower is better. The
   * preferred zone counts most, then the fewest other primaries on the node, then in the zone.
   */
  rank(cluster: MetaMasterCluster, pod: V1Pod): number {
    const { node, zone } = this.#placeOf(pod);
    const own = this.#places.get(keyOf(cluster));
    const { preferredZone = zone } = cluster.spec.primaryPlacement;
    const onNode = (this.#byNode.get(node) ?? 0) - Number(own?.node === node);
    const inZone = (this.#byZone.get(zone) ?? 0) - Number(own !== undefined && own.zone === zone);
    return (Number(zone !== preferredZone) * WEIGHT + onNode) * WEIGHT + inZone;
  }

  /** Returns the node and the zone in which the pod runs. */
  #placeOf(pod: V1Pod): Place {
    const node = pod.spec?.nodeName ?? "";
    return { node, zone: zoneOf(pod, this.#store.get("Node", node)) };
  }

  /** Adds `change` to the number of primaries on the node and in the zone of `place`. */
  #count(place: Place | undefined, change: number): void {
    if (place === undefined) return;
    add(this.#byNode, place.node, change);
    add(this.#byZone, place.zone, change);
  }
}

/** Adds `change` to the count of `key`, and removes the entry when it reaches zero. */
function add<K>(counts: Map<K, number>, key: K, change: number): void {
  const count = (counts.get(key) ?? 0) + change;
  if (count === 0) counts.delete(key);
  else counts.set(key, count);
}
