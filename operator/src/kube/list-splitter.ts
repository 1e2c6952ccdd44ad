const [QUOTE, BACKSLASH, OPEN_OBJECT, CLOSE_OBJECT, OPEN_ARRAY, CLOSE_ARRAY] =
  Buffer.from('"\\{}[]');

/**
 * Cuts the JSON of a Kubernetes list into its items while it arrives. A page of large objects would
 * not fit into memory. `items` is the only array at the top of a list.
 */
export class ListSplitter {
  readonly #rest: Uint8Array[] = [];
  #item: Uint8Array[] = [];
  #depth = 0;
  #isInItems = false;
  #isInString = false;
  #isEscaped = false;

  /** The list with an empty array of items, after the last chunk. */
  get rest(): string {
    return Buffer.concat(this.#rest).toString();
  }

  /** Returns the items that end in this chunk. */
  push(chunk: Uint8Array): string[] {
    const items: string[] = [];
    let from = 0;
    for (let at = 0; at < chunk.length; at++) {
      const byte = chunk[at];
      if (this.#isEscaped) this.#isEscaped = false;
      else if (byte === QUOTE) this.#isInString = !this.#isInString;
      else if (this.#isInString) this.#isEscaped = byte === BACKSLASH;
      else if (byte === OPEN_OBJECT || byte === OPEN_ARRAY) {
        this.#depth++;
        if (this.#isInItems && this.#depth === 3) from = at;
        if (this.#depth !== 2 || byte !== OPEN_ARRAY) continue;
        this.#isInItems = true;
        this.#rest.push(Buffer.from(chunk.subarray(from, at + 1)));
      } else if (byte === CLOSE_OBJECT || byte === CLOSE_ARRAY) {
        this.#depth--;
        if (!this.#isInItems || this.#depth > 2) continue;
        if (this.#depth === 2)
          items.push(Buffer.concat([...this.#item, chunk.subarray(from, at + 1)]).toString());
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
