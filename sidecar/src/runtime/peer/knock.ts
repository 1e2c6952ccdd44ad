/**
 * A "knock" is the first bytes that a standby sends on a connection, before TLS. It shows that the
 * caller knows the fingerprint of the primary's certificate. That fingerprint can only be read in
 * the bucket, because TLS 1.3 encrypts the certificate. So an unknown caller costs no handshake.
 *
 * A knock only saves work. To be trusted, a standby must also write a proof to the bucket.
 */
import { createHmac, randomBytes, timingSafeEqual } from "node:crypto";

const NONCE_BYTES = 16;
export const KNOCK_BYTES = NONCE_BYTES + 32;
/**
 * How many used knocks are remembered. Only valid knocks count, and a standby sends one for each
 * connection.
 */
const USED_MAX = 4096;

/**
 * Returns the bytes that a caller sends before TLS to show that it knows the server's
 * `fingerprint`: the nonce, followed by its HMAC with the fingerprint as the key.
 */
export function knockFor(fingerprint: string, nonce: Buffer = randomBytes(NONCE_BYTES)): Buffer {
  return Buffer.concat([nonce, createHmac("sha256", fingerprint).update(nonce).digest()]);
}

/** Verifies the knocks of callers, and rejects replays. */
export class KnockCheck {
  readonly #fingerprint: string;
  readonly #used = new Set<string>();

  constructor(fingerprint: string) {
    this.#fingerprint = fingerprint;
  }

  /**
   * Returns whether a connection's first bytes, its knock, are valid for this member's fingerprint
   * and are not among the last `USED_MAX` accepted knocks. If so, it remembers the knock, to reject
   * a replay.
   */
  tryAccept(knock: Buffer): boolean {
    if (knock.length !== KNOCK_BYTES) return false;
    const nonce = knock.subarray(0, NONCE_BYTES);
    const key = nonce.toString("hex");
    if (this.#used.has(key) || !timingSafeEqual(knock, knockFor(this.#fingerprint, nonce))) {
      return false;
    }

    this.#used.add(key);
    const [oldest = ""] = this.#used;
    if (this.#used.size > USED_MAX) this.#used.delete(oldest);
    return true;
  }
}
