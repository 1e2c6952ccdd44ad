/** The shared decoder. Creating one takes as long as decoding the header of a log entry. */
const UTF8 = new TextDecoder("utf-8", { fatal: true });

/**
 * Decodes text strictly, without replacement characters. Throws a TypeError if the bytes aren't
 * UTF-8.
 */
export function decodeUtf8(bytes: Uint8Array): string {
  return UTF8.decode(bytes);
}
