import { sha256Hex } from "../../base/sha256.ts";

// `cluster.json` and `state.json` are one JSON object whose last field is the sha256 of all bytes
// before that field. So a reader checks it without knowing the other fields.

const FIELD_BYTES = checksumField(new Uint8Array(0)).length;

/**
 * Returns the text that ends a sealed object: a field with the sha256 of `before`, the closing
 * brace and a newline.
 */
function checksumField(before: Uint8Array): string {
  return `,"sha256":"${sha256Hex(before)}"}\n`;
}

/**
 * Returns `open`, a JSON object without its closing brace, completed with a checksum field so that
 * a reader notices damage.
 */
export function seal(open: Uint8Array): Uint8Array {
  return Buffer.concat([open, Buffer.from(checksumField(open))]);
}

/** Encodes an object as JSON with a checksum as its last field. `isSealed` verifies it. */
export function sealJson(value: object): Uint8Array {
  return seal(Buffer.from(JSON.stringify(value).slice(0, -1)));
}

/** Whether the JSON ends with a matching checksum from `seal`, and so is undamaged. */
export function isSealed(bytes: Uint8Array): boolean {
  const field = Buffer.from(bytes.subarray(-FIELD_BYTES)).toString("latin1");
  return field === checksumField(bytes.subarray(0, -FIELD_BYTES));
}
