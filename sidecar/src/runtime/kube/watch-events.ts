import type { IncomingMessage } from "node:http";
import { pipeline } from "node:stream";
import split from "split2";
import type { Clock } from "../../base/clock.ts";
import { Scope } from "../../base/concurrency/scope.ts";
import { tryParseJson, field, isObject } from "../../base/text/json.ts";
import { responseError, unexpectedResponse, timeoutError, type KubeCall } from "./kube-errors.ts";

/** One change of a watched Kubernetes object. */
export interface WatchEvent {
  /** A `BOOKMARK` only updates the version. */
  readonly type: "ADDED" | "MODIFIED" | "DELETED" | "BOOKMARK";
  readonly object: Readonly<Record<string, unknown>>;
}

const lineLengthMax = 4 << 20;

/**
 * Yields the events in the response to a watch, which has one JSON object per line. Destroys the
 * response at the end. Throws `KubeTimeout` if the server sends no event for `silentMs`.
 */
export async function* watchEvents(
  call: KubeCall,
  answer: IncomingMessage,
  {
    clock,
    silentMs,
    signal,
  }: { readonly clock: Clock; readonly silentMs: number; readonly signal: AbortSignal },
): AsyncGenerator<WatchEvent> {
  const silence = new Scope();
  silence.signal.addEventListener("abort", () => answer.destroy(silence.signal.reason));
  const restartTimeout = (): void =>
    silence.abortAfter(clock, silentMs, () => timeoutError(call, silentMs));
  restartTimeout();

  try {
    // The loop gets the errors of both streams.
    const lines = pipeline(answer, split({ maxLength: lineLengthMax }), () => undefined);
    for await (const line of lines) {
      restartTimeout();
      signal.throwIfAborted();
      yield parseEvent(call, line);
    }
  } finally {
    silence.close();
    answer.destroy();
  }
}

/** Parses one line of a watch. Throws for an `ERROR` event, and for a line that is no event. */
function parseEvent(call: KubeCall, line: string): WatchEvent {
  const event = tryParseJson(line);
  if (event === undefined) throw unexpectedResponse(call, "is not valid JSON");
  const type = field(event, "type");
  const object = field(event, "object");
  if (type === "ERROR") {
    const code = field(object, "code");
    throw responseError(call, typeof code === "number" ? code : 500, object, undefined);
  }
  const known =
    type === "ADDED" || type === "MODIFIED" || type === "DELETED" || type === "BOOKMARK";

  if (!known || !isObject(object)) throw unexpectedResponse(call, "is not a watch event");
  return { type, object };
}
