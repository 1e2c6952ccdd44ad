import { GOING_BACK_WARNING } from "../../api/src/going-back.ts";
import { tryParseJson } from "../../sidecar/src/base/text/json.ts";
import type { ProblemBody } from "../../sidecar/src/runtime/http/problem.ts";
import type { CommandContext } from "./command-context.ts";
import { Failure } from "./failure.ts";
import { outputFromPod } from "./member-exec.ts";

/**
 * The outcome of a `metamaster` command in a pod. If it has neither `result` nor `error`, the
 * command was cut off, for example because its pod was replaced.
 */
export interface Answer<T> {
  readonly result?: T;
  readonly error?: ProblemBody;
  /** The last line of progress, or else a note on why there was no answer. */
  readonly lastLine?: string;
}

/**
 * Runs a `metamaster` command with JSON output in a pod, and prints its progress to stderr. Returns
 * the parsed result or error, and doesn't throw if the command fails.
 */
export async function answerFromPod<T>(
  context: CommandContext,
  pod: string,
  command: readonly string[],
): Promise<Answer<T>> {
  const deps = { api: await context.api(), clock: context.clock };
  const args = [...command, "--output=json"];

  let errorText = "";
  let lastLine = `${pod} gave no answer.`;
  const out = await outputFromPod(deps, pod, args, (line) => {
    // On stderr, the lines of progress may be followed by an error as indented JSON.
    if (line === "{" || errorText !== "") {
      errorText += line;
      return;
    }
    // The plugin has printed this warning already, and each retry in the pod would repeat it.
    if (line.endsWith(GOING_BACK_WARNING)) return;
    lastLine = line;
    context.printNote(line);
  });

  const result = parsed<T>(out);
  const error = parsed<{ error: ProblemBody }>(errorText)?.error;
  return { lastLine, ...(result === undefined ? {} : { result }), ...(error && { error }) };
}

/** Parses JSON as a `T` without validating it. Returns undefined if the text is not JSON. */
// oxlint-disable-next-line typescript/no-unnecessary-type-parameters
function parsed<T>(text: string): T | undefined {
  // oxlint-disable-next-line typescript/no-unsafe-type-assertion
  return tryParseJson(text) as T | undefined;
}

/**
 * Builds the `Failure` for an answer without a result. If the answer has no error either, the
 * message is its last line and says that nothing was changed.
 */
export function failureOf({ error, lastLine }: Answer<unknown>): Failure {
  if (error === undefined) return new Failure(`${lastLine} Nothing was changed.`);
  return new Failure(`${error.message} (${error.code})`, error.hint);
}
