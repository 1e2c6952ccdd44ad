import type { KubeConfig, KubernetesObject, V1Node } from "@kubernetes/client-node";
import { CLUSTER_LABEL } from "../../../api/src/labels.ts";
import { dataVolume, KIND, NAME_MAX, type MetaMasterCluster } from "../../../crds/src/index.ts";
import type { Clock } from "../../../sidecar/src/base/clock.ts";
import type { Logger } from "../../../sidecar/src/base/logger.ts";
import { keyOf, nameOf, type KubeObject } from "../base/object.ts";
import { Informer } from "./informer.ts";
import { kinds, pathOf, type Watched } from "./kinds.ts";
import { nodeState } from "./node-state.ts";
import { entryOf, ObjectCache, objectOf, type Entry } from "./object-cache.ts";
import { listEach } from "./object-list.ts";

/** A reconciliation parses all objects of its cluster. */
const CLUSTER_BYTES_MAX = 4 * 1024 * 1024;

/** What the store has even of a resource that is too large. */
export type ClusterSummary = Omit<MetaMasterCluster, "spec"> & {
  readonly spec: Pick<MetaMasterCluster["spec"], "replicas">;
};

export interface ObjectStoreDeps {
  readonly kubeConfig: KubeConfig;
  /** Undefined: all namespaces. */
  readonly namespace: string | undefined;
  /** False: the operator may not read cluster-scoped objects. */
  readonly clusterWide: boolean;
  /** The memory for all objects. */
  readonly cacheBytes: number;
  readonly clock: Clock;
  readonly logger: Logger;
}

/**
 * A local copy of all objects that the operator works with. It may lag behind the API server.
 *
 * Tenants create these objects, so their memory is limited (docs/decisions/0039). An object that
 * was dropped for this reason must not seem to be missing: `get` and `listOf` throw instead.
 */
export class ObjectStore {
  readonly #kubeConfig: KubeConfig;
  readonly #cache: ObjectCache;
  readonly #onChange: (key: string | undefined) => void;
  readonly #informers: ReadonlyMap<string, Informer>;
  /** The state of the nodes that are cordoned, tainted or not Ready, by name. */
  readonly #troubledNodes = new Map<string, string>();

  /**
   * `onChange` gets the key of the cluster that changed; undefined: any cluster may have. A
   * suspended namespace has the key `namespace/`.
   */
  constructor(
    { clusterWide, cacheBytes, ...deps }: ObjectStoreDeps,
    onChange: (key: string | undefined) => void,
  ) {
    const cache = new ObjectCache(cacheBytes, (namespace) => {
      deps.logger.error(
        { namespace },
        `The operator's cache is full. It no longer manages the namespace ${namespace}, which takes the most. Delete objects there, or raise the operator's memory limit`,
      );
      for (const name of ["", ...cache.entries(KIND, namespace).keys()])
        onChange(`${namespace}/${name}`);
    });
    this.#kubeConfig = deps.kubeConfig;
    this.#cache = cache;
    this.#onChange = onChange;
    const informers = new Map<string, Informer>();
    for (const [name, kind] of Object.entries(kinds)) {
      if (kind.clusterScoped === true && !clusterWide) continue;
      const onObject = (object: KubernetesObject): void => {
        if (name !== "Node") for (const key of clustersOf(object)) onChange(key);
        // Nodes change all the time; only a few of their changes matter.
        else if (this.#hasNodeChanged(object)) onChange(undefined);
      };
      informers.set(name, new Informer(name, kind, { ...deps, cache }, onObject));
    }
    this.#informers = informers;
  }

  async start(): Promise<void> {
    await Promise.all([...this.#informers.values()].map((informer) => informer.start()));
  }

  stop(): void {
    for (const informer of this.#informers.values()) informer.stop();
  }

  /** From 0 to 1. */
  get usedShare(): number {
    return this.#cache.usedShare;
  }

  get<K extends keyof Watched>(kind: K, name: string, namespace?: string): Watched[K] | undefined {
    return this.#get(kind, name, namespace) as Watched[K] | undefined;
  }

  /** The current version of an object, such as one that is about to be applied. */
  current({ kind = "", metadata }: KubeObject): KubeObject | undefined {
    return this.#get(kind, metadata?.name ?? "", metadata?.namespace);
  }

  /** Leaves out objects that are too large, and suspended namespaces. */
  list<K extends keyof Watched>(kind: K, namespace?: string): readonly Watched[K][] {
    return this.#entries(kind, namespace)
      .filter(({ isTooLarge }) => !isTooLarge)
      .map(objectOf) as Watched[K][];
  }

  /**
   * The objects of a kind that are labeled with the cluster's name. Of the claims only those of its
   * members, because a user may have labeled others.
   */
  listOf<K extends keyof Watched>(kind: K, cluster: MetaMasterCluster): readonly Watched[K][] {
    const { name, namespace = "" } = cluster.metadata;
    const ofMember = new RegExp(`^${dataVolume(cluster.spec)}-${name}-[0-9]{1,4}$`);
    const objects: KubernetesObject[] = [];
    for (const [each, entry] of this.#complete(kind, namespace))
      if (entry.cluster === name && (kind !== "PersistentVolumeClaim" || ofMember.test(each)))
        objects.push(wholeObject(entry));
    return objects as Watched[K][];
  }

  /** The Services of a namespace that belong to no cluster. */
  userServices(namespace: string): readonly Watched["Service"][] {
    return this.#entries("Service", namespace).flatMap((it) => (it.cluster ? [] : objectOf(it)));
  }

  /** Includes the resources that are too large. */
  summaries(): readonly ClusterSummary[] {
    return this.#entries(KIND).map(objectOf) as unknown as ClusterSummary[];
  }

  /** The keys of all clusters and suspended namespaces. */
  keys(): readonly string[] {
    const suspended = this.#cache.suspended.map((namespace) => `${namespace}/`);
    return [...this.summaries().map(keyOf), ...suspended];
  }

  /** The object for which a cluster can't be reconciled; undefined: all fit. */
  tooLarge(namespace: string, name: string): { cluster: ClusterSummary; what: string } | undefined {
    const resource = this.#cache.entries(KIND, namespace).get(name);
    if (resource === undefined) return undefined;
    const cluster = objectOf(resource) as unknown as ClusterSummary;
    if (resource.isTooLarge) return { cluster, what: "This resource is" };
    let bytes = 0;
    for (const kind of this.#informers.keys())
      for (const [each, entry] of kind === KIND ? [] : this.#cache.entries(kind, namespace)) {
        if (entry.cluster !== name) continue;
        if (entry.isTooLarge) return { cluster, what: `The ${kind} ${each} is` };
        bytes += entry.parsedBytes;
      }
    const what = `Together, the objects with the label ${CLUSTER_LABEL}=${name} are`;
    return bytes > CLUSTER_BYTES_MAX ? { cluster, what } : undefined;
  }

  isSuspended(namespace: string): boolean {
    return this.#cache.isSuspended(namespace);
  }

  /** Reads the resources of a suspended namespace from the API server, until `take` says false. */
  async readSummaries(
    namespace: string,
    take: (cluster: ClusterSummary) => boolean,
  ): Promise<void> {
    await this.#readEntries(KIND, namespace, (entry) =>
      take(objectOf(entry) as unknown as ClusterSummary),
    );
  }

  /** Starts to load a suspended namespace if it fits by now. Returns whether it does. */
  async resume(namespace: string): Promise<boolean> {
    if (this.#cache.accepts(namespace)) return true;
    const informers = [...this.#informers].filter(([kind]) => kind !== "Node");
    let bytes = 0;
    const fits = (): boolean => bytes <= this.#cache.roomBytes;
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

  async #readEntries(
    name: keyof Watched,
    namespace: string,
    take: (entry: Entry) => boolean,
  ): Promise<void> {
    const kind = kinds[name];
    const { labelSelector } = kind;
    await listEach(this.#kubeConfig, pathOf(kind, namespace), { labelSelector }, (object) =>
      take(entryOf(object, kind)),
    );
  }

  #get(kind: string, name: string, namespace?: string): KubernetesObject | undefined {
    const tenant = namespace ?? this.#informers.get(kind)?.kind.tenantOf?.(name) ?? "";
    const entry = this.#complete(kind, tenant).get(name);
    return entry && wholeObject(entry);
  }

  #complete(kind: string, namespace: string): ReadonlyMap<string, Entry> {
    if (this.isSuspended(namespace))
      throw new Error(`The objects of the namespace ${namespace} don't fit into the cache`);
    return this.#cache.entries(kind, namespace);
  }

  #entries(kind: string, namespace?: string): readonly Entry[] {
    return (namespace === undefined ? this.#cache.namespaces : [namespace])
      .filter((each) => !this.isSuspended(each))
      .flatMap((each) => [...this.#cache.entries(kind, each).values()]);
  }

  #hasNodeChanged(node: V1Node): boolean {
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

function wholeObject(entry: Entry): KubernetesObject {
  const object = objectOf(entry);
  if (entry.isTooLarge) throw new Error(`The ${object.kind} ${keyOf(object)} is too large`);
  return object;
}

/** The key of the cluster that an object belongs to, by owner or by label, if any. */
function clustersOf(object: KubeObject): string[] {
  if (object.kind === KIND) return [keyOf(object)];
  const { namespace, labels, ownerReferences = [] } = object.metadata ?? {};
  const name = ownerReferences.find(({ kind }) => kind === KIND)?.name ?? labels?.[CLUSTER_LABEL];
  return namespace === undefined || name === undefined || name.length > NAME_MAX
    ? []
    : [`${namespace}/${name}`];
}
