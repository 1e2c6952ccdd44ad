import { setInterval } from "node:timers";
import { fileURLToPath } from "node:url";

const INTERVAL_MS = 30_000;
/** Next to the bundle. It is missing if there was no C compiler, and in the sources. */
const MODULE = fileURLToPath(new URL("trim-memory.node", import.meta.url));

/**
 * Returns free memory to the kernel from time to time, until the process ends. Otherwise malloc
 * keeps 4 to 14 MB in the sidecar and up to 3 MB in the watchdog, most of it from V8's compilers.
 */
export function returnFreeMemory(): void {
  const module: { exports: unknown } = { exports: {} };
  try {
    process.dlopen(module, MODULE);
  } catch {
    return;
  }
  const trim = module.exports;
  if (typeof trim === "function") setInterval(() => void trim(), INTERVAL_MS).unref();
}
