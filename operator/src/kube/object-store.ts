import type { KubeConfig, KubernetesObject, V1Node } from "@kubernetes/client-node";
import { CLUSTER_LABEL } from "../../../api/src/labels.ts";
import { dataVolume, KIND, NAME_MAX, type MetaMasterCluster } from "../../../crds/src/index.ts";
import type { Clock } from "../../../sidecar/src/base/clock.ts";
import type { Logger } from "../../../sidecar/src/base/logger.ts";
import { keyOf, nameOf, type KubeObject } from "../base/object.ts";
import { Informer } from "./informer.ts";
import { kinds, pathOf, type Watched } from "./kinds.ts";
import { nodeState } from "./node-state.ts";
import { trimToEntry, ObjectCache, objectOf, type Entry } from "./object-cache.ts";
import { listEach } from "./object-list.ts";

/** The limit for all objects of one cluster together, because a reconciliation parses them all. */
const CLUSTER_BYTES_MAX = 4 * 1024 * 1024;

/** The fields of a MetaMasterCluster that the store keeps even if the resource is too large. */
export type ClusterSummary = Omit<MetaMasterCluster, "spec"> & {
  readonly spec: Pick<MetaMasterCluster["spec"], "replicas">;
};

/** What the store watches, and how much memory it may use. */
export interface ObjectStoreDeps {
  readonly kubeConfig: KubeConfig;
  /** The only namespace to watch, or undefined for all namespaces. */
  readonly namespace: string | undefined;
  /** Whether the operator may read cluster-scoped objects. */
  readonly clusterWide: boolean;
  /** The memory for all objects. */
  readonly cacheBytes: number;
  readonly clock: Clock;
  readonly logger: Logger;
}

/**
 * A local copy of all objects that the operator works with. It may lag behind the API server.
 *
 * Tenants create these objects, so their memory is limited. An object that was dropped for this
 * reason must not seem to be missing: `get` and `listOf` throw instead.
 */
export class ObjectStore {
  readonly #kubeConfig: KubeConfig;
  readonly #cache: ObjectCache;
  readonly #onChange: (key: string | undefined) => void;
  readonly #informers: ReadonlyMap<string, Informer>;
  /** The state of the nodes that are cordoned, tainted or not Ready, by name. */
  readonly #troubledNodes = new Map<string, string>();

  /**
   * Creates the cache and the informers, without starting them. `onChange` gets the key
   * `namespace/name` of a cluster whose objects have changed, or undefined if any cluster may be
   * affected. A suspended namespace has the key `namespace/`.
   */
  constructor(
    { clusterWide, cacheBytes, ...deps }: ObjectStoreDeps,
    onChange: (key: string | undefined) => void,
  ) {
    const cache = new ObjectCache(cacheBytes, (namespace) => {
      deps.logger.error(
        { namespace },
        `The operator's cache is full. It no longer manages the namespace ${namespace}, which uses the most memory. Delete objects there, or raise the operator's memory limit`,
      );
      for (const name of ["", ...cache.entries(KIND, namespace).keys()]) {
        onChange(`${namespace}/${name}`);
      }
    });
    this.#kubeConfig = deps.kubeConfig;
    this.#cache = cache;
    this.#onChange = onChange;

    const informers = new Map<string, Informer>();
    for (const [name, kind] of Object.entries(kinds)) {
      if (kind.clusterScoped === true && !clusterWide) continue;
      const onObject = (object: KubernetesObject): void => {
        if (name !== "Node") {
          for (const key of clusterKeysOf(object)) onChange(key);
        } else if (this.#recordNodeState(object)) {
          // Nodes change all the time, but only a few of their changes matter.
          onChange(undefined);
        }
      };
      informers.set(name, new Informer(name, kind, { ...deps, cache }, onObject));
    }
    this.#informers = informers;
  }

  /** Starts to watch all kinds. Resolves once all existing objects have been listed. */
  async start(): Promise<void> {
    await Promise.all([...this.#informers.values()].map((informer) => informer.start()));
  }

  /** Stops all watches. */
  stop(): void {
    for (const informer of this.#informers.values()) informer.stop();
  }

  /** Returns the share of the cache's memory that is in use, from 0 to 1. */
  get usedShare(): number {
    return this.#cache.usedShare;
  }

  /**
   * Returns a cached object, or undefined if there is none. Throws if it is too large or its
   * namespace is suspended.
   */
  get<K extends keyof Watched>(kind: K, name: string, namespace?: string): Watched[K] | undefined {
    return this.#get(kind, name, namespace) as Watched[K] | undefined;
  }

  /**
   * Returns the cached object with the same kind, name and namespace as the given one, if any.
   * Throws if it is too large or its namespace is suspended.
   */
  current({ kind = "", metadata }: KubeObject): KubeObject | undefined {
    return this.#get(kind, metadata?.name ?? "", metadata?.namespace);
  }

  /**
   * Returns the cached objects of a kind, in one namespace or in all. Leaves out objects that are
   * too large, and suspended namespaces.
   */
  list<K extends keyof Watched>(kind: K, namespace?: string): readonly Watched[K][] {
    return this.#entries(kind, namespace)
      .filter(({ isTooLarge }) => !isTooLarge)
      .map(objectOf) as Watched[K][];
  }

  /**
   * Returns the cached objects of a kind that are labeled with the cluster's name.
   * PersistentVolumeClaims must also have the name of a member's data volume, because a user may
   * have labeled others. Throws if an object is too large or the namespace is suspended.
   */
  listOf<K extends keyof Watched>(kind: K, cluster: MetaMasterCluster): readonly Watched[K][] {
    const { name, namespace = "" } = cluster.metadata;
    const ofMember = new RegExp(`^${dataVolume(cluster.spec)}-${name}-[0-9]{1,4}$`);
    const objects: KubernetesObject[] = [];
    for (const [each, entry] of this.#entriesOrThrow(kind, namespace)) {
      if (entry.cluster === name && (kind !== "PersistentVolumeClaim" || ofMember.test(each))) {
        objects.push(wholeObject(entry));
      }
    }
    return objects as Watched[K][];
  }

  /**
   * Returns the cached Services of a namespace that have no cluster label. Unlike `listOf` it never
   * throws: a Service that is too large comes without its spec, and a suspended namespace has
   * none.
   */
  userServices(namespace: string): readonly Watched["Service"][] {
    return this.#entries("Service", namespace).flatMap((it) => (it.cluster ? [] : objectOf(it)));
  }

  /**
   * Returns all MetaMasterClusters outside suspended namespaces. Those that are too large are
   * included as a summary.
   */
  summaries(): readonly ClusterSummary[] {
    return this.#entries(KIND).map(objectOf) as unknown as ClusterSummary[];
  }

  /**
   * Returns the key `namespace/name` of each cluster, and `namespace/` for each suspended
   * namespace.
   */
  keys(): readonly string[] {
    const suspended = this.#cache.suspended.map((namespace) => `${namespace}/`);
    return [...this.summaries().map(keyOf), ...suspended];
  }

  /**
   * Checks whether a cluster's resource, one of its objects or all of them together are too large
   * to reconcile. If so, returns the cluster and the start of a sentence about the cause, such as
   * "The Pod meta-0 is". Otherwise returns undefined.
   */
  findTooLarge(
    namespace: string,
    name: string,
  ): { cluster: ClusterSummary; what: string } | undefined {
    const resource = this.#cache.entries(KIND, namespace).get(name);
    if (resource === undefined) return undefined;
    const cluster = objectOf(resource) as unknown as ClusterSummary;
    if (resource.isTooLarge) return { cluster, what: "This resource is" };

    let bytes = 0;
    for (const kind of this.#informers.keys()) {
      if (kind === KIND) continue;
      for (const [each, entry] of this.#cache.entries(kind, namespace)) {
        if (entry.cluster !== name) continue;
        if (entry.isTooLarge) return { cluster, what: `The ${kind} ${each} is` };
        bytes += entry.parsedBytes;
      }
    }
    const what = `Together, the objects with the label ${CLUSTER_LABEL}=${name} are`;
    return bytes > CLUSTER_BYTES_MAX ? { cluster, what } : undefined;
  }

  /**
   * Whether the namespace's objects were dropped because the cache was full, and are not reloaded
   * yet.
   */
  isSuspended(namespace: string): boolean {
    return this.#cache.isSuspended(namespace);
  }

  /**
   * Lists the MetaMasterClusters of a suspended namespace from the API server, without caching
   * them. Passes each to `take` until that returns false.
   */
  async readSummaries(
    namespace: string,
    take: (cluster: ClusterSummary) => boolean,
  ): Promise<void> {
    await this.#readEntries(KIND, namespace, (entry) =>
      take(objectOf(entry) as unknown as ClusterSummary),
    );
  }

  /**
   * Measures a suspended namespace by listing its objects from the API server. If they fit into the
   * cache now, it starts to reload them in the background. Returns false if they still don't fit.
   */
  async resume(namespace: string): Promise<boolean> {
    if (this.#cache.accepts(namespace)) return true;

    const informers = [...this.#informers].filter(([kind]) => kind !== "Node");
    let bytes = 0;
    const fits = (): boolean => bytes <= this.#cache.resumableBytes;
    for (const [kind, informer] of informers) {
      if (informer.kind.clusterScoped === true) continue;
      await this.#readEntries(kind as keyof Watched, namespace, (entry) => {
        bytes += entry.bytes;
        return fits();
      });
      if (!fits()) return false;
    }

    void this.#cache
      .resume(namespace, () => Promise.all(informers.map(([, each]) => each.listAgain())))
      .then(() => this.#onChange(undefined));
    return true;
  }

  /**
   * Lists the objects of the kind `name` from the API server, without caching them. Passes each to
   * `take` as a cache entry, until that returns false.
   */
  async #readEntries(
    name: keyof Watched,
    namespace: string,
    take: (entry: Entry) => boolean,
  ): Promise<void> {
    const kind = kinds[name];
    const { labelSelector } = kind;
    await listEach(this.#kubeConfig, pathOf(kind, namespace), { labelSelector }, (object) =>
      take(trimToEntry(object, kind)),
    );
  }

  /** Returns a cached object, if any. Throws if it is too large or its namespace is suspended. */
  #get(kind: string, name: string, namespace?: string): KubernetesObject | undefined {
    const tenant = namespace ?? this.#informers.get(kind)?.kind.tenantOf?.(name) ?? "";
    const entry = this.#entriesOrThrow(kind, tenant).get(name);
    return entry && wholeObject(entry);
  }

  /**
   * Returns all entries of a kind in a namespace, by name. Throws if the namespace is suspended.
   */
  #entriesOrThrow(kind: string, namespace: string): ReadonlyMap<string, Entry> {
    if (this.isSuspended(namespace)) {
      throw new Error(`The objects of the namespace ${namespace} don't fit into the cache`);
    }
    return this.#cache.entries(kind, namespace);
  }

  /** Returns the entries of a kind in one namespace or in all, and skips suspended namespaces. */
  #entries(kind: string, namespace?: string): readonly Entry[] {
    return (namespace === undefined ? this.#cache.namespaces : [namespace])
      .filter((each) => !this.isSuspended(each))
      .flatMap((each) => [...this.#cache.entries(kind, each).values()]);
  }

  /**
   * Records whether a node is cordoned, tainted or not Ready, and returns whether that has changed.
   */
  #recordNodeState(node: V1Node): boolean {
    const name = nameOf(node);
    const { drained, notReady } = nodeState(node);
    const state =
      drained === undefined && !notReady
        ? undefined
        : JSON.stringify([notReady, node.spec?.unschedulable, node.spec?.taints]);
    const changed = this.#troubledNodes.get(name) !== state;
    if (state === undefined) this.#troubledNodes.delete(name);
    else this.#troubledNodes.set(name, state);
    return changed;
  }
}

/** Returns the object of an entry. Throws if it was too large, so that only a summary is cached. */
function wholeObject(entry: Entry): KubernetesObject {
  const object = objectOf(entry);
  if (entry.isTooLarge) throw new Error(`The ${object.kind} ${keyOf(object)} is too large`);
  return object;
}

/**
 * Returns the key of the cluster that an object is, or belongs to by owner or label. The list has
 * one key or none.
 */
function clusterKeysOf(object: KubeObject): string[] {
  if (object.kind === KIND) return [keyOf(object)];
  const { namespace, labels, ownerReferences = [] } = object.metadata ?? {};
  const name = ownerReferences.find(({ kind }) => kind === KIND)?.name ?? labels?.[CLUSTER_LABEL];
  return namespace === undefined || name === undefined || name.length > NAME_MAX
    ? []
    : [`${namespace}/${name}`];
}
