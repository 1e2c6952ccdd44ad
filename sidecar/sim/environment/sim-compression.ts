import type { Compression } from "../../src/base/compression.ts";
import { MetaMasterError } from "../../src/base/errors.ts";

/**
 * Replaces zstd, which would take a third of a simulation's time and finish in random order. A
 * marker byte finds code that mixes up plain and compressed bytes.
 */
const marker = 0x28;

export const inlineCompression: Compression = {
  compress: async (bytes) => {
    const packed = new Uint8Array(bytes.length + 1);
    packed[0] = marker;
    packed.set(bytes, 1);
    return packed;
  },
  compressInto: async (parts, target) => {
    const bytes = Buffer.concat(parts);
    target[0] = marker;
    target.set(bytes, 1);
    return bytes.length + 1;
  },
  decompress: async (bytes, maxBytes) => {
    if (bytes[0] !== marker || bytes.length - 1 > maxBytes) {
      throw new MetaMasterError("CompressionCorrupt", "the frame is bad or too large");
    }
    // A copy: `slice` of a Buffer would share memory that the caller reuses.
    return new Uint8Array(bytes.subarray(1));
  },
};
