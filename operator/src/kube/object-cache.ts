import type { KubernetesObject } from "@kubernetes/client-node";
import { CLUSTER_LABEL } from "../../../api/src/labels.ts";
import { heapBytes } from "../base/heap-bytes.ts";
import type { Kind } from "./kinds.ts";

/** The size limit of one object. All sizes in this file are estimates by `heapBytes`. */
const OBJECT_BYTES_MAX = 1024 * 1024;
const ENTRY_BYTES = 250;
/**
 * A suspended namespace is resumed only if the cache is then at most this full, so that it isn't
 * suspended again right away.
 */
const RESUME_SHARE = 0.9;

/** An object in the cache. */
export interface Entry {
  readonly version: string | undefined;
  /** The name of the cluster that the object is labeled with. */
  readonly cluster: string | undefined;
  /** The object, for most kinds as JSON text, which takes less memory. */
  readonly value: string | KubernetesObject;
  /** Whether the object exceeds its size limit. If so, `value` has little more than its name. */
  readonly isTooLarge: boolean;
  /** The size of the object once it is parsed. */
  readonly parsedBytes: number;
  /** The memory that the entry counts for in the cache. */
  readonly bytes: number;
}

/**
 * Builds the cache entry for a Kubernetes object, and estimates its size in bytes. To save memory,
 * it deletes unused fields from `object` itself. The entry of an object that is too large has only
 * a summary.
 */
export function trimToEntry(object: KubernetesObject, kind: Kind): Entry {
  // These fields are half of an object's size, and are never used.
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

/** Returns a copy with only the fields that identify the object, its version and its cluster. */
function identityOf({ apiVersion, kind, metadata = {} }: KubernetesObject): KubernetesObject {
  const { name, namespace, uid, resourceVersion, generation, labels } = metadata;
  const cluster = labels?.[CLUSTER_LABEL];
  const identity = { name, namespace, uid, resourceVersion, generation };
  const label = cluster === undefined ? {} : { [CLUSTER_LABEL]: cluster };
  return { apiVersion, kind, metadata: { ...identity, labels: label } } as KubernetesObject;
}

/** Returns the object of a cache entry, and parses it if it is stored as JSON. */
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
  /**
   * The suspended namespaces. While one is being resumed, its value is a symbol that identifies the
   * attempt.
   */
  readonly #suspended = new Map<string, symbol | undefined>();
  #bytes = 0;

  /** Creates an empty cache. It calls `onSuspend` just before it drops a namespace's objects. */
  constructor(bytesMax: number, onSuspend: (namespace: string) => void) {
    this.#bytesMax = bytesMax;
    this.#onSuspend = onSuspend;
  }

  /** Returns the share of the memory limit that is in use, from 0 to 1. */
  get usedShare(): number {
    return this.#bytes / this.#bytesMax;
  }

  /**
   * Returns how many bytes a suspended namespace may take if it is to be resumed. Can be negative.
   */
  get resumableBytes(): number {
    return RESUME_SHARE * this.#bytesMax - this.#bytes;
  }

  /** Returns the namespaces that have objects in the cache. */
  get namespaces(): readonly string[] {
    return [...this.#namespaces.keys()];
  }

  /** Returns the suspended namespaces, including those that are being resumed. */
  get suspended(): readonly string[] {
    return [...this.#suspended.keys()];
  }

  /**
   * Whether the namespace's objects were dropped to free memory, and are not completely reloaded
   * yet.
   */
  isSuspended(namespace: string): boolean {
    return this.#suspended.has(namespace);
  }

  /** Whether `set` stores objects of this namespace: it is not suspended, or is being resumed. */
  accepts(namespace: string): boolean {
    return !this.#suspended.has(namespace) || this.#suspended.get(namespace) !== undefined;
  }

  /** Returns the cached entries of a kind in a namespace, by name. */
  entries(kind: string, namespace: string): ReadonlyMap<string, Entry> {
    return this.#namespaces.get(namespace)?.entries.get(kind) ?? NONE;
  }

  /**
   * Stores an object's entry, or removes it if `entry` is undefined. If the cache is then over its
   * limit, it suspends the largest namespace. Does nothing for a namespace that it doesn't accept.
   */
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

  /**
   * Accepts a suspended namespace's objects again, and calls `list` to reload them. Then it lifts
   * the suspension, unless the namespace was suspended again in the meantime.
   */
  async resume(namespace: string, list: () => Promise<unknown>): Promise<void> {
    const attempt = Symbol(namespace);
    this.#suspended.set(namespace, attempt);
    await list();
    if (this.#suspended.get(namespace) === attempt) this.#suspended.delete(namespace);
  }

  /**
   * Suspends the namespace that takes the most memory, calls `onSuspend`, and drops its objects.
   */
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
