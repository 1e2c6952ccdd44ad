const NEWLINE = 10;
const ZERO = 48;
const NOTHING = Buffer.alloc(0);

/**
 * Splits what the proxy program sends into lines. Each write causes a line with only a number,
 * which is a question, and those are read without making a string.
 */
export class ProxyLines {
  readonly #onOther: (line: string) => void;
  /** The start of a line whose end has not arrived. */
  #rest: Buffer = NOTHING;

  /** `onOther` is called with each line that is no question. */
  constructor(onOther: (line: string) => void) {
    this.#onOther = onOther;
  }

  /** Handles the lines that these bytes complete. Returns the last question among them, or 0. */
  feed(more: Buffer): number {
    const bytes = this.#rest.length === 0 ? more : Buffer.concat([this.#rest, more]);
    let question = 0;
    let start = 0;
    let number = 0;
    for (let at = 0; at < bytes.length; at++) {
      const byte = bytes[at]!;
      if (byte !== NEWLINE) {
        number = byte >= ZERO && byte <= ZERO + 9 ? 10 * number + byte - ZERO : NaN;
        continue;
      }
      if (number > 0) question = number;
      else this.#onOther(bytes.toString("utf8", start, at));
      start = at + 1;
      number = 0;
    }
    this.#rest = start === bytes.length ? NOTHING : bytes.subarray(start);
    return question;
  }
}
