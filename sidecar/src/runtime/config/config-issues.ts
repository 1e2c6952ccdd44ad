import type * as z from "zod";
import { parseDuration } from "../../../../api/src/duration.ts";
import { field } from "../../base/text/json.ts";
import { redact } from "../../bucket/store-errors.ts";
import { nodeAt, pathText, settingsBelow, type SchemaNode } from "./schema-walk.ts";
import { nearest } from "./suggest.ts";
import { parseSize } from "./units.ts";

/** One mistake in the configuration. */
export interface Problem {
  /** The setting, such as `proxy[1].listen`. Empty if the mistake concerns no single setting. */
  readonly path: string;
  readonly line: number | undefined;
  /** The environment variable or flag that the value came from, if not from the file. */
  readonly source?: string | undefined;
  readonly message: string;
}

/** A problem before its line in the file is known. */
export interface PlainIssue {
  readonly path: readonly PropertyKey[];
  readonly message: string;
}

/**
 * Translates one of zod's issues into messages for the user, which give the expected value and the
 * one in `input`. Each unknown key gets a message of its own.
 */
export function explainIssue(issue: z.core.$ZodIssue, input: unknown): PlainIssue[] {
  if (issue.code === "unrecognized_keys") {
    return issue.keys.map((key) => ({
      path: [...issue.path, key],
      message: unknownKeyMessage(issue.path, key),
    }));
  }

  const path = describedPath(issue.path);
  const node = nodeAt(path);
  const found = field(input, ...issue.path);
  const expected = node?.expected ?? `a section with ${keysText(node)}`;
  if (found === undefined) return [{ path, message: `missing, expected ${expected}` }];
  const message = `expected ${expected}, found ${show(found)}${hintFor(found, node)}`;
  return [{ path, message }];
}

/**
 * Returns the path at which to report a mistake. That is `path` itself, or the list's path for an
 * element of a plain list, which has no description of its own.
 */
function describedPath(path: readonly PropertyKey[]): readonly PropertyKey[] {
  const node = nodeAt(path);
  const described = node?.expected !== undefined || (node?.children.length ?? 0) > 0;
  const parent = path.slice(0, -1);
  return !described && nodeAt(parent)?.expected !== undefined ? parent : path;
}

/** Lists the first four keys of a section for a message, followed by "..." if it has more. */
function keysText(node: SchemaNode | undefined): string {
  const keys = node?.children.map(({ key }) => key) ?? [];
  const more = keys.length > 4 ? " ..." : "";
  return keys.slice(0, 4).join(", ") + more;
}

/**
 * Returns the message for an unknown `key` in the section `parent`. It suggests a similar key, or
 * the same key in another section, or else lists the section's keys.
 */
export function unknownKeyMessage(parent: readonly PropertyKey[], key: string): string {
  const keys = nodeAt(parent)?.children.map((child) => child.key) ?? [];
  const near = nearest(key, keys);
  if (near !== undefined) return `unknown setting; did you mean ${pathText([...parent, near])}?`;

  const elsewhere = settingsBelow().filter((each) => each.key.toLowerCase() === key.toLowerCase());
  if (elsewhere.length > 0) {
    const paths = elsewhere.map(({ path }) => path).join(" or ");
    return `unknown setting; did you mean ${paths}?`;
  }

  if (keys.length === 0) return "unknown setting";
  const section = parent.length === 0 ? "the file" : pathText(parent);
  return `unknown setting; ${section} can have ${keys.join(", ")}`;
}

const SHOWN_MAX = 120;

/**
 * Formats a wrong value for a message, shortened and without credentials. For a list or a section
 * it returns only those words.
 */
function show(value: unknown): string {
  if (value === null) return "nothing";
  if (Array.isArray(value)) return value.length === 0 ? "an empty list" : "a list";
  if (typeof value === "object") return "a section";
  const text = JSON.stringify(typeof value === "string" ? redact(value) : value);
  return text.length > SHOWN_MAX ? `${text.slice(0, SHOWN_MAX)}...` : text;
}

/**
 * Returns advice to append to the message about a wrong value: how to write a duration or a size,
 * or to quote text. Returns "" if no advice applies.
 */
function hintFor(found: unknown, node: SchemaNode | undefined): string {
  if (node?.type !== "string" || typeof found === "object") return "";
  const text = typeof found === "string" ? found : "";
  if (node.expected?.startsWith("a duration") === true) {
    return parseDuration(text) === undefined ? "; write it like 500ms, 15s, 5m or 1h" : "";
  }
  if (node.expected?.startsWith("a size") === true) {
    return parseSize(text) === undefined ? "; write it like 64KiB, 8MiB or 2GiB" : "";
  }
  return typeof found === "string" ? "" : "; if it is text, put it in quotes";
}

/**
 * Formats a mistake as one line, such as `metamaster.yaml:5: bucket.url: expected ..., found ...`.
 * For an override, the line starts with the variable or flag instead of the file.
 */
export function problemText({ path, line, source, message }: Problem, file: string): string {
  const where = source ?? (line === undefined ? file : `${file}:${line}`);
  return [where, where === `--set ${path}` ? "" : path, message]
    .filter((part) => part !== "")
    .join(": ");
}
