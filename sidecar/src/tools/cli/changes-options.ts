import { posix } from "node:path";
import { InvalidArgumentError, Option, type Command } from "commander";
import { isLoopback, type Address } from "../../runtime/config/address.ts";
import { changeOps, type ChangeOp } from "../changes/change.ts";
import { isCursor } from "../changes/change-cursor.ts";
import { unescapeBytes } from "../changes/change-lines.ts";
import type { ChangesOptions } from "./commands/changes-command.ts";
import { address, collect, duration, moment, TIME_TEXT, wholeNumber } from "./option-parsers.ts";

/** Declares `metamaster changes`, without its action. */
export function addChanges(program: Command): Command {
  return program
    .command("changes")
    .summary("show or follow changes to keys")
    .description(
      "Prints which keys were written or deleted, in the order of each database's WAL. Only durable, committed changes appear. The command only reads the bucket. Without --after or --since, it starts at the oldest change that the log still has.\n\nA `gap` line means that a database may have changed in a way that the output doesn't show. Of the filters, only --database can hide a gap.\n\nWith `-o json`, each line is a JSON object. A line whose `op` is `resolved` means that all changes up to its slot have been printed. To continue later, pass the `cursor` field of the last such line to --after. See docs/guides/changes.md.",
    )
    .addOption(
      new Option("--after <cursor|slot>", "begin after this cursor or slot")
        .argParser(cursorOrSlot)
        .conflicts("since"),
    )
    .option("--since <time>", `begin at ${TIME_TEXT}`, moment)
    .option(
      "--until <time|slot>",
      "stop after this slot, or at this time (same format as --since)",
      momentOrSlot,
    )
    .option("-f, --follow", "wait for new changes at the end of the log")
    .option("--database <path>", "show only this database; can be repeated", collectDatabasePaths)
    .option("--column-family <name>", "show only this column family; can be repeated", collect)
    .option(
      "--op <op>",
      `show only this operation (${changeOps.join(", ")}); can be repeated; delete also selects deleteRange and dropColumnFamily`,
      collectOps,
    )
    .option(
      "--key <key>",
      "show only changes that affect this key; write unprintable bytes as \\xNN",
      rejectRepeats(keyBytes),
    )
    .option(
      "--prefix <key>",
      "show only changes that affect keys with this prefix",
      rejectRepeats(keyBytes),
    )
    .option(
      "--summary <duration>",
      "show only the number of changes per interval, e.g. 1m",
      duration,
    );
}

/**
 * Declares `--listen`, with which `metamaster changes` serves the change stream over HTTP. It is
 * not in `addChanges`, whose options the kubectl plugin offers too.
 */
export function listenOption(): Option {
  return new Option(
    "--listen <address>",
    "serve the changes as Server-Sent Events on this loopback address, e.g. 127.0.0.1:8402",
  )
    .argParser(loopbackAddress)
    .conflicts(["until", "summary"]);
}

/** Declares `--token-file`, which gives the server of `--listen` a token that survives a restart. */
export function tokenFileOption(): Option {
  return new Option(
    "--token-file <file>",
    "with --listen: a file with the token that consumers must send (default: print a new token)",
  );
}

/** Parses an option's value as `host:port`, and rejects any host that is not a loopback address. */
function loopbackAddress(text: string): Address {
  const parsed = address(text);
  if (isLoopback(parsed.host)) return parsed;
  throw new InvalidArgumentError(
    "It must be a loopback address like 127.0.0.1:8402, because the stream has no authentication.",
  );
}

/** Parses the value of `--after`: a cursor of the change stream, or a slot number. */
function cursorOrSlot(text: string): ChangesOptions["after"] {
  if (/^\d+$/.test(text)) return { kind: "slot", slot: wholeNumber(text) };
  if (isCursor(text)) return { kind: "cursor", cursor: text };
  throw new InvalidArgumentError("It must be a cursor like 717-8af2c1d0, or a slot.");
}

/**
 * Parses the value of `--until`: a slot number, a time, or a duration that counts back from now.
 */
function momentOrSlot(text: string): ChangesOptions["until"] {
  return /^\d+$/.test(text) ? { slot: wholeNumber(text) } : moment(text);
}

/** Normalizes one value of `--database`, and returns it after the previous values. */
function collectDatabasePaths(text: string, previous?: readonly string[]): string[] {
  return collect(posix.normalize(text).replace(/\/$/, ""), previous);
}

/**
 * Parses one value of `--op`, and returns it after the previous values. `delete` also selects
 * `deleteRange` and `dropColumnFamily`.
 */
function collectOps(text: string, previous: readonly ChangeOp[] = []): ChangeOp[] {
  const op = changeOps.find((each) => each === text);
  if (op === undefined) {
    throw new InvalidArgumentError(`It must be one of ${changeOps.join(", ")}.`);
  }
  // A search for deleted rows must also find those deleted as part of a range or a column family.
  return op === "delete" ? [...previous, op, "deleteRange", "dropColumnFamily"] : [...previous, op];
}

/** Parses a key in which `\xNN` stands for a byte. Rejects `*`, because there are no wildcards. */
function keyBytes(text: string): Uint8Array {
  if (text.includes("*")) {
    throw new InvalidArgumentError(
      "There are no wildcards. For keys that begin with a text, use --prefix without *. Write a literal * as \\x2a.",
    );
  }
  const parsed = unescapeBytes(text);
  if (parsed !== undefined) return parsed;
  throw new InvalidArgumentError(
    "A backslash must begin a byte like \\x00. Write a literal backslash as \\x5c.",
  );
}

/**
 * Wraps an option's parser so that it rejects a second use of the option. Commander would silently
 * keep only the last value.
 */
function rejectRepeats<T>(parse: (text: string) => T): (text: string, previous?: T) => T {
  return (text, previous) => {
    if (previous !== undefined) throw new InvalidArgumentError("Give it only once.");
    return parse(text);
  };
}
