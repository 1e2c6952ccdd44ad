const DIGITS = Buffer.from("ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/");
const PADDING = 0x3d;
const ZERO = 0x30;
/** The two base64 digits of 12 bits, in little-endian order. */
const digitPairs = Uint16Array.from(
  { length: 4096 },
  (_, bits) => DIGITS[bits >> 6]! | (DIGITS[bits & 63]! << 8),
);
/** From this size on, calling Node's base64 encoder is worth its overhead. */
const NATIVE_BYTES_MIN = 384;

/** Builds ASCII text in one buffer. Joining a few short strings for each row takes twice as long. */
export class AsciiWriter {
  #bytes = Buffer.allocUnsafeSlow(0);
  #view = new DataView(this.#bytes.buffer);
  #length = 0;

  /** Returns the number of bytes written since the last `take`. */
  get length(): number {
    return this.#length;
  }

  /**
   * Returns the text so far and empties the writer. The result is a view, which later writes
   * overwrite.
   */
  take(): Buffer {
    const text = this.#bytes.subarray(0, this.#length);
    this.#length = 0;
    return text;
  }

  /** Appends a string, which must be ASCII. */
  writeText(text: string): void {
    this.#reserve(text.length);
    const bytes = this.#bytes;
    let at = this.#length;
    for (let index = 0; index < text.length; index++) bytes[at++] = text.codePointAt(index)!;
    this.#length = at;
  }

  /** Appends bytes as they are. */
  writeBytes(bytes: Uint8Array): void {
    this.#reserve(bytes.length);
    this.#bytes.set(bytes, this.#length);
    this.#length += bytes.length;
  }

  /** Appends the decimal digits of a non-negative integer. */
  writeInteger(value: number): void {
    let digits = 1;
    for (let limit = 10; limit <= value; limit *= 10) digits++;
    this.#reserve(digits);
    this.#length += digits;
    for (let rest = value, at = this.#length; digits > 0; digits--) {
      const tens = Math.floor(rest / 10);
      this.#bytes[--at] = ZERO + (rest - tens * 10);
      rest = tens;
    }
  }

  /** Appends bytes in base64, with padding. */
  writeBase64(source: Buffer): void {
    const { length } = source;
    this.#reserve(length * 2 + 4);
    if (length >= NATIVE_BYTES_MIN) {
      this.#length += this.#bytes.write(source.toString("base64"), this.#length, "latin1");
      return;
    }

    const view = this.#view;
    let at = this.#length;
    let from = 0;
    for (; from + 3 <= length; from += 3, at += 4) {
      const bits = (source[from]! << 16) | (source[from + 1]! << 8) | source[from + 2]!;
      view.setInt32(at, digitPairs[bits >> 12]! | (digitPairs[bits & 0xfff]! << 16), true);
    }

    if (from < length) {
      const hasTwo = from + 1 < length;
      const bits = (source[from]! << 16) | (hasTwo ? source[from + 1]! << 8 : 0);
      view.setUint16(at, digitPairs[bits >> 12]!, true);
      view.setUint8(at + 2, hasTwo ? DIGITS[(bits >> 6) & 63]! : PADDING);
      view.setUint8(at + 3, PADDING);
      at += 4;
    }
    this.#length = at;
  }

  /** Grows the buffer, if needed, so that `more` further bytes fit. */
  #reserve(more: number): void {
    if (this.#length + more <= this.#bytes.length) return;
    const grown = Buffer.allocUnsafeSlow(2 * (this.#length + more));
    this.#bytes.copy(grown, 0, 0, this.#length);
    this.#bytes = grown;
    this.#view = new DataView(grown.buffer);
  }
}
