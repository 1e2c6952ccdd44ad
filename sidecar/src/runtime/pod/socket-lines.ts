import type { Duplex } from "node:stream";

/** Far more than the watchdog and the sidecar send before they read. */
const BUFFERED_BYTES_MAX = 16 * 1024;

/**
 * Calls `onLine` for each complete line. Errors only close the stream: a process that is killed
 * resets its connection. So does a line without an end, and a peer that reads no answers.
 */
export function readLines(stream: Duplex, onLine: (line: string) => void): void {
  let rest = "";
  stream.on("error", () => undefined);
  stream.on("data", (bytes: Buffer) => {
    const lines = `${rest}${bytes.toString()}`.split("\n");
    rest = lines.pop() ?? "";
    for (const line of lines) if (!stream.destroyed) onLine(line);
    if (rest.length + stream.writableLength > BUFFERED_BYTES_MAX) stream.destroy();
  });
}
