import { field } from "../../base/text/json.ts";
import { redact } from "../../bucket/store-errors.ts";
import type { LoadedConfig } from "./load-config.ts";
import { pathText, schemaRoot, type SchemaNode } from "./schema-walk.ts";

/** One setting as `metamaster config explain` shows it. */
export interface ExplainedSetting {
  readonly path: string;
  readonly value: unknown;
  /**
   * Where the value came from: `default`, `file:line`, an environment variable, `--set path` or the
   * settings file.
   */
  readonly source: string;
  readonly advanced: boolean;
}

/** Returns the value of every setting, and where that value came from. */
export function explainConfig(loaded: LoadedConfig): ExplainedSetting[] {
  return explainNode(loaded, schemaRoot, []);
}

/**
 * Returns the value and the source of each setting at or below `node`, including those in the items
 * of a list.
 */
function explainNode(
  loaded: LoadedConfig,
  node: SchemaNode,
  path: readonly (string | number)[],
): ExplainedSetting[] {
  if (node.children.length > 0) {
    return node.children.flatMap((child) => explainNode(loaded, child, [...path, child.key]));
  }
  const { element, advanced } = node;
  const list = field(loaded.input, ...path);
  if (element !== undefined && element.children.length > 0 && Array.isArray(list)) {
    return list.flatMap((_, index) => explainNode(loaded, element, [...path, index]));
  }
  return [
    {
      path: pathText(path),
      value: shownValue(loaded, node, path),
      source: sourceOf(loaded, path),
      advanced,
    },
  ];
}

/**
 * Returns a setting's value for display, or null if it is unset. Text appears as it is used, with
 * absolute paths. Secrets are removed from text, also from the items of a list. Durations and sizes
 * appear as they were written.
 */
function shownValue(
  { config, input }: LoadedConfig,
  { defaultValue }: SchemaNode,
  path: readonly PropertyKey[],
): unknown {
  const used = field(config, ...path);
  const value = typeof used === "string" ? used : (field(input, ...path) ?? defaultValue ?? null);
  return Array.isArray(value) ? value.map(redactText) : redactText(value);
}

/** Removes the secrets from a text, and returns any other value unchanged. */
function redactText(value: unknown): unknown {
  return typeof value === "string" ? redact(value) : value;
}

/**
 * Returns where a setting's value came from: the last override that sets it, `file:line`, or
 * `default`.
 */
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
  const lines = settings.map(({ path, value, source, advanced }) => {
    const shown = value === null ? "-" : valueText(value);
    return { left: `${path}: ${shown}`, source, advanced };
  });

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
