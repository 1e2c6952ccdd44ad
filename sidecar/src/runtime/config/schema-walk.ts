import * as z from "zod";
import { configSchema } from "./config-schema.ts";

/** A setting, a section or a list: `bucket`, `bucket.url`, `proxy`, `proxy[].listen`. */
export interface SchemaNode {
  readonly path: string;
  readonly key: string;
  /** The type of the value as it is written in the file. A duration, for example, is a string. */
  readonly type: "string" | "integer" | "boolean" | "array" | "object";
  readonly description: string;
  /** The valid values, in words that complete "expected ...". Undefined for a section. */
  readonly expected: string | undefined;
  readonly defaultValue: unknown;
  readonly required: boolean;
  readonly advanced: boolean;
  readonly operatorOnly: boolean;
  /** Settings of a section. */
  readonly children: readonly SchemaNode[];
  /** The schema of a list's items. */
  readonly element: SchemaNode | undefined;
}

/** JSON Schema, as far as it is used here, with the metadata of setting-types.ts. */
interface JsonSchema {
  readonly type: SchemaNode["type"];
  readonly description?: string;
  readonly expected?: string;
  readonly advanced?: boolean;
  readonly operatorOnly?: boolean;
  readonly default?: unknown;
  readonly properties?: Readonly<Record<string, JsonSchema>>;
  readonly required?: readonly string[];
  readonly items?: JsonSchema;
}

/**
 * Converts a JSON Schema into a tree of nodes. A setting counts as required only if its section is
 * required too.
 */
function toNode(path: string, key: string, schema: JsonSchema, required: boolean): SchemaNode {
  const children = Object.entries(schema.properties ?? {}).map(([name, child]) =>
    toNode(
      path === "" ? name : `${path}.${name}`,
      name,
      child,
      required && (schema.required?.includes(name) ?? false),
    ),
  );
  return {
    path,
    key,
    type: schema.type,
    description: schema.description ?? "",
    expected: schema.expected,
    defaultValue: schema.default,
    required,
    advanced: schema.advanced ?? false,
    operatorOnly: schema.operatorOnly ?? false,
    children,
    element: schema.items === undefined ? undefined : toNode(`${path}[]`, "[]", schema.items, true),
  };
}

/** Converts `configSchema` into a tree of nodes that describes what users write in the file. */
function readSchema(): SchemaNode {
  const schema: JsonSchema = JSON.parse(
    JSON.stringify(z.toJSONSchema(configSchema, { io: "input" })),
  );
  return toNode("", "", schema, true);
}

/** The whole schema as a tree. */
export const schemaRoot: SchemaNode = readSchema();

/** Finds a setting in the schema by a path such as `["proxy", 1, "listen"]`. */
export function nodeAt(path: readonly PropertyKey[]): SchemaNode | undefined {
  let node: SchemaNode | undefined = schemaRoot;
  for (const part of path) {
    node =
      typeof part === "number" ? node?.element : node?.children.find(({ key }) => key === part);
  }
  return node;
}

/**
 * Returns all settings at or below `node`, without the sections. A list counts as one setting,
 * because its elements have no fixed path.
 */
export function settingsBelow(node: SchemaNode = schemaRoot): SchemaNode[] {
  return node.children.length === 0
    ? [node]
    : node.children.flatMap((child) => settingsBelow(child));
}

/** Writes the path of a setting as users see it, such as `proxy[1].listen`. */
export function pathText(path: readonly PropertyKey[]): string {
  return path.reduce<string>((all, part) => {
    if (typeof part === "number") return `${all}[${part}]`;
    return all === "" ? String(part) : `${all}.${String(part)}`;
  }, "");
}
