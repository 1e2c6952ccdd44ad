import { messageOf, MetaMasterError } from "../../base/errors.ts";
import { redact } from "../../bucket/store-errors.ts";
import { toProblem } from "../../runtime/http/problem.ts";
import { shortTime } from "../../runtime/http/short-time.ts";

/** Kubernetes keeps the last 2048 bytes of a failed container's output as its termination message. */
const ERROR_JSON_BYTES_MAX = 2000;

/** The value of `--output`. */
export type OutputFormat = "text" | "json";

/** Standard output and standard error; tests pass their own. */
export interface Streams {
  readonly out: (text: string) => void;
  readonly err: (text: string) => void;
  /** Writes like `out`, but waits for a slow reader. Returns false if the reader is gone. */
  readonly write?: (text: string | Buffer) => Promise<boolean>;
  /** Whether standard error is a terminal. */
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

  /**
   * Prints a command's result to standard output: `value` with `-o json`, and otherwise `text()`.
   */
  result(value: unknown, text: () => string): void {
    const output = this.format === "json" ? JSON.stringify(value, jsonValue, 2) : text();
    this.#streams.out(`${output}\n`);
  }

  /**
   * Writes a part of a long result to standard output. Waits for a slow reader, and returns false
   * if the reader is gone.
   */
  async write(text: string | Buffer): Promise<boolean> {
    if (this.#streams.write !== undefined) return await this.#streams.write(text);
    this.#streams.out(text.toString());
    return true;
  }

  /** Prints a line to standard error, whatever the output format. */
  note(text: string): void {
    this.#streams.err(`${text}\n`);
  }

  /** Calls the listener once when the user presses Enter. */
  onEnter(listener: () => void): void {
    this.#streams.onEnter?.(listener);
  }

  /** Writes text to standard error without adding a newline, as a progress bar needs. */
  writeRaw(text: string): void {
    this.#streams.err(text);
  }

  /** Prints an error to standard error, as text or as JSON according to the output format. */
  error(error: unknown): void {
    if (this.format === "json") {
      this.#streams.err(`${errorJson(error)}\n`);
      return;
    }
    this.#streams.err(`${errorText(error, this.#verbose)}\n`);
  }
}

/**
 * Converts a value for `JSON.stringify`. A bigint becomes a string, because JSON has no 64-bit
 * integers. A Map becomes an object, and a measured time is rounded.
 */
function jsonValue(key: string, value: unknown): unknown {
  if (typeof value === "bigint") return value.toString();
  return value instanceof Map ? Object.fromEntries(value) : shortTime(key, value);
}

/** Formats an error as JSON, and shortens its longest texts until it fits `ERROR_JSON_BYTES_MAX`. */
function errorJson(error: unknown): string {
  const { body } = toProblem(error);
  let json = "";
  for (const length of [Infinity, 500, 250, 100]) {
    const shorten = (key: string, value: unknown): unknown =>
      typeof value === "string" && value.length > length
        ? `${value.slice(0, length)}...`
        : jsonValue(key, value);
    json = JSON.stringify({ error: body }, shorten, 2);
    if (Buffer.byteLength(json) <= ERROR_JSON_BYTES_MAX) break;
  }
  return json;
}

/**
 * Formats an error for the terminal, with its remedy and its code. `verbose` adds the stack traces.
 */
export function errorText(error: unknown, verbose: boolean): string {
  const lines = [`error: ${redactLines(messageOf(error))}`];
  if (error instanceof MetaMasterError) {
    if (error.hint !== "") lines.push(`  what to do: ${error.hint}`);
    lines.push(`  code: ${error.code} (docs/reference/errors.md)`);
  } else {
    lines.push("  This is a bug in MetaMaster. Please report it with the output of --verbose.");
  }
  if (verbose && error instanceof Error) {
    lines.push(redactLines(error.stack ?? ""));
    if (error.cause instanceof Error) {
      lines.push(`caused by: ${redactLines(error.cause.stack ?? error.cause.message)}`);
    }
  }
  return lines.join("\n");
}

/** Removes secrets from a text. It works line by line, because `redact` truncates long text. */
function redactLines(text: string): string {
  return text.split("\n").map(redact).join("\n");
}
