import { messageOf, MetaMasterError } from "../../base/errors.ts";
import { redact } from "../../bucket/store-errors.ts";
import { toProblem } from "../../runtime/http/problem.ts";
import { shortTime } from "../../runtime/http/short-time.ts";

export type OutputFormat = "text" | "json";

/** Standard output and standard error; tests pass their own. */
export interface Streams {
  readonly out: (text: string) => void;
  readonly err: (text: string) => void;
  /** Like `out`, but waits for a slow reader. False if the reader is gone. */
  readonly write?: (text: string | Buffer) => Promise<boolean>;
  readonly isTerminal: boolean;
  /** Calls the listener when a line arrives on standard input. */
  readonly onEnter?: (listener: () => void) => void;
}

/** Writes results to standard output and everything else to standard error. */
export class Console {
  readonly format: OutputFormat;
  readonly isTerminal: boolean;
  readonly #streams: Streams;
  readonly #verbose: boolean;

  constructor(
    streams: Streams,
    options: { readonly format: OutputFormat; readonly verbose: boolean },
  ) {
    this.#streams = streams;
    this.format = options.format;
    this.isTerminal = streams.isTerminal;
    this.#verbose = options.verbose;
  }

  result(value: unknown, text: () => string): void {
    this.#streams.out(`${this.format === "json" ? JSON.stringify(value, jsonValue, 2) : text()}\n`);
  }

  /** For long results. Waits for a slow reader, and returns false if the reader is gone. */
  async write(text: string | Buffer): Promise<boolean> {
    if (this.#streams.write !== undefined) return await this.#streams.write(text);
    this.#streams.out(text.toString());
    return true;
  }

  note(text: string): void {
    this.#streams.err(`${text}\n`);
  }

  onEnter(listener: () => void): void {
    this.#streams.onEnter?.(listener);
  }

  /** Straight to the terminal, for progress bars. */
  raw(text: string): void {
    this.#streams.err(text);
  }

  error(error: unknown): void {
    if (this.format === "json") {
      this.#streams.err(`${JSON.stringify({ error: toProblem(error).body }, jsonValue, 2)}\n`);
      return;
    }
    this.#streams.err(`${errorText(error, this.#verbose)}\n`);
  }
}

/** JSON has no 64-bit integers. */
function jsonValue(key: string, value: unknown): unknown {
  if (typeof value === "bigint") return value.toString();
  return value instanceof Map ? Object.fromEntries(value) : shortTime(key, value);
}

/**
 * Formats an error for the terminal, with its remedy and its code. `verbose` adds the stack traces.
 */
export function errorText(error: unknown, verbose: boolean): string {
  const lines = [`error: ${scrubLines(messageOf(error))}`];
  if (error instanceof MetaMasterError) {
    if (error.hint !== "") lines.push(`  what to do: ${error.hint}`);
    lines.push(`  code: ${error.code} (docs/reference/errors.md)`);
  } else {
    lines.push("  This is a bug in MetaMaster. Please report it with the output of --verbose.");
  }
  if (verbose && error instanceof Error) {
    lines.push(scrubLines(error.stack ?? ""));
    if (error.cause instanceof Error)
      lines.push(`caused by: ${scrubLines(error.cause.stack ?? error.cause.message)}`);
  }
  return lines.join("\n");
}

/** Line by line, because `scrub` shortens long text. */
function scrubLines(text: string): string {
  return text.split("\n").map(redact).join("\n");
}
