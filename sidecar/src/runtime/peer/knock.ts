import { createHmac, randomBytes, timingSafeEqual } from "node:crypto";

const NONCE_BYTES = 16;
export const KNOCK_BYTES = NONCE_BYTES + 32;
/** Only a valid knock is kept, and a standby sends one for each connection. */
const USED_MAX = 4096;

/**
 * The first bytes of a connection, before TLS. They show that the caller knows the fingerprint,
 * which is only in the bucket, because TLS 1.3 encrypts the certificate. So a stranger costs no
 * handshake. A knock only saves work: the proof in the bucket is what admits a standby.
 */
export function knockFor(fingerprint: string, nonce: Buffer = randomBytes(NONCE_BYTES)): Buffer {
  return Buffer.concat([nonce, createHmac("sha256", fingerprint).update(nonce).digest()]);
}

/** Accepts each knock once. */
export class KnockCheck {
  readonly #fingerprint: string;
  readonly #used = new Set<string>();

  constructor(fingerprint: string) {
    this.#fingerprint = fingerprint;
  }

  accepts(knock: Buffer): boolean {
    if (knock.length !== KNOCK_BYTES) return false;
    const nonce = knock.subarray(0, NONCE_BYTES);
    const key = nonce.toString("hex");
    if (this.#used.has(key) || !timingSafeEqual(knock, knockFor(this.#fingerprint, nonce)))
      return false;
    const [oldest = ""] = this.#used.add(key);
    if (this.#used.size > USED_MAX) this.#used.delete(oldest);
    return true;
  }
}
