import { GOING_BACK_WARNING } from "../../api/src/going-back.ts";
import type { Clock } from "../../sidecar/src/base/clock.ts";
import { Interruption } from "./interruption.ts";
import { KubeApi, type KubectlOptions } from "./kube-api.ts";
import { coloured, plain, type Paint } from "./paint.ts";

/** The options that every command accepts. */
export interface CommonOptions extends KubectlOptions {
  readonly output: "text" | "json";
}

/** Standard output and standard error, and what they can display. */
export interface Terminal {
  readonly out: (text: string) => void;
  readonly err: (text: string) => void;
  /** False if standard output is redirected to a file or a pipe. */
  readonly isTerminal: boolean;
  readonly hasColour: boolean;
  /** Returns the width at which text should be wrapped, in characters. */
  columns(): number;
}

/** The terminal, the clock and the API server for one command. */
export class CommandContext {
  readonly clock: Clock;
  readonly terminal: Terminal;
  readonly isJson: boolean;
  readonly paint: Paint;
  readonly interruption: Interruption = new Interruption((text) => this.printNote(text));
  readonly #options: KubectlOptions;
  #api: KubeApi | undefined;

  constructor(terminal: Terminal, clock: Clock, options: CommonOptions) {
    this.terminal = terminal;
    this.clock = clock;
    this.isJson = options.output === "json";
    this.paint = terminal.hasColour ? coloured : plain;
    this.#options = options;
  }

  /** Returns the `--output` flag that makes a `metamaster` command use this command's format. */
  get outputFlag(): string {
    return this.isJson ? "--output=json" : "--output=text";
  }

  /** Returns the client of the API server. The first call starts `kubectl proxy` for it. */
  async api(): Promise<KubeApi> {
    this.#api ??= await KubeApi.open(this.#options);
    return this.#api;
  }

  /** Stops `kubectl proxy`, if `api` has started it. */
  close(): void {
    this.#api?.close();
  }

  /**
   * Prints the command's result to stdout: `value` with `--output json`, and otherwise `text()`.
   */
  printResult(value: unknown, text: () => string): void {
    const output = this.isJson ? JSON.stringify(value, undefined, 2) : text();
    this.terminal.out(`${output}\n`);
  }

  /** Prints progress to stderr, so that the result stays machine-readable. */
  printNote(text: string): void {
    this.terminal.err(`${text}\n`);
  }

  /**
   * Prints `GOING_BACK_WARNING` to stderr. Call it before a master starts on an older state or on a
   * copy, whatever the output format is.
   */
  warnOfGoingBack(): void {
    this.printNote(`warning: ${GOING_BACK_WARNING}`);
  }
}
