import { connect, type Socket } from "node:net";

const END_OF_LINE = Buffer.from("\r\n");

/** One call at a time, without a time limit. After an error it is of no more use. */
export class RedisConnection {
  readonly #socket: Socket;
  readonly #chunks: AsyncIterator<Buffer>;
  #unread: Buffer = Buffer.alloc(0);

  constructor(port: number) {
    // The next read throws the error.
    this.#socket = connect({ port, host: "127.0.0.1", noDelay: true }).on("error", () => undefined);
    this.#chunks = this.#socket[Symbol.asyncIterator]();
  }

  /** Returns the first line of the reply. Throws if it is an error. */
  async call(words: readonly (string | Buffer)[]): Promise<string> {
    const parts = words.flatMap((word) => {
      const bytes = typeof word === "string" ? Buffer.from(word) : word;
      return [Buffer.from(`$${bytes.length}\r\n`), bytes, END_OF_LINE];
    });
    this.#socket.write(Buffer.concat([Buffer.from(`*${words.length}\r\n`), ...parts]));
    return await this.#reply(String(words[0]));
  }

  /**
   * Sends all commands at once, and returns their number once each has a reply. Throws if a reply
   * is an error. The words must have no spaces, and each reply must be one line.
   */
  async pipeline(commands: readonly (readonly string[])[]): Promise<number> {
    this.#socket.write(commands.map((words) => `${words.join(" ")}\r\n`).join(""));
    for (const [name = ""] of commands) await this.#reply(name);
    return commands.length;
  }

  /** A missing key has the value undefined. */
  async values(keys: readonly string[]): Promise<(Buffer | undefined)[]> {
    await this.call(["MGET", ...keys]);
    const values: (Buffer | undefined)[] = [];
    while (values.length < keys.length) {
      const line = await this.#line();
      if (!line.startsWith("$")) throw new Error(`MGET failed: ${line}`);
      const length = Number(line.slice(1));
      values.push(length < 0 ? undefined : await this.#take(length));
    }
    return values;
  }

  end(): void {
    this.#socket.destroy();
  }

  async #reply(command: string): Promise<string> {
    const line = await this.#line();
    if (line.startsWith("-")) throw new Error(`${command} failed: ${line}`);
    return line;
  }

  async #line(): Promise<string> {
    while (!this.#unread.includes(END_OF_LINE)) await this.#readMore();
    return (await this.#take(this.#unread.indexOf(END_OF_LINE))).toString();
  }

  /** Also skips the end of the line. */
  async #take(length: number): Promise<Buffer> {
    while (this.#unread.length < length + END_OF_LINE.length) await this.#readMore();
    const bytes = this.#unread.subarray(0, length);
    this.#unread = this.#unread.subarray(length + END_OF_LINE.length);
    return bytes;
  }

  async #readMore(): Promise<void> {
    const next = await this.#chunks.next();
    if (next.done === true) throw new Error("The server has closed the connection.");
    this.#unread = Buffer.concat([this.#unread, next.value]);
  }
}
