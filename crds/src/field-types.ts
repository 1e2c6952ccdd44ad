import * as z from "zod";
import { parseDuration } from "../../api/src/duration.ts";

/** A CEL rule that the API server checks on every write. `message` says what to do. */
export interface Rule {
  readonly rule: string;
  readonly message: string;
}

export function rules(...list: readonly Rule[]): Record<string, unknown> {
  return { "x-kubernetes-validations": list };
}

const milliseconds = (text: string): number => parseDuration(text) ?? 0;

/** A whole number and one unit, as in the sidecar's configuration. */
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

/** A whole number and a binary unit, as in the sidecar's configuration. */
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

export function time(description: string): z.ZodString {
  return z.string().max(64).meta({ description, format: "date-time" });
}

/** A Kubernetes quantity: text or a plain number. */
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

/** An object that only Kubernetes validates, when the operator applies it. */
export function opaque(description: string): z.ZodType<Record<string, unknown>> {
  return z.looseObject({}).meta({ description, "x-kubernetes-preserve-unknown-fields": true });
}

/** A DNS label (RFC 1123). */
export function label(description: string, most = 63): z.ZodString {
  return z
    .string()
    .min(1)
    .max(most)
    .regex(/^[a-z0-9]([-a-z0-9]*[a-z0-9])?$/)
    .meta({ description });
}

export function strings(
  description: string,
  more: Record<string, unknown> = {},
): z.ZodRecord<z.ZodString, z.ZodString> {
  return z
    .record(z.string(), z.string().max(4096))
    .meta({ description, maxProperties: 64, ...more });
}

/** A path below the data directory. */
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

/** An object that the API server adds with the defaults of its fields if the user leaves it out. */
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

function isInput<T extends z.ZodType>(
  schema: T,
  value: unknown,
): value is z.core.util.NoUndefined<z.input<T>> {
  return schema.safeParse(value).success;
}

export const secretRef = z
  .object({
    name: label("name is the name of a Secret in the same namespace.", 253),
  })
  .meta({ description: "secretRef refers to a Secret in the same namespace." });
