import { pino, type Logger as PinoLogger, type DestinationStream } from "pino";
import type { Clock } from "../../base/clock.ts";
import { isKind, MetaMasterError } from "../../base/errors.ts";
import type { Logger } from "../../base/logger.ts";
import { standardError } from "../../base/output.ts";
import { redact, withoutSecrets } from "../../bucket/store-errors.ts";
import { plainDetails } from "../http/problem.ts";

export interface LoggerConfig {
  readonly level: "Debug" | "Info" | "Warn" | "Error";
  readonly format: "Auto" | "Json" | "Pretty";
  readonly member: string;
}

/** A logger whose level can be changed while it is in use. */
export interface LevelLogger extends Logger {
  setLevel(level: LoggerConfig["level"]): void;
}

/**
 * Creates the logger of the process, which writes to standard error without blocking and logs a
 * lasting failure only once. The format `Auto` is readable text on a terminal, and JSON elsewhere.
 */
export async function createLogger(
  config: LoggerConfig,
  isTerminal: boolean,
  clock: Clock,
): Promise<LevelLogger> {
  const output = { write: (line: string): void => standardError.write(line) };
  const readable = config.format === "Pretty" || (config.format === "Auto" && isTerminal);
  const all = adaptPinoLogger(
    pinoLogger(config, readable ? await prettyStream(output, isTerminal) : output),
  );
  return { ...all, ...logOnce(all, clock) };
}

/**
 * Creates the pino logger that writes JSON lines with the time, the level and the member's name.
 */
export function pinoLogger(config: LoggerConfig, output: DestinationStream): PinoLogger {
  return pino(
    {
      level: config.level.toLowerCase(),
      base: { member: config.member },
      timestamp: pino.stdTimeFunctions.isoTime,
      formatters: { level: (label) => ({ level: label }), log: plainFields },
      // pino's own serializer prints every property of an error, including secrets.
      serializers: { err: (value: unknown) => value },
    },
    output,
  );
}

/**
 * Returns a stream that turns pino's JSON lines into readable text. Its library is loaded on
 * demand, because pods log JSON.
 */
export async function prettyStream(
  destination: DestinationStream,
  colorize: boolean,
): Promise<DestinationStream> {
  const { default: pretty } = await import("pino-pretty");
  const format = pretty.prettyFactory({
    colorize,
    translateTime: "SYS:HH:MM:ss.l",
    ignore: "pid,hostname,member,version",
    singleLine: true,
  });
  return { write: (line) => destination.write(format(JSON.parse(line, rounded))) };
}

/** Rounds a fractional number to three decimals, as a reviver for `JSON.parse`. */
function rounded(_key: string, value: unknown): unknown {
  return typeof value === "number" && !Number.isInteger(value) ? Number(value.toFixed(3)) : value;
}

/**
 * The most characters in a message at the level `Error`. Other levels get fewer, but an error ends
 * with what to do.
 */
const ERROR_MAX = 2000;

/**
 * Wraps a pino logger in our own interface. It removes secrets from messages, and shortens long
 * ones.
 */
export function adaptPinoLogger(logger: PinoLogger): LevelLogger {
  return {
    setLevel: (level) => {
      logger.level = level.toLowerCase();
    },
    debug: (fields, message) => logger.debug(fields, redact(message)),
    info: (fields, message) => logger.info(fields, redact(message)),
    warn: (fields, message) => logger.warn(fields, redact(message)),
    error: (fields, message) => logger.error(fields, withoutSecrets(message).slice(0, ERROR_MAX)),
  };
}

/**
 * Returns a copy of a log line's fields that is ready for JSON, with the secrets removed from
 * strings and errors.
 */
function plainFields(fields: Record<string, unknown>): Record<string, unknown> {
  const plain: Record<string, unknown> = {};
  for (const [name, value] of Object.entries(fields)) plain[name] = plainValue(value);
  return plain;
}

/**
 * Prepares a field's value for logging: removes secrets from a string, and turns a bigint into text
 * and an error into a plain object.
 */
function plainValue(value: unknown): unknown {
  if (typeof value === "string") return redact(value);
  if (typeof value === "bigint") return value.toString();
  return value instanceof Error ? plainError(value) : value;
}

/**
 * Converts an error into a plain object for logging. It removes secrets from the message, the stack
 * and the cause, but not from the hint or the details. It copies only known fields, because the
 * errors of HTTP clients contain requests with signatures and tokens.
 */
function plainError(error: Error): object {
  const stack =
    error.stack === undefined
      ? {}
      : { stack: redact(error.stack.split("\n").slice(1, 8).join("\n")) };
  const cause = error.cause instanceof Error ? { cause: redact(error.cause.message) } : {};
  if (!(error instanceof MetaMasterError)) {
    return { message: redact(error.message), ...stack, ...cause };
  }

  const { code, kind, hint } = error;
  return {
    code,
    kind,
    message: redact(error.message),
    hint,
    details: plainDetails(error),
    ...cause,
  };
}

/** The time without a repeat after which a failure counts as new again. */
const FORGET_MS = 300_000;

/**
 * Wraps a logger so that a lasting failure is logged once, and its repeats only at the level
 * `Debug`. A repeat has the same fields and message. The failure is logged again after its problem
 * has ended, after the member's role has changed, or after five minutes without a repeat.
 *
 * Single events always keep their level. These are lines without `err`, reports of corruption, and
 * lines at the level `Error` that don't come from `Problems`.
 */
export function logOnce(logger: Logger, clock: Pick<Clock, "monotonicMs">): Logger {
  const seen = new Map<string, { readonly source: unknown; readonly atMs: number }>();
  const isRepeat = ({ err, ...rest }: { err?: unknown; source?: unknown }, message: string) => {
    if (err === undefined || isKind(err, "corrupt")) return false;
    const atMs = clock.monotonicMs();
    for (const [key, last] of seen) if (atMs - last.atMs >= FORGET_MS) seen.delete(key);
    const key = [...Object.values(rest), message].join("\n");
    const isSeen = seen.has(key);
    seen.set(key, { source: rest.source, atMs });
    return isSeen;
  };

  return {
    debug: (fields, message) => logger.debug(fields, message),
    info: (fields, message) => {
      // A line with `role` reports a new role, and a line with `source` the end of that problem.
      for (const [key, { source }] of seen) {
        if ("role" in fields || ("source" in fields && fields.source === source)) seen.delete(key);
      }
      logger.info(fields, message);
    },
    warn: (fields, message) => {
      if (isRepeat(fields, message)) logger.debug(fields, message);
      else logger.warn(fields, message);
    },
    error: (fields, message) => {
      if ("source" in fields && isRepeat(fields, message)) logger.debug(fields, message);
      else logger.error(fields, message);
    },
  };
}
