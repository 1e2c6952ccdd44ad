import type * as z from "zod";
import { parseDuration } from "../../../../api/src/duration.ts";
import { field } from "../../base/text/json.ts";
import { redact } from "../../bucket/store-errors.ts";
import { nodeAt, pathText, settingsBelow, type SchemaNode } from "./schema-walk.ts";
import { nearest } from "./suggest.ts";
import { parseSize } from "./units.ts";

/** One mistake in the configuration. */
export interface Problem {
  /** `proxy[1].listen`; empty if it concerns the whole file. */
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

/** Replaces zod's message by one with the expected and the actual value. */
export function explainIssue(issue: z.core.$ZodIssue, input: unknown): PlainIssue[] {
  if (issue.code === "unrecognized_keys") {
    return issue.keys.map((key) => ({
      path: [...issue.path, key],
      message: unknownKey(issue.path, key),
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

/** The elements of a plain list have no description of their own: the list's is used. */
function describedPath(path: readonly PropertyKey[]): readonly PropertyKey[] {
  const node = nodeAt(path);
  const described = node?.expected !== undefined || (node?.children.length ?? 0) > 0;
  const parent = path.slice(0, -1);
  return !described && nodeAt(parent)?.expected !== undefined ? parent : path;
}

function keysText(node: SchemaNode | undefined): string {
  const keys = node?.children.map(({ key }) => key) ?? [];
  return `${keys.slice(0, 4).join(", ")}${keys.length > 4 ? " ..." : ""}`;
}

export function unknownKey(parent: readonly PropertyKey[], key: string): string {
  const keys = nodeAt(parent)?.children.map((child) => child.key) ?? [];
  const near = nearest(key, keys);
  if (near !== undefined) return `unknown setting; did you mean ${pathText([...parent, near])}?`;
  const elsewhere = settingsBelow().filter((each) => each.key.toLowerCase() === key.toLowerCase());
  if (elsewhere.length > 0)
    return `unknown setting; did you mean ${elsewhere.map(({ path }) => path).join(" or ")}?`;
  if (keys.length === 0) return "unknown setting";
  return `unknown setting; ${parent.length === 0 ? "the file" : pathText(parent)} can have ${keys.join(", ")}`;
}

const SHOWN_MAX = 120;

/** The value as it was written, shortened and without credentials. */
function show(value: unknown): string {
  if (value === null) return "nothing";
  if (Array.isArray(value)) return value.length === 0 ? "an empty list" : "a list";
  if (typeof value === "object") return "a section";
  const text = JSON.stringify(typeof value === "string" ? redact(value) : value);
  return text.length > SHOWN_MAX ? `${text.slice(0, SHOWN_MAX)}...` : text;
}

function hintFor(found: unknown, node: SchemaNode | undefined): string {
  if (node?.type !== "string" || typeof found === "object") return "";
  const text = typeof found === "string" ? found : "";
  if (node.expected?.startsWith("a duration") === true)
    return parseDuration(text) === undefined ? "; write it like 500ms, 15s, 5m or 1h" : "";
  if (node.expected?.startsWith("a size") === true)
    return parseSize(text) === undefined ? "; write it like 64KiB, 8MiB or 2GiB" : "";
  return typeof found === "string" ? "" : "; if it is text, put it in quotes";
}

/** `metamaster.yaml:5: bucket.url: expected ..., found ...`. */
export function problemText({ path, line, source, message }: Problem, file: string): string {
  const where = source ?? (line === undefined ? file : `${file}:${line}`);
  return [where, where === `--set ${path}` ? "" : path, message]
    .filter((part) => part !== "")
    .join(": ");
}
