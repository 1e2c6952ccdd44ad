import { errorWithContext } from "../../base/errors.ts";
import type { Problems } from "../../base/problems.ts";
import { CANCELLED, Scope } from "../../base/concurrency/scope.ts";
import type { LogWriter } from "../../log/log-types.ts";

type Writer = Pick<LogWriter, "position" | "lastError">;

/** Registers a watcher that reports a problem while the writer's current entry keeps failing. */
export function watchWriter(problems: Problems, writer: Writer): void {
  problems.watch("Log", () => {
    const { lastError, position } = writer;
    return (
      lastError && errorWithContext(`Slot ${position.slot + 1} is not in the bucket yet`, lastError)
    );
  });
}

/**
 * Runs `work`, and reports the writer's errors as a problem in the meantime. It is for a member
 * that appends without a term: after a slow claim, or to release another member's epoch.
 */
export async function whileWriting<T>(
  problems: Problems,
  writer: Writer,
  work: () => Promise<T>,
): Promise<T> {
  const scope = new Scope();
  watchWriter(problems.childUntil(scope.signal), writer);
  try {
    return await work();
  } finally {
    scope.abort(CANCELLED);
  }
}
