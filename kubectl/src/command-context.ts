import { GOING_BACK_WARNING } from "../../api/src/going-back.ts";
import type { Clock } from "../../sidecar/src/base/clock.ts";
import { KubeApi, type KubectlOptions } from "./kube-api.ts";
import { coloured, plain, type Paint } from "./paint.ts";

export interface CommonOptions extends KubectlOptions {
  readonly output: "text" | "json";
}

export interface Terminal {
  readonly out: (text: string) => void;
  readonly err: (text: string) => void;
  readonly isTerminal: boolean;
  readonly hasColour: boolean;
  columns(): number;
}

/** The terminal, the clock and the API server for one command. */
export class CommandContext {
  readonly clock: Clock;
  readonly terminal: Terminal;
  readonly isJson: boolean;
  readonly paint: Paint;
  readonly #options: KubectlOptions;
  #api: KubeApi | undefined;

  constructor(terminal: Terminal, clock: Clock, options: CommonOptions) {
    this.terminal = terminal;
    this.clock = clock;
    this.isJson = options.output === "json";
    this.paint = terminal.hasColour ? coloured : plain;
    this.#options = options;
  }

  async api(): Promise<KubeApi> {
    this.#api ??= await KubeApi.open(this.#options);
    return this.#api;
  }

  close(): void {
    this.#api?.close();
  }

  /** Prints the text, or the value with `--output json`. */
  result(value: unknown, text: () => string): void {
    this.terminal.out(`${this.isJson ? JSON.stringify(value, undefined, 2) : text()}\n`);
  }

  /** Prints progress to stderr, so that the result stays machine-readable. */
  note(text: string): void {
    this.terminal.err(`${text}\n`);
  }

  /** Call it before an older state or a copy gets a master, whatever the format of the output. */
  warnOfGoingBack(): void {
    this.note(`warning: ${GOING_BACK_WARNING}`);
  }
}
