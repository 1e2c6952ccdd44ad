/**
 * Builders for the zod schemas of the resource's fields. What they pass to `meta` is copied into
 * the CustomResourceDefinition, so the API server enforces it.
 */
import * as z from "zod";
import { parseDuration } from "../../api/src/duration.ts";

/** A CEL rule that the API server checks on every write. `message` says what to do. */
export interface Rule {
  readonly rule: string;
  readonly message: string;
}

/** Returns the schema metadata that attaches CEL validation rules to a field. */
export function rules(...list: readonly Rule[]): Record<string, unknown> {
  return { "x-kubernetes-validations": list };
}

/** Converts a duration to milliseconds. Returns 0 if the text is invalid. */
const milliseconds = (text: string): number => parseDuration(text) ?? 0;

/**
 * Returns the schema of a duration from `least` to `most`, inclusive. A duration is a whole number
 * and one unit, such as `15s`, as in the sidecar's configuration.
 */
export function duration(description: string, least: string, most: string): z.ZodString {
  const message = `must be a duration such as 500ms, 15s, 5m or 1h, between ${least} and ${most}`;
  return z
    .string()
    .max(10)
    .regex(/^[0-9]{1,8}(ms|s|m|h)$/)
    .refine(
      (text) =>
        milliseconds(text) >= milliseconds(least) && milliseconds(text) <= milliseconds(most),
      message,
    )
    .meta({
      description,
      ...rules({
        rule: `duration(self) >= duration('${least}') && duration(self) <= duration('${most}')`,
        message,
      }),
    });
}

/**
 * Returns the schema of a size: a whole number and a binary unit, such as `256MiB`, as in the
 * sidecar's configuration. The API server checks that it is between `least` and 1024TiB.
 */
export function size(description: string, least: string): z.ZodString {
  const bytes = "quantity(self.replace('B', ''))";
  return z
    .string()
    .max(12)
    .regex(/^[0-9]{1,9}(KiB|MiB|GiB|TiB)$/)
    .meta({
      description,
      ...rules({
        rule: `${bytes}.compareTo(quantity('${least.replace("B", "")}')) >= 0 && ${bytes}.compareTo(quantity('1Pi')) <= 0`,
        message: `must be a size such as 256MiB or 8GiB, between ${least} and 1024TiB`,
      }),
    });
}

/** Returns the schema of a timestamp, which is a string in the format `date-time`. */
export function time(description: string): z.ZodString {
  return z.string().max(64).meta({ description, format: "date-time" });
}

/** Returns the schema of a Kubernetes quantity. It accepts text or an integer, and yields text. */
export function quantity(description: string): z.ZodType<string, string | number> {
  return z
    .union([z.string().max(32), z.int()])
    .transform(String)
    .meta({
      description,
      "x-kubernetes-int-or-string": true,
      pattern: "^[0-9]+(\\.[0-9]+)?(Ki|Mi|Gi|Ti|Pi|k|M|G|T|P)?$",
    });
}

/**
 * Returns the schema of an object with arbitrary fields. Kubernetes validates them only later, when
 * the operator applies an object that contains them.
 */
export function opaque(description: string): z.ZodType<Record<string, unknown>> {
  return z.looseObject({}).meta({ description, "x-kubernetes-preserve-unknown-fields": true });
}

/** Returns the schema of a DNS label (RFC 1123). */
export function label(description: string): z.ZodString {
  return z
    .string()
    .min(1)
    .max(63)
    .regex(/^[a-z0-9]([-a-z0-9]*[a-z0-9])?$/)
    .meta({ description });
}

/** Returns the schema of a map with up to 64 strings, such as labels. `more` adds metadata. */
export function strings(
  description: string,
  more: Record<string, unknown> = {},
): z.ZodRecord<z.ZodString, z.ZodString> {
  return z
    .record(z.string(), z.string().max(4096))
    .meta({ description, maxProperties: 64, ...more });
}

/** Returns the schema of a path below the data directory: relative, and without `..`. */
export function relativePath(description: string): z.ZodString {
  const message =
    "must be a path below dataDirectory: relative, without '..' and without a leading '/'";
  return z
    .string()
    .min(1)
    .max(512)
    .refine((path) => !path.startsWith("/") && !path.split("/").includes(".."), message)
    .meta({
      description,
      ...rules({ rule: "!self.startsWith('/') && !self.split('/').exists(p, p == '..')", message }),
    });
}

/**
 * Returns the schema of an object that the user may leave out. The API server then adds it with the
 * defaults of its fields. `more` adds metadata. Throws if a required field has no default.
 */
export function section<T extends z.ZodRawShape>(
  description: string,
  shape: T,
  more: Record<string, unknown> = {},
): z.ZodPrefault<z.ZodObject<T>> {
  const object = z.object(shape);
  const empty: unknown = {};
  if (!isInput(object, empty)) throw new TypeError(`${description}: a field has no default`);
  return object.prefault(empty).meta({ description, default: {}, ...more });
}

/** Returns whether the schema accepts the value. */
function isInput<T extends z.ZodType>(
  schema: T,
  value: unknown,
): value is z.core.util.NoUndefined<z.input<T>> {
  return schema.safeParse(value).success;
}

/** The schema of a reference to a Secret, whose name is a DNS subdomain (RFC 1123). */
export const secretRef = z
  .object({
    name: z
      .string()
      .min(1)
      .max(253)
      .regex(/^[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*$/)
      .meta({ description: "name is the name of a Secret in the same namespace." }),
  })
  .meta({ description: "secretRef refers to a Secret in the same namespace." });
