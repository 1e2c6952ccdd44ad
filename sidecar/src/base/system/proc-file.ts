import { readFileSync } from "node:fs";

/**
 * Reads a file of /proc. Always as UTF-8: for any other encoding Node allocates 64 KiB each time,
 * and these files are read many times per second. That took 3 MB in the watchdog alone.
 */
export function readProcFile(path: string): string {
  return readFileSync(path, "utf8");
}
