import { withWarning } from "../../../api/src/going-back.ts";
import { primaryOf } from "../../../operator/src/members/member.ts";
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

export interface UndoOptions {
  readonly slot?: number;
  readonly time?: Moment;
  readonly backup?: string;
  readonly yes?: boolean;
  readonly timeout: number;
}

type Undone = Readonly<Record<"at" | "replaced" | "epoch", number>> & Partial<NextMaster>;

const RETRY_MS = 1000;
/** The request has not reached the primary. */
const ELSEWHERE: ReadonlySet<string> = new Set(["NotPrimary", "MemberUnreachable"]);
const UNKNOWN: ReadonlySet<string> = new Set(["UndoUnconfirmed", "Interrupted", "MemoryLow"]);

/** Runs `metamaster restore --in-place` in the primary's pod. */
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
  const planned = await run<UndoPlan>(context, readerPod(await observer.observe()), [target]);
  const plan = planned.result;
  if (plan === undefined) throw failureOf(planned);
  if (yes !== true) {
    context.result(withWarning(plan), () => `${planText(plan)}\n${confirmText(plan, options)}`);
    return exitCodes.ok;
  }
  if (!context.isJson) context.note(planText(plan));
  let limit = new TimeLimit(clock, timeout);
  const attempt = async (): Promise<Answer<Undone>> => {
    const seen = await observer.observe();
    const leader = seen.members.find(({ role }) => role === "Primary" || role === "Promoting");
    const pod = (primaryOf(seen.members) ?? leader)?.name ?? readerPod(seen);
    const seconds = Math.max(1, Math.ceil(limit.remainingMs / 1000));
    const words = [staged ?? `--slot=${plan.slot}`, "--yes", `--timeout=${seconds}s`];
    limit.observe(undefined);
    const answer = await run<Undone>(context, pod, words);
    // The command in the pod limits a download by its progress, and says when that has ended.
    if (answer.error?.code !== "UndoUnconfirmed") limit.observe(clock.monotonicMs());
    return answer;
  };
  const wait = async (): Promise<boolean> => {
    await clock.sleep(RETRY_MS);
    return limit.remainingMs > 0;
  };
  const done = await untilDecided(attempt, wait);
  let next = nextOf(done);
  // The command in the pod may have spent the time on a start that still runs.
  limit = new TimeLimit(clock, timeout);
  while (next === undefined) {
    // No error may hide that the cluster is restored.
    const seen = await observer.observe().catch(() => undefined);
    const primary = primaryOf(seen?.members ?? []);
    limit.observe(seen?.status.masterStart?.elapsedSeconds);
    if (primary !== undefined && (primary.report?.epoch ?? 0) > done.epoch)
      next = { primary: primary.name, master: "Serving" };
    else if (!(await wait())) break;
  }
  const takeBack = takeBackText(
    `kubectl metamaster restore ${name} ${api.flags} --in-place`,
    plan,
    done.replaced,
  );
  context.result(
    { ...plan, primary: undefined, warning: undefined, ...done, ...next },
    () => `Restored to ${targetText(plan)}. ${masterText(next)}\n${takeBack}`,
  );
  return next === undefined || next.master === "Failed" ? healthCodes.Down : exitCodes.ok;
}

function nextOf({ primary, master, reason }: Undone): NextMaster | undefined {
  if (primary === undefined || master === undefined || master === "Unknown") return undefined;
  return { primary, master, ...(reason === undefined ? {} : { reason }) };
}

/**
 * Repeats the command until it has read the outcome in the log. That is safe, because it never
 * undoes twice. `wait` resolves with false when the time is over.
 */
export async function untilDecided(
  attempt: () => Promise<Answer<Undone>>,
  wait: () => Promise<boolean>,
): Promise<Undone> {
  let isOpen = false;
  for (;;) {
    const answer = await attempt().catch((error: unknown): Answer<Undone> => {
      if (!isOpen || !(error instanceof Failure)) throw error;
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
    isOpen ||= error === undefined || UNKNOWN.has(error.code);
    if (!isOpen && !ELSEWHERE.has(error?.code ?? "")) throw failureOf(answer);
    if (!(await wait())) throw isOpen ? unconfirmed(answer) : failureOf(answer);
  }
}

function run<T>(
  context: CommandContext,
  pod: string,
  options: readonly string[],
): Promise<Answer<T>> {
  return answerFromPod(context, pod, ["restore", "--in-place", ...options]);
}

function unconfirmed({ error, lastLine }: Answer<unknown>): Failure {
  return new Failure(
    `It is not known whether the cluster is restored (UndoUnconfirmed). The last answer was: ${error?.message ?? lastLine}`,
    "Run the same command again. It never restores twice: if the first one has taken effect, it says so.",
  );
}
