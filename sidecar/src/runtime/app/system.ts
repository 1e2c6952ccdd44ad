import { readFileSync } from "node:fs";
import type { Clock } from "../../base/clock.ts";
import type { Compression } from "../../base/compression.ts";
import type { FileSystem } from "../../base/file-system.ts";
import type { Random } from "../../base/random.ts";
import { NodeFileSystem } from "../../base/system/node-file-system.ts";
import { SystemClock } from "../../base/system/system-clock.ts";
import { SystemRandom } from "../../base/system/system-random.ts";
import { ZstdCompression } from "../../base/system/zstd-compression.ts";

/** The services of the machine. They are passed in, so that the simulator can replace them. */
export interface System {
  readonly fs: FileSystem;
  readonly clock: Clock;
  readonly random: Random;
  readonly compression: Compression;
}

/**
 * Creates the real file system, clock, random numbers and compression that the other modules get
 * passed in.
 */
export function openSystem(): System {
  return {
    fs: new NodeFileSystem(),
    clock: new SystemClock(),
    random: new SystemRandom(),
    compression: new ZstdCompression(),
  };
}

/**
 * Reads MetaMaster's version from package.json, or returns "unknown". It tries two paths, because
 * the file's relative path differs between the sources and the bundle.
 */
export function productVersion(): string {
  for (const up of ["../../../package.json", "../../../sidecar/package.json"]) {
    try {
      const value: unknown = JSON.parse(readFileSync(new URL(up, import.meta.url), "utf8"));
      if (
        typeof value === "object" &&
        value !== null &&
        "version" in value &&
        typeof value.version === "string"
      ) {
        return value.version;
      }
    } catch {
      // Try the next path.
    }
  }
  return "unknown";
}
