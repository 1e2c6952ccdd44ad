const QUOTE = '"'.codePointAt(0);
const BACKSLASH = "\\".codePointAt(0);
const OPEN_OBJECT = "{".codePointAt(0);
const CLOSE_OBJECT = "}".codePointAt(0);
const OPEN_ARRAY = "[".codePointAt(0);
const CLOSE_ARRAY = "]".codePointAt(0);

/**
 * Splits the JSON of a Kubernetes list into its items while it arrives, because a whole page of
 * large objects would not fit into memory.
 *
 * It only counts the brackets outside of strings. Depth 1 is the list, depth 2 is the array `items`
 * (the only array at that depth), and depth 3 is one item.
 *
 * Each item must go through `JSON.parse`, as the events of a watch do. The library
 * `@streamparser/json` (0.0.26) drops the character U+FEFF from the start of a string, with or
 * without its string buffer. A pod template with such a value would differ between a list and a
 * watch, so a restart of the operator would replace the cluster's pods.
 */
export class ListSplitter {
  readonly #rest: Uint8Array[] = [];
  /** The bytes of the unfinished item that came in earlier chunks. */
  #item: Uint8Array[] = [];
  #depth = 0;
  #isInItems = false;
  #isInString = false;
  #isEscaped = false;

  /**
   * Returns the JSON of the list with an empty array of items. It is complete after the last chunk.
   */
  get rest(): string {
    return Buffer.concat(this.#rest).toString();
  }

  /**
   * Consumes the next chunk, and returns the JSON of each item that it completes. Buffers the rest.
   */
  push(chunk: Uint8Array): string[] {
    const items: string[] = [];
    let from = 0;
    for (let at = 0; at < chunk.length; at++) {
      const byte = chunk[at];
      if (this.#isEscaped) {
        this.#isEscaped = false;
      } else if (byte === QUOTE) {
        this.#isInString = !this.#isInString;
      } else if (this.#isInString) {
        this.#isEscaped = byte === BACKSLASH;
      } else if (byte === OPEN_OBJECT || byte === OPEN_ARRAY) {
        this.#depth++;
        if (this.#isInItems && this.#depth === 3) from = at;
        if (this.#depth !== 2 || byte !== OPEN_ARRAY) continue;
        // The array of items begins.
        this.#isInItems = true;
        this.#rest.push(Buffer.from(chunk.subarray(from, at + 1)));
      } else if (byte === CLOSE_OBJECT || byte === CLOSE_ARRAY) {
        this.#depth--;
        if (!this.#isInItems || this.#depth > 2) continue;
        // An item ends (depth 2), or the array of items does (depth 1).
        if (this.#depth === 2) {
          items.push(Buffer.concat([...this.#item, chunk.subarray(from, at + 1)]).toString());
        }
        this.#isInItems = this.#depth === 2;
        this.#item = [];
        from = at;
      }
    }

    if (!this.#isInItems) this.#rest.push(chunk.subarray(from));
    else if (this.#depth > 2) this.#item.push(chunk.subarray(from));
    return items;
  }
}
