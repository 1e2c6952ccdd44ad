import {
  REFUSED_ANNOTATION,
  ROLE_LABEL,
  SWITCHOVER_ANNOTATION,
  TRY_PUT_ANNOTATION,
} from "../../../../api/src/labels.ts";
import type { TaskDeps } from "../../base/concurrency/run-task.ts";
import { hasCode, messageOf, messageWithHint } from "../../base/errors.ts";
import type { Logger } from "../../base/logger.ts";
import type { Member } from "../../member/member.ts";
import type { OwnPod, PodView } from "./own-pod.ts";
import type { PodWatch } from "./pod-watch.ts";

// What the operator asks of a member, through annotations of its pod.

const REASON_LENGTH_MAX = 500;

interface SwitchoverDeps {
  readonly member: Member;
  readonly pod: OwnPod;
  /** The pod is deleted after a switchover, and its annotations with it. */
  readonly isPodReplaced: boolean;
  readonly logger: Logger;
}

/** The member that the annotation names; undefined: there is no request. */
export function requestedPrimary({ annotations }: PodView): string | undefined {
  const to = annotations[SWITCHOVER_ANNOTATION];
  return typeof to === "string" ? to : undefined;
}

/** Switches over to `to` and answers in the pod's annotations. False: refused. */
export async function obeyAnnotation(
  deps: SwitchoverDeps,
  to: string,
  signal: AbortSignal,
): Promise<boolean> {
  const { pod, logger, isPodReplaced } = deps;
  const notStandby = await whyNotStandby(pod, to, signal);
  if (notStandby !== undefined)
    logger.warn({ to }, `Refused to switch over to ${to}: ${notStandby}`);
  const refused = notStandby ?? (await switchOver(deps, to, signal));
  if (refused === undefined) {
    if (!isPodReplaced) await pod.patch({ annotations: { [SWITCHOVER_ANNOTATION]: null } }, signal);
    return true;
  }
  const reason = refused.slice(0, REASON_LENGTH_MAX);
  await pod.patch(
    { annotations: { [SWITCHOVER_ANNOTATION]: null, [REFUSED_ANNOTATION]: reason } },
    signal,
  );
  return false;
}

/** Checked before the switchover, because that stops the master first. Undefined: a standby. */
async function whyNotStandby(
  pod: OwnPod,
  to: string,
  signal: AbortSignal,
): Promise<string | undefined> {
  const pods = await pod.clusterPods(signal);
  const standbys = pods.filter(
    ({ labels, isTerminating }) => labels[ROLE_LABEL] === "standby" && !isTerminating,
  );
  if (standbys.some(({ name }) => name === to)) return undefined;
  const target = pods.find(({ name }) => name === to);
  const names = standbys.map(({ name }) => name).join(", ");
  const rest = names === "" ? "There is no standby now." : `Standbys: ${names}.`;
  if (target === undefined) return `There is no pod ${to} in this cluster. ${rest}`;
  if (target.isTerminating) return `The pod ${to} is terminating. ${rest}`;
  return `The pod ${to} is not a standby: it lacks the label ${ROLE_LABEL}=standby. ${rest}`;
}

/** Undefined: done, or this member has stopped; otherwise why it failed. */
async function switchOver(
  { member, logger }: SwitchoverDeps,
  to: string,
  signal: AbortSignal,
): Promise<string | undefined> {
  try {
    logger.info({ to }, `Switching over to ${to}, as this pod's annotation requests`);
    // No time limit here: the new primary ends a start that makes no progress.
    await member.switchover({ to }, signal);
    return undefined;
  } catch (error) {
    signal.throwIfAborted();
    // With `HoldStart` this pod ends before the new master serves. The operator sees the result.
    if (hasCode(error, "MemberStopped")) return undefined;
    logger.warn({ err: error, to }, `The switchover to ${to} failed: ${messageOf(error)}`);
    return messageWithHint(error);
  }
}

export interface TrialPutsDeps extends Pick<TaskDeps, "clock" | "logger"> {
  readonly watch: Pick<PodWatch, "views">;
  readonly served: {
    tryPut(signal: AbortSignal): Promise<void>;
    /** The last result. `sentMs` is monotonic. */
    trialPut: { readonly isOk: boolean; readonly sentMs: number } | undefined;
  };
}

/**
 * Tries a put whenever the operator asks, which it does while the primary's puts fail. Reads can't
 * show that this member would do better (docs/decisions/0057). Rejects with the signal's reason.
 */
export async function answerTrialPuts(deps: TrialPutsDeps, signal: AbortSignal): Promise<void> {
  const { watch, clock, logger, served } = deps;
  let handled: unknown;
  for await (const { annotations } of watch.views(signal)) {
    if (annotations[TRY_PUT_ANNOTATION] === handled) continue;
    handled = annotations[TRY_PUT_ANNOTATION];
    const sentMs = clock.monotonicMs();
    try {
      await served.tryPut(signal);
      served.trialPut = { isOk: true, sentMs };
    } catch (error) {
      signal.throwIfAborted();
      logger.warn({ err: error }, "The bucket did not take a trial put of this member");
      served.trialPut = { isOk: false, sentMs };
    }
  }
}
