import { createHash } from "node:crypto";

/** Computes a SHA-256 digest, as 64 lower-case hexadecimal digits. */
export function sha256Hex(bytes: Uint8Array | string): string {
  return createHash("sha256").update(bytes).digest("hex");
}
