import { explained } from "../../base/errors.ts";
import type { Problems } from "../../base/problems.ts";
import { CANCELLED, Scope } from "../../base/concurrency/scope.ts";
import type { LogWriter } from "../../log/log-types.ts";

type Writer = Pick<LogWriter, "position" | "lastError">;

/** Lists why the writer's current entry is not durable yet. */
export function watchWriter(problems: Problems, writer: Writer): void {
  problems.watch("Log", () => {
    const { lastError, position } = writer;
    return lastError && explained(`Slot ${position.slot + 1} is not durable yet`, lastError);
  });
}

/** For a member that appends without a term: after a late claim, or to release another's epoch. */
export async function whileWriting<T>(
  problems: Problems,
  writer: Writer,
  work: () => Promise<T>,
): Promise<T> {
  const scope = new Scope();
  watchWriter(problems.until(scope.signal), writer);
  try {
    return await work();
  } finally {
    scope.abort(CANCELLED);
  }
}
