import type { Duplex } from "node:stream";

/** The limit for buffered data. The watchdog and the sidecar send far less before they read. */
const BUFFERED_BYTES_MAX = 16 * 1024;

/**
 * Calls `onLine` for each complete line that arrives. Destroys the stream if more than 16 KiB are
 * buffered, because a line never ends or the peer reads no answers. An error only closes the
 * stream, because it is normal for a killed process to reset its connection.
 *
 * `split2` and `node:readline` also emit the unfinished last line of a stream. The watchdog must
 * never act on a part of a message, such as the first digits of a PID.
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
