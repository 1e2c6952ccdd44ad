import { problemSources, type Problem, type ProblemSource } from "../../../../api/src/problems.ts";
import type { ErrorCode } from "../errors.ts";
import type { Logger } from "../logger.ts";
import { Problems } from "../problems.ts";
import { silent } from "./silent-logger.ts";

export function testProblems(logger: Logger = silent): Problems {
  return new Problems({ clock: { wallMs: () => 0 }, logger });
}

/** One line for each problem; undefined if there is none. */
export function problemText(
  of: Problems | { readonly problems: readonly Problem[] },
): string | undefined {
  const list = of instanceof Problems ? of.list() : of.problems;
  return list.map(({ message }) => message).join("\n") || undefined;
}

export function problemFrom(source: ProblemSource, code: ErrorCode, message: string): Problem {
  const [severity] = problemSources[source];
  return { source, severity, code, message, since: "2026-01-01T00:00:00.000Z" };
}
