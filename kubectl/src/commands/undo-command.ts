import { withWarning } from "../../../api/src/going-back.ts";
import { primaryOf } from "../../../operator/src/members/member.ts";
import type { Clock } from "../../../sidecar/src/base/clock.ts";
import { wallMsOf, type Moment } from "../../../sidecar/src/tools/cli/option-parsers.ts";
import {
  confirmText,
  masterText,
  planText,
  takeBackText,
  type UndoPlan,
} from "../../../sidecar/src/tools/cli/undo-text.ts";
import { undoRefusal } from "../../../sidecar/src/replica/undo/undo-refusal.ts";
import type { NextMaster } from "../../../sidecar/src/replica/undo/undo-watch.ts";
import { targetText } from "../../../sidecar/src/log/format/undos.ts";
import { planInJob, stageInJob } from "./backup-command.ts";
import type { CommandContext } from "../command-context.ts";
import { exitCodes, healthCodes } from "../exit-codes.ts";
import { Failure } from "../failure.ts";
import { findCluster } from "../find-cluster.ts";
import { readerPod } from "../member-exec.ts";
import { Observer } from "../observe.ts";
import { answerFromPod, failureOf, type Answer } from "../pod-answer.ts";
import { TimeLimit } from "../time-limit.ts";

/** The options of `restore --in-place`. `timeout` is in seconds. */
export interface UndoOptions {
  readonly slot?: number;
  readonly time?: Moment;
  readonly backup?: string;
  readonly yes?: boolean;
  readonly timeout: number;
}

/**
 * An undo that has taken effect: its slot, the slot of the state that it replaced, and its epoch.
 * It may also say which master runs after it.
 */
type Undone = Readonly<Record<"at" | "replaced" | "epoch", number>> & Partial<NextMaster>;

const RETRY_MS = 1000;
/** The error codes which mean that the request has not reached the primary. */
const NOT_DELIVERED_CODES: ReadonlySet<string> = new Set(["NotPrimary", "MemberUnreachable"]);
/** The error codes after which it is unknown whether the undo has taken effect. */
const UNKNOWN_OUTCOME_CODES: ReadonlySet<string> = new Set([
  "UndoUnconfirmed",
  "Interrupted",
  "MemoryLow",
]);

/**
 * Restores the running cluster to a slot, a time or a backup, by running `metamaster restore
 * --in-place` in the primary's pod. For a backup, a Job first copies it into the cluster's bucket.
 * The command then waits for the next master and prints the result. Without `yes` it only prints
 * the plan.
 *
 * Returns the exit code 0, or 4 if the cluster is restored but no master serves. Throws if the undo
 * is forbidden or fails, or if its outcome is unknown.
 */
export async function undoCommand(
  context: CommandContext,
  name: string,
  options: UndoOptions,
): Promise<number> {
  const { slot, time, backup, yes, timeout } = options;
  const { clock } = context;
  const api = await context.api();
  const refusal = undoRefusal((await findCluster(api, name)).spec);
  if (refusal !== undefined) throw refusal;
  if (yes === true) context.warnOfGoingBack();

  const observer = new Observer(api, clock, name);
  if (backup !== undefined && yes !== true) return await planInJob(context, name, backup, timeout);
  const staged = backup && `--staged=${await stageInJob(context, name, backup, timeout)}`;
  const wanted = time && new Date(wallMsOf(time, clock.wallMs())).toISOString();
  const target = staged ?? (wanted === undefined ? `--slot=${slot}` : `--time=${wanted}`);
  const planned = await runRestoreInPod<UndoPlan>(context, readerPod(await observer.observe()), [
    target,
  ]);
  const plan = planned.result;
  if (plan === undefined) throw failureOf(planned);
  if (yes !== true) {
    context.printResult(
      withWarning(plan),
      () => `${planText(plan)}\n${confirmText(plan, options)}`,
    );
    return exitCodes.ok;
  }

  if (!context.isJson) context.printNote(planText(plan));
  const done = await performUndo(context, observer, staged ?? `--slot=${plan.slot}`, timeout);
  // This wait gets the whole timeout again, because the command in the pod may have used it up on a
  // master that is still starting.
  const next =
    nextMasterOf(done) ?? (await waitForNextMaster(clock, observer, done.epoch, timeout));

  const takeBack = takeBackText(
    `kubectl metamaster restore ${name} ${api.flags} --in-place`,
    plan,
    done.replaced,
  );
  context.printResult(
    { ...plan, primary: undefined, warning: undefined, ...done, ...next },
    () => `Restored to ${targetText(plan)}. ${masterText(next)}\n${takeBack}`,
  );
  return next === undefined || next.master === "Failed" ? healthCodes.Down : exitCodes.ok;
}

/**
 * Runs the undo in the current primary's pod, and retries until its outcome is known. `target` is
 * the option that says what to restore. Throws if the undo fails, or after `timeout` seconds. The
 * time of a command in the pod counts only if that command gives up with `UndoUnconfirmed`.
 */
async function performUndo(
  context: CommandContext,
  observer: Observer,
  target: string,
  timeout: number,
): Promise<Undone> {
  const { clock } = context;
  const limit = new TimeLimit(clock, timeout);
  const attempt = async (): Promise<Answer<Undone>> => {
    const seen = await observer.observe();
    const leader = seen.members.find(({ role }) => role === "Primary" || role === "Promoting");
    const pod = (primaryOf(seen.members) ?? leader)?.name ?? readerPod(seen);
    const seconds = Math.max(1, Math.ceil(limit.remainingMs / 1000));
    const words = [target, "--yes", `--timeout=${seconds}s`];

    // The command in the pod waits as long as a download makes progress. So its time counts toward
    // our limit only if it reports that it has given up.
    limit.extendIfProgressing(undefined);
    const answer = await runRestoreInPod<Undone>(context, pod, words);
    if (answer.error?.code !== "UndoUnconfirmed") limit.extendIfProgressing(clock.monotonicMs());
    return answer;
  };
  return await retryUntilDecided(attempt, () => pauseBeforeRetry(clock, limit));
}

/**
 * Polls the members until one is primary in an epoch after `epoch`, and returns it as `Serving`,
 * without checking its master any further. Returns undefined after `timeout` seconds, not counting
 * the time in which a master is starting.
 */
async function waitForNextMaster(
  clock: Clock,
  observer: Observer,
  epoch: number,
  timeout: number,
): Promise<NextMaster | undefined> {
  const limit = new TimeLimit(clock, timeout);
  do {
    // Ignore errors, because the user must still learn that the cluster is restored.
    const seen = await observer.observe().catch(() => undefined);
    const primary = primaryOf(seen?.members ?? []);
    limit.extendIfProgressing(seen?.status.masterStart?.elapsedSeconds);
    if (primary !== undefined && (primary.report?.epoch ?? 0) > epoch) {
      return { primary: primary.name, master: "Serving" };
    }
  } while (await pauseBeforeRetry(clock, limit));
  return undefined;
}

/** Sleeps for a second, and then returns whether there is time left for another attempt. */
async function pauseBeforeRetry(clock: Clock, limit: TimeLimit): Promise<boolean> {
  await clock.sleep(RETRY_MS);
  return limit.remainingMs > 0;
}

/** Extracts the new primary and its master's state from an undo's result, if they are known. */
function nextMasterOf({ primary, master, reason }: Undone): NextMaster | undefined {
  if (primary === undefined || master === undefined || master === "Unknown") return undefined;
  return { primary, master, ...(reason === undefined ? {} : { reason }) };
}

/**
 * Calls `attempt` until the outcome of the undo is known, and returns the result. Repeating is
 * safe, because the command in the pod reads the outcome from the log and never undoes twice.
 *
 * `wait` pauses between attempts, and resolves with false when the time is up. Throws then, or if
 * the undo has definitely failed.
 */
export async function retryUntilDecided(
  attempt: () => Promise<Answer<Undone>>,
  wait: () => Promise<boolean>,
): Promise<Undone> {
  let mayHaveTakenEffect = false;
  for (;;) {
    const answer = await attempt().catch((error: unknown): Answer<Undone> => {
      if (!mayHaveTakenEffect || !(error instanceof Failure)) throw error;
      return { lastLine: error.message };
    });

    const { result, error } = answer;
    if (result !== undefined) return result;
    if (error?.code === "UndoRepeated") {
      const { at, replaced, epoch } = error.details ?? {};
      return { at: Number(at), replaced: Number(replaced), epoch: Number(epoch) };
    }
    // A member runs one undo at a time, so an earlier attempt has ended too.
    if (error?.code === "UndoFailed") throw failureOf(answer);

    mayHaveTakenEffect ||= error === undefined || UNKNOWN_OUTCOME_CODES.has(error.code);
    if (!mayHaveTakenEffect && !NOT_DELIVERED_CODES.has(error?.code ?? "")) throw failureOf(answer);
    if (!(await wait())) throw mayHaveTakenEffect ? unconfirmedFailure(answer) : failureOf(answer);
  }
}

/** Runs `metamaster restore --in-place` with these options in a pod, and returns its answer. */
function runRestoreInPod<T>(
  context: CommandContext,
  pod: string,
  options: readonly string[],
): Promise<Answer<T>> {
  return answerFromPod(context, pod, ["restore", "--in-place", ...options]);
}

/** Builds the error which says that it is unknown whether the undo has taken effect. */
function unconfirmedFailure({ error, lastLine }: Answer<unknown>): Failure {
  return new Failure(
    `It is not known whether the cluster is restored (UndoUnconfirmed). The last answer was: ${error?.message ?? lastLine}`,
    "Run the same command again. It never restores twice: if the first one has taken effect, it says so.",
  );
}
