import { GOING_BACK_WARNING } from "../../api/src/going-back.ts";
import { tryParseJson } from "../../sidecar/src/base/text/json.ts";
import type { ProblemBody } from "../../sidecar/src/runtime/http/problem.ts";
import type { CommandContext } from "./command-context.ts";
import { Failure } from "./failure.ts";
import { outputFromPod } from "./member-exec.ts";

/** Without `result` and `error` the command was cut off, as when its pod is replaced. */
export interface Answer<T> {
  readonly result?: T;
  readonly error?: ProblemBody;
  readonly lastLine?: string;
}

/** Runs `metamaster` with JSON output in a pod, and shows its progress. */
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
    if (line === "{" || errorText !== "") errorText += line;
    // The plugin shows the warning itself: once, and also with an older sidecar.
    else if (!line.endsWith(GOING_BACK_WARNING)) context.note((lastLine = line));
  });
  const result = parsed<T>(out);
  const error = parsed<{ error: ProblemBody }>(errorText)?.error;
  return { lastLine, ...(result === undefined ? {} : { result }), ...(error && { error }) };
}

// oxlint-disable-next-line typescript/no-unnecessary-type-parameters
function parsed<T>(text: string): T | undefined {
  // oxlint-disable-next-line typescript/no-unsafe-type-assertion
  return tryParseJson(text) as T | undefined;
}

export function failureOf({ error, lastLine }: Answer<unknown>): Failure {
  if (error === undefined) return new Failure(`${lastLine} Nothing was changed.`);
  return new Failure(`${error.message} (${error.code})`, error.hint);
}
