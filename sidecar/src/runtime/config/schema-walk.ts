import * as z from "zod";
import { configSchema } from "./config-schema.ts";

/** A setting, a section or a list: `bucket`, `bucket.url`, `proxy`, `proxy[].listen`. */
export interface SchemaNode {
  readonly path: string;
  readonly key: string;
  /** In the file. */
  readonly type: "string" | "integer" | "boolean" | "array" | "object";
  readonly description: string;
  /** Completes "expected ..."; undefined for a section. */
  readonly expected: string | undefined;
  readonly defaultValue: unknown;
  readonly required: boolean;
  readonly advanced: boolean;
  readonly operatorOnly: boolean;
  /** Settings of a section. */
  readonly children: readonly SchemaNode[];
  /** What a list consists of. */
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

/** All settings below `node`. A list is one setting: its elements have no fixed path. */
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
