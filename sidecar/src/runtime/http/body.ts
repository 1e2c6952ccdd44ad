import type { IncomingMessage } from "node:http";
import { MetaMasterError } from "../../base/errors.ts";
import { requestInvalid } from "./problem.ts";

const BODY_BYTES_MAX = 16 * 1024;
const SHOWN_MAX = 100;

/** The body as a JSON object; an empty body is an empty object. Other keys than `keys` are errors. */
export async function readJson(
  request: IncomingMessage,
  keys: readonly string[],
): Promise<Record<string, unknown>> {
  const chunks: Buffer[] = [];
  let size = 0;
  for await (const chunk of request) {
    if (!Buffer.isBuffer(chunk)) continue;
    size += chunk.length;
    if (size > BODY_BYTES_MAX) {
      throw new MetaMasterError(
        "HttpBodyTooLarge",
        `The request's body is larger than ${BODY_BYTES_MAX} bytes.`,
      );
    }
    chunks.push(chunk);
  }
  if (size === 0) return {};
  let value: unknown;
  try {
    value = JSON.parse(Buffer.concat(chunks).toString("utf8"));
  } catch {
    throw requestInvalid("the body must be JSON");
  }
  if (typeof value !== "object" || value === null || Array.isArray(value))
    throw requestInvalid("the body must be a JSON object");
  refuseUnknown("field", Object.keys(value), keys);
  return { ...value };
}

export function refuseUnknown(
  what: string,
  given: readonly string[],
  known: readonly string[],
): void {
  const unknown = given.find((each) => !known.includes(each));
  if (unknown === undefined) return;
  const list = known.length === 0 ? "none is allowed" : `allowed: ${known.join(", ")}`;
  throw requestInvalid(`unknown ${what} ${JSON.stringify(unknown.slice(0, SHOWN_MAX))}; ${list}`);
}
