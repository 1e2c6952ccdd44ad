import {
  HELD_BY_ANNOTATION,
  MAY_FOUND_ANNOTATION,
  MOVE_TO_ANNOTATION,
} from "../../../../api/src/labels.ts";
import { MetaMasterError } from "../../base/errors.ts";
import { field, fieldsOf, isObject } from "../../base/text/json.ts";
import type { KubeClient, KubeObject } from "./kube-client.ts";
import { isNotFound } from "./kube-errors.ts";
import type {
  LeaseLocation,
  LeaseRecord,
  LeaseStore,
  StoredLease,
} from "../../member/election/lease-store.ts";
import type { KubeResource } from "./kube-resource.ts";

const textMax = 1024;

/** Reads and writes one Lease (coordination.k8s.io/v1) in the namespace of this pod. */
export class KubeLeaseStore implements LeaseStore {
  readonly #client: KubeClient;
  readonly #resource: KubeResource & { readonly namespace: string; readonly name: string };
  readonly #labels: Readonly<Record<string, string>>;

  /** Creates the store for the Lease `name`. `labels` are set only when the Lease is created. */
  constructor(client: KubeClient, name: string, labels: Readonly<Record<string, string>>) {
    const { namespace } = client;
    this.#client = client;
    this.#resource = {
      group: "coordination.k8s.io",
      version: "v1",
      resource: "leases",
      namespace,
      name,
    };
    this.#labels = labels;
  }

  /** Returns the Lease's name and namespace. Reads the namespace's UID from the API server. */
  async locate(signal: AbortSignal): Promise<LeaseLocation> {
    const { namespace, name } = this.#resource;
    const resource = { group: "", version: "v1", resource: "namespaces", name: namespace };
    const uid = field(await this.#client.get(resource, signal), "metadata", "uid");
    if (typeof uid !== "string" || uid === "") {
      throw new MetaMasterError("KubeAnswerInvalid", `The namespace ${namespace} has no UID.`);
    }
    return { name, namespace: { name: namespace, uid } };
  }

  /** Reads the Lease. Returns undefined if it doesn't exist. */
  async read(signal: AbortSignal): Promise<StoredLease | undefined> {
    try {
      return decodeLease(await this.#client.get(this.#resource, signal));
    } catch (error) {
      if (isNotFound(error)) return undefined;
      throw error;
    }
  }

  /** Creates the Lease and returns it as stored. Rejects with `KubeConflict` if it exists. */
  async create(record: LeaseRecord, signal: AbortSignal): Promise<StoredLease> {
    const { namespace, name } = this.#resource;
    const metadata = { namespace, name, labels: this.#labels };
    return decodeLease(
      await this.#client.create(this.#resource, encodeLease({ metadata }, record), signal),
    );
  }

  /**
   * Writes `record` to the Lease and returns the new version. This also removes the operator's
   * permit to initialize a cluster. Rejects with `KubeConflict` if the Lease has changed since
   * `from`.
   */
  async update(from: StoredLease, record: LeaseRecord, signal: AbortSignal): Promise<StoredLease> {
    // Without a version the update would not be conditional.
    if (from.resourceVersion === "") throw invalidLease("has no version");
    return decodeLease(
      await this.#client.update(this.#resource, encodeLease(from.object, record), signal),
    );
  }
}

/**
 * Returns a copy of the Lease `object` with the record in its spec and annotations. Keeps the
 * fields of other programs, except for `managedFields` and the operator's permit to initialize a
 * cluster.
 */
export function encodeLease(object: KubeObject, record: LeaseRecord): KubeObject {
  const before = field(object, "spec");
  const metadata = field(object, "metadata");
  const { managedFields: _, ...kept } = fieldsOf(metadata);
  return {
    ...object,
    apiVersion: "coordination.k8s.io/v1",
    kind: "Lease",
    metadata: withAnnotations(kept, record),
    spec: {
      ...fieldsOf(before),
      holderIdentity: record.holder,
      leaseDurationSeconds: Math.max(1, Math.ceil(record.durationMs / 1000)),
      acquireTime: record.acquireTime,
      renewTime: record.renewTime,
      leaseTransitions: record.transitions,
    },
  };
}

/**
 * Returns a copy of a Lease's metadata with the annotations for the record's `heldBy` and `moveTo`,
 * and without the annotation that permits initializing a cluster.
 */
function withAnnotations(metadata: KubeObject, { heldBy, moveTo }: LeaseRecord): KubeObject {
  const { annotations: before, ...rest } = metadata;
  // A member that writes the Lease has a cluster, so the permission to initialize one is used up.
  const { [MOVE_TO_ANNOTATION]: _, [MAY_FOUND_ANNOTATION]: _permit, ...others } = fieldsOf(before);
  const holders = heldBy.map(({ nonce, wallMs }) => `${nonce}@${wallMs}`).join(",");
  const annotations = {
    ...others,
    ...(holders === "" ? {} : { [HELD_BY_ANNOTATION]: holders }),
    ...(moveTo === undefined ? {} : { [MOVE_TO_ANNOTATION]: moveTo }),
  };
  return Object.keys(annotations).length === 0 ? rest : { ...rest, annotations };
}

/**
 * Extracts the election's record and the version from a Lease object. Throws `KubeAnswerInvalid` if
 * the object is not a valid Lease.
 */
export function decodeLease(object: KubeObject): StoredLease {
  const resourceVersion = field(object, "metadata", "resourceVersion");
  if (typeof resourceVersion !== "string" || resourceVersion === "") {
    throw invalidLease("has no version");
  }
  const spec = field(object, "spec") ?? {};
  if (!isObject(spec)) throw invalidLease("has no spec");

  const seconds = integerField(spec["leaseDurationSeconds"], "leaseDurationSeconds");
  const moveTo = field(object, "metadata", "annotations", MOVE_TO_ANNOTATION);
  const mayFound = field(object, "metadata", "annotations", MAY_FOUND_ANNOTATION);
  return {
    resourceVersion,
    object,
    record: {
      holder: stringField(spec["holderIdentity"], "holderIdentity"),
      durationMs: seconds * 1000,
      acquireTime: stringField(spec["acquireTime"], "acquireTime"),
      renewTime: stringField(spec["renewTime"], "renewTime"),
      transitions: integerField(spec["leaseTransitions"], "leaseTransitions"),
      heldBy: parseRenewals(field(object, "metadata", "annotations", HELD_BY_ANNOTATION)),
      ...(typeof moveTo === "string" ? { moveTo } : {}),
      ...(typeof mayFound === "string" ? { mayFound } : {}),
    },
  };
}

/**
 * Returns the string in the Lease's field `name`, or "" if it is unset. Throws if it is invalid.
 */
function stringField(value: unknown, name: string): string {
  if (value === undefined || value === null) return "";
  if (typeof value !== "string" || value.length > textMax) {
    throw invalidLease(`has an invalid ${name}`);
  }
  return value;
}

/**
 * Parses the annotation that lists the last holders as `nonce@wallMs,...`. Skips invalid items,
 * because another program may have changed the annotation.
 */
function parseRenewals(value: unknown): LeaseRecord["heldBy"] {
  return (typeof value === "string" ? value.split(",") : []).flatMap((item) => {
    const [, nonce, ms] = /^([^@]+)@(\d{1,16})$/.exec(item) ?? [];
    return nonce === undefined ? [] : [{ nonce, wallMs: Number(ms) }];
  });
}

/**
 * Returns the number in the Lease's field `name`, or 0 if it is unset. Throws unless it is a
 * non-negative integer.
 */
function integerField(value: unknown, name: string): number {
  if (value === undefined || value === null) return 0;
  if (typeof value !== "number" || !Number.isSafeInteger(value) || value < 0) {
    throw invalidLease(`has an invalid ${name}`);
  }
  return value;
}

function invalidLease(why: string): MetaMasterError {
  return new MetaMasterError("KubeAnswerInvalid", `Kubernetes: the Lease ${why}.`, {
    hint: "Check the Lease with kubectl. If another program uses it, rename that program's Lease.",
  });
}
