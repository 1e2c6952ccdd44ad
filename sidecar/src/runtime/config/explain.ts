import { field } from "../../base/text/json.ts";
import { redact } from "../../bucket/store-errors.ts";
import type { LoadedConfig } from "./load-config.ts";
import { pathText, schemaRoot, type SchemaNode } from "./schema-walk.ts";

export interface ExplainedSetting {
  readonly path: string;
  readonly value: unknown;
  /** `default`, `file:line`, an environment variable, or `--set path`. */
  readonly source: string;
  readonly advanced: boolean;
}

/** The value of every setting and where it came from. */
export function explainConfig(loaded: LoadedConfig): ExplainedSetting[] {
  return explainNode(loaded, schemaRoot, []);
}

function explainNode(
  loaded: LoadedConfig,
  node: SchemaNode,
  path: readonly (string | number)[],
): ExplainedSetting[] {
  if (node.children.length > 0)
    return node.children.flatMap((child) => explainNode(loaded, child, [...path, child.key]));
  const { element, advanced } = node;
  const list = field(loaded.input, ...path);
  if (element !== undefined && element.children.length > 0 && Array.isArray(list))
    return list.flatMap((_, index) => explainNode(loaded, element, [...path, index]));
  return [
    {
      path: pathText(path),
      value: shownValue(loaded, node, path),
      source: sourceOf(loaded, path),
      advanced,
    },
  ];
}

/** Text as it is used, with absolute paths; durations and sizes as they were written. */
function shownValue(
  { config, input }: LoadedConfig,
  { defaultValue }: SchemaNode,
  path: readonly PropertyKey[],
): unknown {
  const used = field(config, ...path);
  const value = typeof used === "string" ? used : (field(input, ...path) ?? defaultValue ?? null);
  return typeof value === "string" ? redact(value) : value;
}

function sourceOf(
  { overrides, document, file }: LoadedConfig,
  path: readonly PropertyKey[],
): string {
  const text = pathText(path);
  const override = overrides.findLast(
    (each) => text === pathText(each.path) || text.startsWith(`${pathText(each.path)}[`),
  );
  if (override !== undefined) return override.source;
  return document.has(path) ? `${file}:${document.lineOf(path) ?? "?"}` : "default";
}

/**
 * Writes the result of `explainConfig` as YAML with the sources as comments; the advanced settings
 * come last.
 */
export function explainText(settings: readonly ExplainedSetting[]): string {
  const lines = settings.map(({ path, value, source, advanced }) => ({
    left: `${path}: ${value === null ? "-" : valueText(value)}`,
    source,
    advanced,
  }));
  const width = Math.min(60, Math.max(...lines.map(({ left }) => left.length)));
  const textOf = (advanced: boolean): string[] =>
    lines
      .filter((line) => line.advanced === advanced)
      .map(({ left, source }) => `${left.padEnd(width)}  # ${source}`);
  return [...textOf(false), "", "# Advanced", ...textOf(true)].join("\n");
}

/** Formats a setting's value: a string as it is, anything else as JSON. */
export function valueText(value: unknown): string {
  return typeof value === "string" ? value : JSON.stringify(value);
}
