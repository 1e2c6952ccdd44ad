import { createHash } from "node:crypto";
import { isObject } from "../../../sidecar/src/base/text/json.ts";

/** Returns the first 16 hex digits of the SHA-256 of a value's JSON. The order of keys matters. */
export function digestOf(value: unknown): string {
  return createHash("sha256").update(JSON.stringify(value)).digest("hex").slice(0, 16);
}

/**
 * Returns a deep copy with sorted keys and without undefined fields, so that equal values have the
 * same JSON.
 */
export function canonical(value: unknown): unknown {
  if (Array.isArray(value)) return value.map(canonical);
  if (!isObject(value)) return value;
  const entries = Object.entries(value).filter(([, each]) => each !== undefined);
  return Object.fromEntries(
    entries.toSorted(([a], [b]) => (a < b ? -1 : 1)).map(([key, each]) => [key, canonical(each)]),
  );
}
