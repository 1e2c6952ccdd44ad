import { InvalidArgumentError } from "commander";
import { isBackupName, isBackupSelector } from "../../bucket/backup-name.ts";
import { databaseName } from "../../log/format/database-name.ts";
import { EVERYWHERE, parseListenAddress } from "../../runtime/config/address.ts";
import { parseDuration, parseSize, parseTime } from "../../runtime/config/units.ts";

/** These functions parse the values of options; commander prints the message of what they throw. */

/** For an option that can be repeated. */
export function collect(value: string, previous: readonly string[] = []): string[] {
  return [...previous, value];
}

export function wholeNumber(text: string): number {
  if (!/^\d{1,15}$/.test(text)) throw new InvalidArgumentError("It must be a whole number.");
  return Number(text);
}

export function count(text: string): number {
  const value = wholeNumber(text);
  if (value < 1) throw new InvalidArgumentError("It must be at least 1.");
  return value;
}

export function waitSeconds(text: string): number {
  const seconds = wholeNumber(text);
  if (seconds < 1 || seconds > 600) throw new InvalidArgumentError("It must be 1 to 600 seconds.");
  return seconds;
}

/** For `--listen` and `--master-port`: commander would silently keep only the last value. */
export function onePort<T>(parse: (text: string) => T): (text: string, previous?: T) => T {
  return (text, previous) => {
    if (previous !== undefined)
      throw new InvalidArgumentError("Give it only once. The setting `proxy` takes several ports.");
    return parse(text);
  };
}

export function port(text: string): number {
  const value = wholeNumber(text);
  if (value < 1 || value > 65_535) throw new InvalidArgumentError("It must be a port, 1 to 65535.");
  return value;
}

/** Returns `host:port`. A port alone stands for all addresses. */
export function listenAddress(text: string): string {
  if (/^\d+$/.test(text)) return `${EVERYWHERE}:${port(text)}`;
  if ((parseListenAddress(text)?.port ?? 0) === 0)
    throw new InvalidArgumentError("It must be a port, or an address like 10.0.0.1:8080.");
  return text;
}

/** Milliseconds. */
export function duration(text: string): number {
  const ms = parseDuration(text);
  if (ms === undefined) throw new InvalidArgumentError("It must be a duration like 30s or 5m.");
  return ms;
}

export function size(text: string): number {
  const bytes = parseSize(text);
  if (bytes === undefined) throw new InvalidArgumentError("It must be a size like 64KiB or 16MiB.");
  return bytes;
}

/** `meta=12345`, with the path of a database in the data directory. */
export function databaseSequence(text: string): { database: string; sequence: bigint } {
  const [, path, digits = ""] = /^(.+)=(\d{1,20})$/.exec(text) ?? [];
  if (path === undefined)
    throw new InvalidArgumentError("It must be a database's path and a number, like meta=12345.");
  const database = databaseName(path === "." ? "" : path);
  return { database, sequence: BigInt(digits) };
}

export type Moment = { readonly wallMs: number } | { readonly agoMs: number };

/** A time, or a duration that counts back from now. */
export function moment(text: string): Moment {
  if (/^\d{4}-/.test(text)) return { wallMs: time(text) };
  const agoMs = parseDuration(text);
  if (agoMs !== undefined) return { agoMs };
  throw new InvalidArgumentError(
    "It must be a duration like 2h, or a time like 2026-05-04T12:00:00Z.",
  );
}

export function wallMsOf(given: Moment, nowMs: number): number {
  return "agoMs" in given ? Math.max(0, nowMs - given.agoMs) : given.wallMs;
}

/** Milliseconds since 1970. */
function time(text: string): number {
  const wallMs = parseTime(text);
  if (wallMs !== undefined) return wallMs;
  throw new InvalidArgumentError(
    parseTime(`2000-01-01${text.slice(10)}`) === undefined
      ? "It must be a time with its zone, like 2026-05-04T12:00:00Z."
      : `There is no day ${text.slice(0, 10)}.`,
  );
}

export function backupName(text: string): string {
  if (isBackupName(text)) return text;
  throw new InvalidArgumentError(
    "It must have up to 63 lower-case letters, digits, '.' or '-', begin with a letter, end with a letter or digit, and not be latest.",
  );
}

export function backupSelector(text: string): string {
  if (isBackupSelector(text)) return text;
  throw new InvalidArgumentError("It must be a backup's name, its slot, or latest.");
}
