import { CLUSTER_LABEL, FIELD_MANAGER, MANAGED_BY_LABEL } from "../../../api/src/labels.ts";
import { isObject, tryParseJson } from "../../../sidecar/src/base/text/json.ts";
import type { KubeObject, Manifest } from "../base/object.ts";
import { shortened } from "../base/heap-bytes.ts";

/**
 * An object can't be written, and a retry won't help until a person fixes what the message says.
 */
export class RejectedError extends Error {
  constructor({ kind, metadata }: Manifest, reason: string, cause?: unknown) {
    super(`${kind} ${metadata.name}: ${reason}`, { cause });
    this.name = "RejectedError";
  }
}

const REJECTED: ReadonlySet<number | undefined> = new Set([400, 403, 422]);

/**
 * Converts an error to a `RejectedError` if it means that the API server rejects the manifest as
 * invalid or forbidden. Returns any other error unchanged.
 */
export function wrapIfRejected(error: unknown, manifest: Manifest): unknown {
  const code = statusCodeOf(error);
  const message = apiMessage(error) ?? "";
  // The API server answers 500 for unknown fields and for duplicates in a list.
  if (!REJECTED.has(code) && !(code === 500 && message.includes("typed patch object"))) {
    return error;
  }

  const remedy = manifest.kind === "StatefulSet" ? " Correct spec.template." : "";
  return new RejectedError(
    manifest,
    `The API server rejects it: ${shortened(message).replace(/\.$/, "")}.${remedy}`,
    error,
  );
}

/**
 * Returns a message if the operator must not overwrite `existing` with the manifest, because its
 * labels show that the operator didn't create it or that it belongs to another cluster.
 */
export function ownershipConflict(
  existing: KubeObject,
  { metadata }: Manifest,
): string | undefined {
  const labels = existing.metadata?.labels ?? {};
  const remedy = "Delete it, or give this cluster another name.";
  if (labels[MANAGED_BY_LABEL] !== FIELD_MANAGER) {
    return `An object with this name exists, and the operator did not create it. ${remedy}`;
  }
  if (labels[CLUSTER_LABEL] === metadata.labels?.[CLUSTER_LABEL]) return undefined;
  return `An object with this name belongs to the MetaMasterCluster ${labels[CLUSTER_LABEL] ?? "?"}. ${remedy}`;
}

/**
 * Returns the HTTP status of an error from the Kubernetes library, or undefined for other errors.
 */
export function statusCodeOf(error: unknown): number | undefined {
  const code = isObject(error) ? error["code"] : undefined;
  return typeof code === "number" ? code : undefined;
}

/**
 * Returns the API server's message from an error of the Kubernetes library: that of the Status
 * object in the response, or else the body's text. Returns undefined if there is neither.
 */
export function apiMessage(error: unknown): string | undefined {
  const body = isObject(error) ? error["body"] : undefined;
  if (typeof body !== "string") return messageOf(body);
  return messageOf(tryParseJson(body)) ?? body;
}

/** Returns the field `message` of a Kubernetes Status object, if it has one. */
function messageOf(status: unknown): string | undefined {
  const message = isObject(status) ? status["message"] : undefined;
  return typeof message === "string" ? message : undefined;
}
