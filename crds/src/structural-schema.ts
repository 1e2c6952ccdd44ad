import * as z from "zod";

/** A node of a structural schema: the subset of OpenAPI v3 that a CustomResourceDefinition allows. */
export interface Structural {
  type?: string;
  description?: string;
  format?: string;
  default?: unknown;
  enum?: unknown[];
  pattern?: string;
  properties?: Record<string, Structural>;
  required?: string[];
  items?: Structural;
  additionalProperties?: Structural;
  [more: string]: unknown;
}

/** Keywords of JSON Schema that a structural schema must not or need not contain. */
const DROPPED: ReadonlySet<string> = new Set(["$schema", "propertyNames", "id", "nullable"]);

/**
 * Converts a zod schema to a structural schema. Throws a TypeError if a node has no type, or uses a
 * keyword such as `anyOf` that we don't allow there. It doesn't check the API server's other
 * rules.
 */
export function structural(schema: z.ZodType): Structural {
  return convert(
    z.toJSONSchema(schema, { target: "openapi-3.0", io: "input", unrepresentable: "any" }),
    "",
  );
}

function isObject(value: unknown): value is Record<string, unknown> {
  return typeof value === "object" && value !== null && !Array.isArray(value);
}

/**
 * Converts a JSON Schema node and its descendants to a structural schema. It drops the keywords
 * that are not needed, and replaces an object's default with the defaults of its fields. Throws a
 * TypeError that mentions `path` if a node has no type or uses a forbidden keyword.
 */
function convert(node: unknown, path: string): Structural {
  if (!isObject(node)) throw new TypeError(`${path}: not a schema`);
  const kept = Object.fromEntries(Object.entries(node).filter(([key]) => !DROPPED.has(key)));
  if (kept["x-kubernetes-int-or-string"] === true) {
    for (const key of ["type", "anyOf", "oneOf"]) delete kept[key];
    return kept;
  }

  for (const key of ["$ref", "allOf", "anyOf", "oneOf", "not"]) {
    if (key in kept) throw new TypeError(`${path}: a structural schema can't contain ${key}`);
  }

  const result: Structural = { ...kept, ...convertChildren(kept, path) };
  if (!isObject(kept["additionalProperties"]) || isObject(kept["properties"])) {
    delete result.additionalProperties;
  }
  if (result.type === undefined) throw new TypeError(`${path}: the type is missing`);
  if (result.type === "integer") removeImplicitLimits(result);
  if (isObject(result.default) && result.properties !== undefined) {
    result.default = defaultFromFields(result.properties);
  }
  return result;
}

/** Returns a node's `properties`, `items` and `additionalProperties` as structural schemas. */
function convertChildren(node: Record<string, unknown>, path: string): Partial<Structural> {
  const { properties, items, additionalProperties } = node;
  const found: Partial<Structural> = {};
  if (isObject(properties)) {
    found.properties = Object.fromEntries(
      Object.entries(properties).map(([name, child]) => [name, convert(child, `${path}.${name}`)]),
    );
  }
  if (items !== undefined) found.items = convert(items, `${path}[]`);
  if (
    isObject(additionalProperties) &&
    !isObject(properties) &&
    Object.keys(additionalProperties).length > 0
  ) {
    found.additionalProperties = convert(additionalProperties, `${path}{}`);
  }
  return found;
}

/**
 * Builds an object's default from the defaults of its fields. `{}` is not enough, because the API
 * server validates an object's default before it adds the defaults of the fields.
 */
function defaultFromFields(
  properties: Readonly<Record<string, Structural>>,
): Record<string, unknown> {
  const defaults = Object.entries(properties).filter(([, child]) => child.default !== undefined);
  return Object.fromEntries(defaults.map(([name, child]) => [name, child.default]));
}

/**
 * Deletes the limits from `node` that zod gives every integer (the range that a double holds
 * exactly), because they tell a reader nothing.
 */
function removeImplicitLimits(node: Structural): void {
  if (node["minimum"] === Number.MIN_SAFE_INTEGER) delete node["minimum"];
  if (node["maximum"] === Number.MAX_SAFE_INTEGER) delete node["maximum"];
}
