import { setFlagsFromString } from "node:v8";
import { runInNewContext } from "node:vm";

/** Half of the 64 MiB after which V8 collects the whole heap. */
const COLLECT_AFTER_BYTES = 32 * 1024 * 1024;

type Collect = (options: { readonly type: "minor" | "major" }) => void;

let collect: Collect | undefined;
let bytesSince = 0;

/**
 * Sets V8's flag `--expose-gc` and returns its `gc` function, or a no-op if that is no function.
 */
function exposeGc(): Collect {
  setFlagsFromString("--expose-gc");
  const found: unknown = runInNewContext("gc");
  return isCollect(found) ? found : () => undefined;
}

function isCollect(value: unknown): value is Collect {
  return typeof value === "function";
}

/**
 * Counts bytes that were read from a connection, and runs a minor garbage collection after every 32
 * MiB, which keeps collections cheap during downloads.
 *
 * Node reads every 64 KiB into a new buffer outside V8's heap, and V8 marks the whole heap after
 * every 64 MiB of them (a fifth of the CPU time of a restore). Collecting only the young generation
 * takes half a millisecond and frees the same memory.
 */
export function countReceivedBytes(bytes: number): void {
  bytesSince += bytes;
  if (bytesSince < COLLECT_AFTER_BYTES) return;
  bytesSince = 0;
  collect ??= exposeGc();
  collect({ type: "minor" });
}

/**
 * Runs a full garbage collection if the resident memory of the process exceeds `residentBytes`.
 * That frees large buffers that have left the young generation, of which V8 itself lets more than
 * 100 MB pile up.
 */
export function collectAllAbove(residentBytes: number): void {
  if (process.memoryUsage.rss() <= residentBytes) return;
  collect ??= exposeGc();
  collect({ type: "major" });
}
