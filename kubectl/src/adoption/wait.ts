import type { CommandContext } from "../command-context.ts";
import { TimeoutFailure } from "../failure.ts";
import { ApiError } from "../kube-api.ts";
import { TimeLimit } from "../time-limit.ts";

const POLL_MS = 250;
/** A step is polled less often after this time. */
const EAGER_MS = 30_000;
const SLOW_POLL_MS = 1000;
/** The least time between two lines of progress. */
const REPORT_MS = 5000;

interface WaitOptions {
  /** How long to wait without progress. */
  readonly seconds: number;
  /** What the user should do after a timeout. */
  readonly hint?: string;
  /** How long the step normally takes. Until then nothing is printed, because it would alarm. */
  readonly quietSeconds?: number;
}

/** What a step still waits for. */
export interface Pending {
  /** A sentence for the user. */
  readonly text: string;
  /** Any value that changes while the step advances, such as the bytes copied. */
  readonly progress?: number | string | undefined;
}

/**
 * Calls `check` until it returns undefined, and prints what it waits for whenever that changes.
 * Throws a `TimeoutFailure` with `hint` after `seconds`, not counting the time in which `progress`
 * advances. A request that the API server doesn't answer is repeated. A signal ends the wait of a
 * step that is abortable.
 */
export async function waitUntilDone(
  context: CommandContext,
  { seconds, hint, quietSeconds = 5 }: WaitOptions,
  check: () => Promise<Pending | undefined>,
): Promise<void> {
  const { clock } = context;
  const startMs = clock.monotonicMs();
  const limit = new TimeLimit(clock, seconds);
  let shown = "";
  let nextReportMs = startMs + quietSeconds * 1000;

  for (;;) {
    const pending = await check().catch(pendingIfUnanswered);
    if (pending === undefined) return;
    context.interruption.throwIfAborted();
    limit.extendIfProgressing(pending.progress);
    if (limit.remainingMs <= 0) {
      throw new TimeoutFailure(`No progress for ${seconds} s. ${pending.text}`, hint);
    }

    const nowMs = clock.monotonicMs();
    if (pending.text !== shown && nowMs >= nextReportMs) {
      context.printNote(`  ${pending.text}`);
      shown = pending.text;
      nextReportMs = nowMs + REPORT_MS;
    }
    await clock.sleep(nowMs - startMs < EAGER_MS ? POLL_MS : SLOW_POLL_MS);
  }
}

/**
 * Turns a request that the API server has not answered into a reason to keep waiting, and rethrows
 * other errors. A copy may take hours, and must survive a restart of the API server.
 */
function pendingIfUnanswered(error: unknown): Pending {
  const isUnanswered =
    error instanceof TimeoutFailure || (error instanceof ApiError && error.status >= 500);
  if (!isUnanswered) throw error;
  return { text: `The API server doesn't answer: ${error.message}` };
}
