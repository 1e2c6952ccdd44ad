import type { ChildProcessByStdio } from "node:child_process";
import { once } from "node:events";
import type { Readable } from "node:stream";
import { until } from "../tools/wait.ts";

/** A running `metamaster ui` or `kubectl metamaster ui`. */
export class UiProcess {
  readonly #child: ChildProcessByStdio<null, Readable, Readable>;
  readonly #closed: Promise<unknown>;
  #output = "";

  constructor(child: ChildProcessByStdio<null, Readable, Readable>) {
    this.#child = child;
    this.#closed = once(child, "close");
    for (const stream of [child.stdout, child.stderr]) {
      stream.on("data", (text) => (this.#output += String(text)));
    }
  }

  /** The address that the command prints, with the token. */
  async url(): Promise<string> {
    const printed = (): string | undefined => /^Open (\S+)\n/m.exec(this.#output)?.[1];
    return await until("the command prints its address", printed, { details: () => this.#output });
  }

  /** Calls the server as the page does. */
  async get<T>(path: string): Promise<T> {
    const url = new URL(await this.url());
    const headers = { authorization: `Bearer ${url.hash.slice(1)}`, connection: "close" };
    return (await (await fetch(new URL(path, url), { headers })).json()) as T;
  }

  /** Ctrl-C. */
  async end(): Promise<void> {
    this.#child.kill("SIGINT");
    await this.#closed;
  }
}
