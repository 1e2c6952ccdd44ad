import {
  HELD_BY_ANNOTATION,
  MAY_FOUND_ANNOTATION,
  MOVE_TO_ANNOTATION,
} from "../../../../api/src/labels.ts";
import { hasCode, MetaMasterError } from "../../base/errors.ts";
import { field, fieldsOf, isObject } from "../../base/text/json.ts";
import type { KubeClient, KubeObject } from "./kube-client.ts";
import type {
  LeaseLocation,
  LeaseRecord,
  LeaseStore,
  StoredLease,
} from "../../member/election/lease-store.ts";
import type { KubeResource } from "./kube-resource.ts";

const textMax = 1024;

/** A Lease in the Kubernetes API (coordination.k8s.io/v1). */
export class KubeLeaseStore implements LeaseStore {
  readonly #client: KubeClient;
  readonly #resource: KubeResource & { readonly namespace: string; readonly name: string };
  readonly #labels: Readonly<Record<string, string>>;

  /** `labels` are those of a new Lease. */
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

  async locate(signal: AbortSignal): Promise<LeaseLocation> {
    const { namespace, name } = this.#resource;
    const resource = { group: "", version: "v1", resource: "namespaces", name: namespace };
    const uid = field(await this.#client.get(resource, signal), "metadata", "uid");
    if (typeof uid !== "string" || uid === "")
      throw new MetaMasterError("KubeAnswerInvalid", `The namespace ${namespace} has no UID.`);
    return { name, namespace: { name: namespace, uid } };
  }

  async read(signal: AbortSignal): Promise<StoredLease | undefined> {
    try {
      return decodeLease(await this.#client.get(this.#resource, signal));
    } catch (error) {
      if (hasCode(error, "KubeNotFound")) return undefined;
      throw error;
    }
  }

  async create(record: LeaseRecord, signal: AbortSignal): Promise<StoredLease> {
    const { namespace, name } = this.#resource;
    const metadata = { namespace, name, labels: this.#labels };
    return decodeLease(
      await this.#client.create(this.#resource, encodeLease({ metadata }, record), signal),
    );
  }

  async update(from: StoredLease, record: LeaseRecord, signal: AbortSignal): Promise<StoredLease> {
    // Without a version the update would not be conditional.
    if (from.resourceVersion === "") throw invalidLease("has no version");
    return decodeLease(
      await this.#client.update(this.#resource, encodeLease(from.object, record), signal),
    );
  }
}

/** Writes the record into `object` and keeps its other fields. */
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

function withAnnotations(metadata: KubeObject, { heldBy, moveTo }: LeaseRecord): KubeObject {
  const { annotations: before, ...rest } = metadata;
  // A member that writes the Lease has a cluster, so the permit to found one is used up.
  const { [MOVE_TO_ANNOTATION]: _, [MAY_FOUND_ANNOTATION]: _permit, ...others } = fieldsOf(before);
  const holders = heldBy.map(({ nonce, wallMs }) => `${nonce}@${wallMs}`).join(",");
  const annotations = {
    ...others,
    ...(holders === "" ? {} : { [HELD_BY_ANNOTATION]: holders }),
    ...(moveTo === undefined ? {} : { [MOVE_TO_ANNOTATION]: moveTo }),
  };
  return Object.keys(annotations).length === 0 ? rest : { ...rest, annotations };
}

/** Throws `KubeAnswerInvalid` if the object is not a valid Lease. */
export function decodeLease(object: KubeObject): StoredLease {
  const resourceVersion = field(object, "metadata", "resourceVersion");
  if (typeof resourceVersion !== "string" || resourceVersion === "")
    throw invalidLease("has no version");
  const spec = field(object, "spec") ?? {};
  if (!isObject(spec)) throw invalidLease("has no spec");
  const seconds = count(spec["leaseDurationSeconds"], "leaseDurationSeconds");
  const moveTo = field(object, "metadata", "annotations", MOVE_TO_ANNOTATION);
  const mayFound = field(object, "metadata", "annotations", MAY_FOUND_ANNOTATION);
  return {
    resourceVersion,
    object,
    record: {
      holder: text(spec["holderIdentity"], "holderIdentity"),
      durationMs: seconds * 1000,
      acquireTime: text(spec["acquireTime"], "acquireTime"),
      renewTime: text(spec["renewTime"], "renewTime"),
      transitions: count(spec["leaseTransitions"], "leaseTransitions"),
      heldBy: renewals(field(object, "metadata", "annotations", HELD_BY_ANNOTATION)),
      ...(typeof moveTo === "string" ? { moveTo } : {}),
      ...(typeof mayFound === "string" ? { mayFound } : {}),
    },
  };
}

function text(value: unknown, name: string): string {
  if (value === undefined || value === null) return "";
  if (typeof value !== "string" || value.length > textMax)
    throw invalidLease(`has an invalid ${name}`);
  return value;
}

/** Another program may have changed the annotation. */
function renewals(value: unknown): LeaseRecord["heldBy"] {
  return (typeof value === "string" ? value.split(",") : []).flatMap((item) => {
    const [, nonce, ms] = /^([^@]+)@(\d{1,16})$/.exec(item) ?? [];
    return nonce === undefined ? [] : [{ nonce, wallMs: Number(ms) }];
  });
}

function count(value: unknown, name: string): number {
  if (value === undefined || value === null) return 0;
  if (typeof value !== "number" || !Number.isSafeInteger(value) || value < 0) {
    throw invalidLease(`has an invalid ${name}`);
  }
  return value;
}

function invalidLease(why: string): MetaMasterError {
  return new MetaMasterError("KubeAnswerInvalid", `Kubernetes: the Lease ${why}.`, {
    hint: "Check the Lease with kubectl. If another program uses it, rename that Lease or give `cluster` another name.",
  });
}
