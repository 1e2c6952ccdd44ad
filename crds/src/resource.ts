import * as z from "zod";
import { GROUP, VERSION } from "../../api/src/group.ts";
import { KIND, NAME_MAX } from "./constants.ts";
import { spec, type Spec } from "./spec.ts";
import { status, type Status } from "./status.ts";

/** The schema of a MetaMasterCluster. Parsing fills in all defaults, as the API server does. */
export const resource = z.object({
  apiVersion: z.literal(`${GROUP}/${VERSION}`),
  kind: z.literal(KIND),
  metadata: z.looseObject({ name: z.string().max(NAME_MAX) }),
  spec,
  status: status.optional(),
});

/** The fields of a Kubernetes object's `metadata` that we use. */
export interface ObjectMeta {
  readonly name: string;
  readonly namespace?: string;
  readonly uid?: string;
  readonly generation?: number;
  readonly creationTimestamp?: string;
  readonly resourceVersion?: string;
  readonly deletionTimestamp?: string;
  readonly finalizers?: readonly string[];
  readonly labels?: Readonly<Record<string, string>>;
  readonly annotations?: Readonly<Record<string, string>>;
}

/** A MetaMasterCluster as the API server returns it, with all defaults filled in. */
export interface MetaMasterCluster {
  readonly apiVersion: `${typeof GROUP}/${typeof VERSION}`;
  readonly kind: typeof KIND;
  readonly metadata: ObjectMeta;
  readonly spec: Spec;
  readonly status?: Status;
}
