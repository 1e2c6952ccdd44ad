import { setFlagsFromString } from "node:v8";
import { runInNewContext } from "node:vm";

/** Half of the 64 MiB after which V8 collects the whole heap. */
const COLLECT_AFTER_BYTES = 32 * 1024 * 1024;

type Collect = (options: { readonly type: "minor" | "major" }) => void;

let collect: Collect | undefined;
let bytesSince = 0;

/** V8's `gc` function, which only exists behind a flag. */
function exposed(): Collect {
  setFlagsFromString("--expose-gc");
  const found: unknown = runInNewContext("gc");
  return isCollect(found) ? found : () => undefined;
}

function isCollect(value: unknown): value is Collect {
  return typeof value === "function";
}

/**
 * Keeps garbage collection cheap during downloads, by freeing received buffers early. Call it with
 * the number of bytes read from a connection. Node reads every 64 KiB into a new buffer outside
 * V8's heap, and V8 marks the whole heap after every 64 MiB of them (a fifth of the processor time
 * of a restore). Collecting only the young generation takes half a millisecond and frees the same
 * memory.
 */
export function countReceivedBytes(bytes: number): void {
  bytesSince += bytes;
  if (bytesSince < COLLECT_AFTER_BYTES) return;
  bytesSince = 0;
  collect ??= exposed();
  collect({ type: "minor" });
}

/**
 * Frees large buffers that were in use for too long to be young, if the process has more than
 * `residentBytes`. V8 itself lets more than 100 MB of them pile up.
 */
export function collectAllAbove(residentBytes: number): void {
  if (process.memoryUsage.rss() <= residentBytes) return;
  collect ??= exposed();
  collect({ type: "major" });
}
