/**
 * Reads the body of an HTTP message as UTF-8. Stops and returns undefined as soon as the body
 * exceeds `bytesMax`.
 *
 * `get-stream` would destroy the socket of such a request, so that its client would get a reset
 * instead of the status 413.
 */
export async function readText(
  body: AsyncIterable<Uint8Array>,
  bytesMax: number,
): Promise<string | undefined> {
  const chunks: Uint8Array[] = [];
  let size = 0;
  for await (const chunk of body) {
    size += chunk.length;
    if (size > bytesMax) return undefined;
    chunks.push(chunk);
  }
  return Buffer.concat(chunks).toString();
}
