/**
 * `cutover` saves what it changes in the ConfigMap `<name>-adoption`, before it changes anything.
 * With that record, both `cutover` and `leave` can continue after an interruption, and `leave` can
 * restore what the adoption has replaced. The ConfigMap has no owner, so it outlives the resource.
 */
import type {
  V1ManagedFieldsEntry,
  V1PodDisruptionBudget,
  V1StatefulSet,
} from "@kubernetes/client-node";
import { UNFINISHED_ANNOTATION } from "../../../api/src/labels.ts";
import { KIND, type MetaMasterCluster } from "../../../crds/src/index.ts";
import type { HelmRelease } from "./helm-release.ts";
import type { Kept } from "./needed-objects.ts";
import { unlessRefused, type Objects, type Reference } from "./objects.ts";
import type { Route } from "./services.ts";
import type { SidecarImage } from "./volume-job.ts";
import type { Source } from "./volume-layout.ts";

const KEY = "record.json";

/** What an adoption has replaced. */
export interface Original {
  readonly set: V1StatefulSet;
  /** The UID of that StatefulSet. While it exists, no member has started. */
  readonly uid: string;
  /** The pod whose data and name were adopted. */
  readonly pod: string;
  readonly isCopy: boolean;
  readonly sources: readonly Source[];
  readonly routes: readonly Route[];
  /** The PodDisruptionBudgets that the operator's budgets replace. */
  readonly budgets: readonly V1PodDisruptionBudget[];
  readonly release: HelmRelease | undefined;
  /** The objects that the cutover protects from pruning. */
  readonly kept?: readonly Kept[];
  /** Who managed the fields of the StatefulSet, the Services and the budgets. */
  readonly managers?: readonly FieldManagers[];
}

/** An object, and the clients that own its fields in server-side apply. */
export interface FieldManagers extends Reference {
  readonly managedFields: readonly V1ManagedFieldsEntry[];
}

/** Where the data is after a cluster has ended. */
export interface Left {
  /** The member whose volume has the newest data. */
  readonly member: string;
  /** The user has chosen the volumes from before the copy instead. */
  readonly usesOldVolumes: boolean;
}

/** The content of the ConfigMap. */
export interface AdoptionRecord {
  /** The resource as it was last seen. `leave` still needs it after it has deleted the resource. */
  readonly cluster: MetaMasterCluster;
  readonly sidecar: SidecarImage;
  /** Undefined if `leave` has written the record for a cluster that `cutover` didn't start. */
  readonly original: Original | undefined;
  /** Set once `cutover` has passed all checks, just before it stops the first old pod. */
  readonly isStopping?: boolean;
  /** Set while the adopted objects are still part of their Helm release. */
  readonly isInRelease?: boolean;
  /** Set if the resource was deleted and applied again, so that its status omits earlier members. */
  readonly isRecreated?: boolean;
  /** Set once `leave` has ended the cluster. A plain master may be running from then on. */
  readonly left?: Left;
}

/** The record of a cluster that `cutover` starts. */
export type Cutover = AdoptionRecord & { readonly original: Original };

/** Returns the name of the ConfigMap with the record of the cluster `name`. */
export function recordName(name: string): string {
  return `${name}-adoption`;
}

/** Fetches the record of the cluster `name`. Returns undefined if there is none. */
export async function readRecord(
  objects: Objects,
  name: string,
): Promise<AdoptionRecord | undefined> {
  const text = (await objects.find("ConfigMap", recordName(name)))?.data?.[KEY];
  return text === undefined ? undefined : (JSON.parse(text) as AdoptionRecord);
}

/** Creates or replaces a record. */
export async function writeRecord(objects: Objects, record: AdoptionRecord): Promise<void> {
  const { cluster } = record;
  const { name, namespace, uid } = cluster.metadata;
  const saved = { ...record, cluster: { ...cluster, metadata: { name, namespace, uid } } };
  const data = { [KEY]: JSON.stringify(saved) };

  // A ConfigMap of that name without our key is the user's, so its creation must fail.
  if ((await readRecord(objects, name)) === undefined) {
    await objects.create("ConfigMap", { metadata: { name: recordName(name) }, data });
  } else {
    await objects.patch("ConfigMap", recordName(name), { data });
  }
}

/**
 * Notes on the resource `name` that a command is about to stop the master, or with null that it has
 * finished. The operator reads no ConfigMaps, and needs this note to explain an outage. `spec` is
 * changed in the same request. Does nothing if the resource is gone.
 */
export async function setUnfinished(
  objects: Objects,
  name: string,
  command: "cutover" | "leave" | null,
  spec: object = {},
): Promise<void> {
  const metadata = { annotations: { [UNFINISHED_ANNOTATION]: command } };
  await unlessRefused(404, objects.patch(KIND, name, { metadata, spec }));
}
