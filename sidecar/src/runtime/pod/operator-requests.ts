/** Handles the requests that the operator sends to a member through annotations of its pod. */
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
import { isRefusedForInputs } from "../../member/switchover/switchover-answers.ts";
import type { OwnPod, PodView } from "./own-pod.ts";
import type { PodWatch } from "./pod-watch.ts";

const REASON_LENGTH_MAX = 500;
/** The target of a switchover must replace its pod first. */
const LATER = Symbol("later");

interface SwitchoverDeps {
  readonly member: Member;
  readonly pod: OwnPod;
  /** The pod is deleted after a switchover, and its annotations with it. */
  readonly isPodReplaced: boolean;
  readonly logger: Logger;
}

/** Returns the target in the pod's switchover annotation, or undefined if there is no request. */
export function requestedPrimary({ annotations }: PodView): string | undefined {
  const to = annotations[SWITCHOVER_ANNOTATION];
  return typeof to === "string" ? to : undefined;
}

/**
 * Carries out the switchover to `to` that the pod's annotation requests. On success, returns true
 * and removes the annotation, unless the pod is replaced anyway. It also counts as success if this
 * member stops during the switchover. If `to` is not a standby or the switchover fails, returns
 * false and replaces the annotation with one that gives the reason. It gives none if `to` only has
 * to replace its pod first, so that the operator asks again as soon as that is done.
 */
export async function handleSwitchoverRequest(
  deps: SwitchoverDeps,
  to: string,
  signal: AbortSignal,
): Promise<boolean> {
  const { pod, logger, isPodReplaced } = deps;
  const notStandby = await whyNotStandby(pod, to, signal);
  if (notStandby !== undefined) {
    logger.warn({ to }, `Refused to switch over to ${to}: ${notStandby}`);
  }

  const refused = notStandby ?? (await switchOver(deps, to, signal));
  if (refused === undefined) {
    if (!isPodReplaced) await pod.patch({ annotations: { [SWITCHOVER_ANNOTATION]: null } }, signal);
    return true;
  }

  const reason = refused === LATER ? null : refused.slice(0, REASON_LENGTH_MAX);
  await pod.patch(
    { annotations: { [SWITCHOVER_ANNOTATION]: null, [REFUSED_ANNOTATION]: reason } },
    signal,
  );
  return false;
}

/**
 * Reads the cluster's pods, and returns why the pod `to` is not an available standby, or undefined
 * if it is one. This is checked beforehand, because a switchover stops the master first.
 */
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

/**
 * Runs a switchover to `to`. Returns the error message if it fails, and undefined if it succeeds or
 * this member stops in the meantime.
 */
async function switchOver(
  { member, logger }: SwitchoverDeps,
  to: string,
  signal: AbortSignal,
): Promise<string | typeof LATER | undefined> {
  try {
    logger.info({ to }, `Switching over to ${to}, as this pod's annotation requests`);
    // No timeout is needed, because the new primary gives up a start that makes no progress.
    await member.switchover({ to }, signal);
    return undefined;
  } catch (error) {
    signal.throwIfAborted();
    // With `HoldStart`, this pod is deleted before the new master serves. The operator sees the
    // result.
    if (hasCode(error, "MemberStopped")) return undefined;
    if (isRefusedForInputs(error)) return LATER;
    logger.warn({ err: error, to }, `The switchover to ${to} failed: ${messageOf(error)}`);
    return messageWithHint(error);
  }
}

/** What `answerTrialPuts` uses. */
export interface TrialPutsDeps extends Pick<TaskDeps, "clock" | "logger"> {
  readonly watch: Pick<PodWatch, "views">;
  readonly served: {
    tryPut(signal: AbortSignal): Promise<void>;
    /** The last result. `sentMs` is monotonic. */
    trialPut: { readonly isOk: boolean; readonly sentMs: number } | undefined;
  };
}

/**
 * Sends a trial PUT request to the bucket if the pod has the `try-put` annotation at the start, and
 * whenever that annotation changes or is removed. Stores the result in `trialPut`. Runs until
 * `signal` aborts, and then rejects with its reason.
 *
 * The operator asks while the primary's PUT requests fail, because reads can't show that this
 * member would do better.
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
      logger.warn({ err: error }, "This member's trial PUT request to the bucket failed");
      served.trialPut = { isOk: false, sentMs };
    }
  }
}
