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
    .summary("show or follow the changes of keys")
    .description(
      "Prints the durable, committed changes in the order of each database's WAL. It only reads the bucket. Without --after or --since it begins as far back as the bucket has the log.\n\nA `gap` means that a database may have changed in a way that no line shows. No filter hides it. With `-o json` each line is an object, and `resolved` lines have the cursor to continue at. See docs/reference/changes.md.",
    )
    .addOption(
      new Option("--after <cursor|slot>", "begin after this cursor or slot")
        .argParser(cursorOrSlot)
        .conflicts("since"),
    )
    .option("--since <time>", `begin at ${TIME_TEXT}`, moment)
    .option(
      "--until <time|slot>",
      "end at a time like that of --since, or with a slot",
      momentOrSlot,
    )
    .option("-f, --follow", "wait for new changes at the end of the log")
    .option("--database <path>", "only this database; can be repeated", databasePaths)
    .option("--column-family <name>", "only this column family; can be repeated", collect)
    .option(
      "--op <op>",
      `only ${changeOps.join(", ")}; can be repeated; delete includes ranges and column families`,
      ops,
    )
    .option("--key <key>", "only what affects this key; write other bytes as \\xNN", once(bytes))
    .option("--prefix <key>", "only what affects keys that begin with this", once(bytes))
    .option("--summary <duration>", "count the changes in each interval, e.g. 1m", duration);
}

/**
 * Declares `--listen`, with which `metamaster changes` serves the change stream over HTTP. It is
 * not in `addChanges`, whose options the kubectl plugin offers too.
 */
export function listenOption(): Option {
  return new Option("--listen <address>", "serve Server-Sent Events, e.g. on 127.0.0.1:8402")
    .argParser(loopbackAddress)
    .conflicts(["until", "summary"]);
}

function loopbackAddress(text: string): Address {
  const parsed = address(text);
  if (isLoopback(parsed.host)) return parsed;
  throw new InvalidArgumentError(
    "It must be a loopback address like 127.0.0.1:8402, because the stream has no authentication.",
  );
}

function cursorOrSlot(text: string): ChangesOptions["after"] {
  if (/^\d+$/.test(text)) return { kind: "slot", slot: wholeNumber(text) };
  if (isCursor(text)) return { kind: "cursor", cursor: text };
  throw new InvalidArgumentError("It must be a cursor like 717-8af2c1d0, or a slot.");
}

function momentOrSlot(text: string): ChangesOptions["until"] {
  return /^\d+$/.test(text) ? { slot: wholeNumber(text) } : moment(text);
}

function databasePaths(text: string, previous?: readonly string[]): string[] {
  return collect(posix.normalize(text).replace(/\/$/, ""), previous);
}

function ops(text: string, previous: readonly ChangeOp[] = []): ChangeOp[] {
  const op = changeOps.find((each) => each === text);
  if (op === undefined)
    throw new InvalidArgumentError(`It must be one of ${changeOps.join(", ")}.`);
  // A search for deleted rows must not miss those that went with a range or a column family.
  return op === "delete" ? [...previous, op, "deleteRange", "dropColumnFamily"] : [...previous, op];
}

function bytes(text: string): Uint8Array {
  if (text.includes("*")) {
    throw new InvalidArgumentError(
      "There are no wildcards. For keys that begin with a text, use --prefix without *. A * in a key is \\x2a.",
    );
  }
  const parsed = unescapeBytes(text);
  if (parsed !== undefined) return parsed;
  throw new InvalidArgumentError("A backslash must begin a byte like \\x00. Its own is \\x5c.");
}

/** Commander would silently keep only the last value. */
function once<T>(parse: (text: string) => T): (text: string, previous?: T) => T {
  return (text, previous) => {
    if (previous !== undefined) throw new InvalidArgumentError("Give it only once.");
    return parse(text);
  };
}
