import { randomBytes } from "node:crypto";
import type { Random } from "../random.ts";

const MANTISSA_VALUES = 2 ** 53;

/** The operating system's randomness, good enough for names that must never collide. */
export class SystemRandom implements Random {
  /** Returns a uniformly distributed number in [0, 1). */
  float(): number {
    return Number(randomBytes(8).readBigUInt64LE() >> 11n) / MANTISSA_VALUES;
  }

  /** Returns `count` cryptographically random bytes. */
  bytes(count: number): Uint8Array {
    // A copy, because small buffers of node:crypto share one pool.
    return new Uint8Array(randomBytes(count));
  }
}
