import { CLUSTER_LABEL, FIELD_MANAGER, MANAGED_BY_LABEL } from "../../../api/src/labels.ts";
import { isObject, tryParseJson } from "../../../sidecar/src/base/text/json.ts";
import type { KubeObject, Manifest } from "../base/object.ts";
import { shortened } from "../base/heap-bytes.ts";

/** An object can't be written until someone changes something. The message says what. */
export class RejectedError extends Error {
  constructor({ kind, metadata }: Manifest, reason: string, cause?: unknown) {
    super(`${kind} ${metadata.name}: ${reason}`, { cause });
    this.name = "RejectedError";
  }
}

const REJECTED: ReadonlySet<number | undefined> = new Set([400, 403, 422]);

/** A `RejectedError` if the API server rejects the object; other errors unchanged. */
export function rejectedOr(error: unknown, manifest: Manifest): unknown {
  const code = statusCodeOf(error);
  const message = apiMessage(error) ?? "";
  // The API server answers 500 for unknown fields and for duplicates in a list.
  if (!REJECTED.has(code) && !(code === 500 && message.includes("typed patch object")))
    return error;
  const remedy = manifest.kind === "StatefulSet" ? " Correct spec.template." : "";
  return new RejectedError(
    manifest,
    `The API server rejects it: ${shortened(message).replace(/\.$/, "")}.${remedy}`,
    error,
  );
}

/** Why the operator must not change an existing object; undefined: it belongs to the cluster. */
export function ownershipConflict(
  existing: KubeObject,
  { metadata }: Manifest,
): string | undefined {
  const labels = existing.metadata?.labels ?? {};
  const remedy = "Delete it, or give this cluster another name.";
  if (labels[MANAGED_BY_LABEL] !== FIELD_MANAGER)
    return `An object with this name exists, and the operator did not create it. ${remedy}`;
  if (labels[CLUSTER_LABEL] === metadata.labels?.[CLUSTER_LABEL]) return undefined;
  return `An object with this name belongs to the MetaMasterCluster ${labels[CLUSTER_LABEL] ?? "?"}. ${remedy}`;
}

export function statusCodeOf(error: unknown): number | undefined {
  const code = isObject(error) ? error["code"] : undefined;
  return typeof code === "number" ? code : undefined;
}

/** The message of a Status object, which the library passes on as text. */
export function apiMessage(error: unknown): string | undefined {
  const body = isObject(error) ? error["body"] : undefined;
  if (typeof body !== "string") return messageOf(body);
  return messageOf(tryParseJson(body)) ?? body;
}

function messageOf(status: unknown): string | undefined {
  const message = isObject(status) ? status["message"] : undefined;
  return typeof message === "string" ? message : undefined;
}
