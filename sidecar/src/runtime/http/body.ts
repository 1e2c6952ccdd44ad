import type { IncomingMessage } from "node:http";
import { MetaMasterError } from "../../base/errors.ts";
import { tryParseJson, isObject } from "../../base/text/json.ts";
import { readText } from "../../base/text/read-text.ts";
import { requestInvalid } from "./problem.ts";

const BODY_BYTES_MAX = 16 * 1024;
const SHOWN_MAX = 100;

/**
 * Reads a request's body as a JSON object. An empty body gives an empty object. Throws
 * `HttpBodyTooLarge` above 16 KiB, and `HttpRequestInvalid` if the body is no JSON object or has a
 * field that is not in `keys`.
 */
export async function readJson(
  request: IncomingMessage,
  keys: readonly string[],
): Promise<Record<string, unknown>> {
  const text = await readText(request, BODY_BYTES_MAX);
  if (text === undefined) {
    throw new MetaMasterError(
      "HttpBodyTooLarge",
      `The request's body is larger than ${BODY_BYTES_MAX} bytes.`,
    );
  }

  if (text === "") return {};
  const value = tryParseJson(text);
  if (value === undefined) throw requestInvalid("the body must be JSON");
  if (!isObject(value)) throw requestInvalid("the body must be a JSON object");
  refuseUnknown("field", Object.keys(value), keys);
  return { ...value };
}

/**
 * Throws `HttpRequestInvalid` if a name in `given` is not in `known`. `what` is the message's word
 * for such a name, like "field".
 */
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
