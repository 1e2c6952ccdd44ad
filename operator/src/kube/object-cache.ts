import type { KubernetesObject } from "@kubernetes/client-node";
import { CLUSTER_LABEL } from "../../../api/src/labels.ts";
import { heapBytes } from "../base/heap-bytes.ts";
import type { Kind } from "./kinds.ts";

/** All sizes are those of `heapBytes`. */
const OBJECT_BYTES_MAX = 1024 * 1024;
const ENTRY_BYTES = 250;
/** A namespace returns only if this share of the cache is then used at most, so that it stays. */
const RESUME_SHARE = 0.9;

/** An object in the cache. */
export interface Entry {
  readonly version: string | undefined;
  /** The name of the cluster that the object is labeled with. */
  readonly cluster: string | undefined;
  /** JSON takes less memory than the object. */
  readonly value: string | KubernetesObject;
  /** Then `value` has little more than the name. */
  readonly isTooLarge: boolean;
  /** The size of the object once it is parsed. */
  readonly parsedBytes: number;
  /** What the entry costs. */
  readonly bytes: number;
}

/** Changes `object`. */
export function entryOf(object: KubernetesObject, kind: Kind): Entry {
  // Half of an object's size, and never used.
  delete object.metadata?.managedFields;
  delete object.metadata?.annotations?.["kubectl.kubernetes.io/last-applied-configuration"];
  kind.trim?.(object);
  const isTooLarge = kind.isTooLarge?.(object) === true || heapBytes(object) > OBJECT_BYTES_MAX;
  const kept = isTooLarge ? { ...identityOf(object), ...kind.summary?.(object) } : object;
  const value = kind.isParsed === true ? kept : JSON.stringify(kept);
  const { resourceVersion: version, labels } = object.metadata ?? {};
  return {
    version,
    cluster: labels?.[CLUSTER_LABEL],
    value,
    isTooLarge,
    parsedBytes: heapBytes(kept),
    bytes: ENTRY_BYTES + (kind.extraBytes ?? 0) + heapBytes(value),
  };
}

function identityOf({ apiVersion, kind, metadata = {} }: KubernetesObject): KubernetesObject {
  const { name, namespace, uid, resourceVersion, generation, labels } = metadata;
  const cluster = labels?.[CLUSTER_LABEL];
  const identity = { name, namespace, uid, resourceVersion, generation };
  const label = cluster === undefined ? {} : { [CLUSTER_LABEL]: cluster };
  return { apiVersion, kind, metadata: { ...identity, labels: label } } as KubernetesObject;
}

export function objectOf({ value }: Entry): KubernetesObject {
  return typeof value === "string" ? (JSON.parse(value) as KubernetesObject) : value;
}

interface Namespace {
  bytes: number;
  /** By kind and name. */
  readonly entries: Map<string, Map<string, Entry>>;
}

const NONE: ReadonlyMap<string, Entry> = new Map();

/**
 * Holds the watched objects in a limited amount of memory. When it is full, it suspends the
 * namespace that takes the most: it drops that namespace's objects and accepts no more of them. The
 * namespace of cluster-scoped objects is "", and is never suspended.
 */
export class ObjectCache {
  readonly #bytesMax: number;
  readonly #onSuspend: (namespace: string) => void;
  readonly #namespaces = new Map<string, Namespace>();
  /** A symbol while the namespace's objects are listed again. */
  readonly #suspended = new Map<string, symbol | undefined>();
  #bytes = 0;

  /** `onSuspend` is called while the cache still has the namespace's objects. */
  constructor(bytesMax: number, onSuspend: (namespace: string) => void) {
    this.#bytesMax = bytesMax;
    this.#onSuspend = onSuspend;
  }

  get usedShare(): number {
    return this.#bytes / this.#bytesMax;
  }

  /** The size up to which a suspended namespace may return. */
  get roomBytes(): number {
    return RESUME_SHARE * this.#bytesMax - this.#bytes;
  }

  get namespaces(): readonly string[] {
    return [...this.#namespaces.keys()];
  }

  get suspended(): readonly string[] {
    return [...this.#suspended.keys()];
  }

  isSuspended(namespace: string): boolean {
    return this.#suspended.has(namespace);
  }

  accepts(namespace: string): boolean {
    return !this.#suspended.has(namespace) || this.#suspended.get(namespace) !== undefined;
  }

  entries(kind: string, namespace: string): ReadonlyMap<string, Entry> {
    return this.#namespaces.get(namespace)?.entries.get(kind) ?? NONE;
  }

  /** `entry`: undefined removes the object. */
  set(kind: string, namespace: string, name: string, entry: Entry | undefined): void {
    if (!this.accepts(namespace)) return;
    const space: Namespace = this.#namespaces.get(namespace) ?? { bytes: 0, entries: new Map() };
    const entries = space.entries.get(kind) ?? new Map<string, Entry>();
    const growth = (entry?.bytes ?? 0) - (entries.get(name)?.bytes ?? 0);
    if (entry === undefined) entries.delete(name);
    else entries.set(name, entry);
    space.entries.set(kind, entries);
    space.bytes += growth;
    this.#bytes += growth;
    if (space.bytes === 0) this.#namespaces.delete(namespace);
    else this.#namespaces.set(namespace, space);
    if (this.#bytes > this.#bytesMax) this.#suspendLargest();
  }

  /** Accepts the namespace's objects again. It stays suspended until `list` has delivered them. */
  async resume(namespace: string, list: () => Promise<unknown>): Promise<void> {
    const attempt = Symbol(namespace);
    this.#suspended.set(namespace, attempt);
    await list();
    if (this.#suspended.get(namespace) === attempt) this.#suspended.delete(namespace);
  }

  #suspendLargest(): void {
    const tenants = [...this.#namespaces].filter(([name]) => name !== "");
    const [largest] = tenants.toSorted(([, a], [, b]) => b.bytes - a.bytes);
    if (largest === undefined) return;
    const [namespace, { bytes }] = largest;
    this.#suspended.set(namespace, undefined);
    this.#onSuspend(namespace);
    this.#namespaces.delete(namespace);
    this.#bytes -= bytes;
  }
}
