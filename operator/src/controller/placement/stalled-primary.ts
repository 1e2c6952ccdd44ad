import { TRY_PUT_ANNOTATION } from "../../../../api/src/labels.ts";
import { bucketFailure, findProblemFrom } from "../../../../api/src/problems.ts";
import type { Status } from "../../../../crds/src/index.ts";
import type { Writer } from "../../kube/writer.ts";
import {
  canTakeOver,
  isCanary,
  isCutOff,
  newestEpoch,
  presumedPrimary,
  startsAsPrimary,
  writesWait,
  type Member,
} from "../../members/member.ts";
import { isSeenOnlyLocally, reachesOtherNode } from "../../members/operator-reach.ts";
import { wait, type Action } from "../action.ts";
import type { ClusterState } from "../cluster-state.ts";
import {
  forcedFailoverText,
  secondsSinceLogRead,
  hasReadLogRecently,
} from "../conditions/bucket-reachable.ts";
import { hungPorts } from "../conditions/outage.ts";
import { masterStartOf } from "../master-start.ts";
import { bestTarget } from "../switchover.ts";

// A primary can keep its Lease and still take no writes, because the Lease only shows that it
// reaches the API server. No standby takes over then. The operator replaces such a "stalled"
// primary, but only if a healthy standby, the "witness", shows that the failure is the primary's
// alone. A primary with tails serves without the bucket, and only its successor decides when to
// replace it for that reason, because no other standby could take over.

/**
 * The shortest wait before the operator replaces a primary on its own. After an outage of the whole
 * bucket, the primary's next request finishes within this time.
 */
const WAIT_SECONDS_MIN = 15;
/** The standbys report a silent primary after 10 s, and the operator reads that soon afterwards. */
const FRESH_SILENCE_SECONDS = 25;
const TRIAL_EVERY_MS = 3000;

/**
 * The ways in which a primary can stall. Network failures add up, unless the network works for
 * `forgetMs` in between. Pauses of the master don't add up.
 */
const SYMPTOMS = {
  NoBucket: { text: "can't reach the bucket", forgetMs: 60_000 },
  NotAccepting: { text: "accepts no connections", forgetMs: 0 },
  Unreachable: { text: "can't be reached from other nodes", forgetMs: 60_000 },
} as const;

export interface StallFacts extends Pick<
  ClusterState,
  "cluster" | "members" | "slices" | "operatorNode"
> {
  /** The target of a pending `spec.switchover`. */
  readonly requested: string | undefined;
  /** The current monotonic time. The timer uses the same clock. */
  readonly nowMs: number;
}

/** Measures how long the primary of one epoch has had a symptom. */
export interface StallTimer {
  readonly symptom: keyof typeof SYMPTOMS;
  readonly epoch: number;
  /** Since when the symptom has lasted without a break. Undefined while it is absent. */
  readonly sinceMs: number | undefined;
  /** When the symptom was last seen. */
  readonly seenMs: number;
  /** How long the symptom has lasted in total, without the breaks. */
  readonly totalMs: number;
}

export interface StallStep {
  /** The timer to pass to the next call. */
  readonly timer?: StallTimer;
  /** What to do about the primary. If it is undefined, the other steps may continue. */
  readonly action?: Action;
  /**
   * The record that the status must have before the replacement starts, so that a restarted
   * operator knows of it.
   */
  readonly replacement?: Status["replacement"];
}

/** A stalled primary, and the standby that could replace it. */
interface Stall {
  readonly primary: Member;
  readonly witness: Member;
  /** True if a person has requested a switchover to the witness. */
  readonly isRequested: boolean;
  readonly timer: StallTimer & { readonly sinceMs: number };
}

/**
 * Decides when to replace a primary that keeps its lease but can't serve, while a standby could. It
 * changes nothing itself. The returned action, if any, is a `Wait`, a switchover, or the deletion
 * of the pod of a primary that can't reach the bucket. It never chooses that deletion if
 * acknowledged writes could be lost. Unless a person has requested the switchover, it replaces no
 * primary while the status records the replacement of an earlier one. Call it once in each
 * reconciliation, with the timer that the previous call returned.
 */
export function replaceStalledPrimary(facts: StallFacts, before?: StallTimer): StallStep {
  const { members, requested, nowMs } = facts;
  const primary = presumedPrimary(members) ?? members.find(startsAsPrimary);
  const symptom = primary && symptomOf(primary, facts);
  if (primary === undefined || symptom === undefined) return stepWithoutSymptom(before, nowMs);

  const witness = witnessOf(facts, symptom === "NoBucket");
  // The failure may not be the primary's alone, so none of its time counts.
  if (witness === undefined) return {};

  const timer = advancedTimer(before, symptom, facts);
  const stall = { primary, witness, timer, isRequested: witness.name === requested };
  return chooseStep(stall, secondsToWait(stall, facts), facts);
}

/** Returns a step without an action. It keeps the timer, paused, for the symptom's `forgetMs`. */
function stepWithoutSymptom(before: StallTimer | undefined, nowMs: number): StallStep {
  const isKept = before !== undefined && nowMs - before.seenMs < SYMPTOMS[before.symptom].forgetMs;
  return isKept ? { timer: { ...before, sinceMs: undefined } } : {};
}

/** Returns the timer after `symptom` was seen now. A new symptom or epoch restarts it at zero. */
function advancedTimer(
  before: StallTimer | undefined,
  symptom: StallTimer["symptom"],
  { members, nowMs }: StallFacts,
): Stall["timer"] {
  const epoch = newestEpoch(members);
  const last = before?.symptom === symptom && before.epoch === epoch ? before : undefined;
  const sinceMs = last?.sinceMs ?? nowMs;
  const addedMs = last?.sinceMs === undefined ? 0 : nowMs - last.seenMs;
  const totalMs = last === undefined ? earlierMs(symptom, members) : last.totalMs + addedMs;
  return { symptom, epoch, sinceMs, seenMs: nowMs, totalMs };
}

/**
 * Returns for how long a symptom that the operator sees for the first time has lasted already.
 *
 * That is known if the primary is silent to the operator too, and the standbys have only just lost
 * it. A standby's long silence may have had another cause, such as its own network or a firewall.
 */
function earlierMs(symptom: StallTimer["symptom"], members: readonly Member[]): number {
  if (symptom !== "Unreachable" || presumedPrimary(members)?.report !== undefined) return 0;
  const seconds = Math.min(
    ...members.flatMap(({ report }) => report?.successor?.problem?.seconds ?? []),
  );
  return seconds <= FRESH_SILENCE_SECONDS ? 1000 * seconds : 0;
}

/** Returns how long the symptom must last in total before the primary is replaced. */
function secondsToWait({ primary, timer, isRequested }: Stall, facts: StallFacts): number {
  // After a short failure of the bucket, a person's request can still be a clean switchover.
  if (isRequested) return timer.symptom === "NoBucket" ? WAIT_SECONDS_MIN : 0;

  // A replacement costs one start of the master. Waiting that long at most doubles the outage.
  const elapsedMs = primary.report?.masterStart?.elapsedMs ?? 0;
  const currentStartSeconds = Math.floor((elapsedMs - timer.totalMs) / 1000);
  const lastStartSeconds = masterStartOf(facts)?.lastSeconds ?? 0;
  return Math.max(WAIT_SECONDS_MIN, lastStartSeconds, currentStartSeconds);
}

/**
 * Chooses what to do about a stalled primary: leave it alone, wait until the symptom has lasted for
 * `seconds`, have the status record the replacement, or replace it.
 */
function chooseStep(stall: Stall, seconds: number, facts: StallFacts): StallStep {
  const { primary, witness, timer, isRequested } = stall;
  const { symptom, epoch, totalMs } = timer;
  const state = `${primary.name} ${SYMPTOMS[symptom].text}, and ${witness.name} can take over`;
  if (symptom === "NoBucket" && !losesNoWrite(primary, facts)) {
    const message = `${state}, but a switchover needs the bucket. ${forcedFailoverText(primary)}`;
    return isRequested ? { action: wait("ChangeBlocked", message) } : {};
  }

  // An earlier primary was replaced recently, and that hasn't helped.
  const recorded = facts.cluster.status?.replacement;
  if (!isRequested && recorded !== undefined && recorded.epoch !== epoch) return {};

  const waiting = wait(
    "Updating",
    `${state}. The primary is replaced if that lasts for ${seconds} s.`,
  );
  if (totalMs < seconds * 1000 || !hasWitnessReachedBucket(stall, facts.nowMs)) {
    return { timer, action: waiting };
  }
  if (!isRequested && recorded === undefined) {
    return { timer, action: waiting, replacement: { member: primary.name, epoch, symptom } };
  }
  return { timer, action: replacementAction(stall, state) };
}

/**
 * Returns whether the witness has reached the bucket since the primary's symptom last began. If the
 * primary can't reach the bucket, only a trial PUT request counts, because reads may still work.
 */
function hasWitnessReachedBucket({ witness, timer }: Stall, nowMs: number): boolean {
  const secondsAgo =
    timer.symptom === "NoBucket"
      ? (witness.report?.trialPut?.secondsAgo ?? Infinity)
      : secondsSinceLogRead(witness);
  return secondsAgo * 1000 < nowMs - timer.sinceMs;
}

/**
 * Builds the action that replaces a stalled primary: a switchover, or the deletion of its pod if it
 * can't reach the bucket. `state` is the first sentence of the message.
 */
function replacementAction({ primary, witness, timer }: Stall, state: string): Action {
  if (timer.symptom !== "NoBucket") {
    return { type: "Switchover", target: witness.name, message: `${state}. Switching over.` };
  }

  // The grace period is short, because the primary keeps the Lease while it tries to upload.
  // Without a kubelet, it stops once its pod is gone.
  const graceSeconds = primary.nodeFailure === undefined ? 1 : 0;
  const message = `${state}. Replacing the pod of ${primary.name}.`;
  return { type: "DeletePod", pod: primary.name, graceSeconds, message };
}

/**
 * Annotates the pods of the standbys that can take over and have read the log recently, so that
 * each tries a PUT request, at most every 3 s. It does so only while the requests of a primary
 * without tails to the bucket fail. The standbys report the results.
 */
export async function requestTrialPuts(
  { cluster, members, nowMs }: Omit<StallFacts, "requested">,
  writer: Pick<Writer, "patch">,
): Promise<void> {
  const primary = presumedPrimary(members) ?? members.find(startsAsPrimary);
  if (primary === undefined || !isStoppedByBucket(primary)) return;
  const value = String(Math.floor(nowMs / TRIAL_EVERY_MS));
  for (const { pod } of members.filter(
    (each) => canTakeOver(each) && hasReadLogRecently(each, cluster),
  )) {
    if (pod.metadata?.annotations?.[TRY_PUT_ANNOTATION] !== value) {
      await writer.patch(pod, { metadata: { annotations: { [TRY_PUT_ANNOTATION]: value } } });
    }
  }
}

/** Returns whether the primary can't reach the bucket, and has no tails to take its writes. */
function isStoppedByBucket({ report }: Member): boolean {
  return bucketFailure(report?.problems) !== undefined && report?.successor?.hasTails !== true;
}

/**
 * Returns how the primary is stalled, or undefined if it has no symptom for the operator to act on.
 */
function symptomOf(primary: Member, facts: StallFacts): StallTimer["symptom"] | undefined {
  const { report } = primary;
  if (report === undefined) {
    return isCutOff(primary, facts.members) && isThirdObserver(primary, facts)
      ? "Unreachable"
      : undefined;
  }

  // This also applies during a start, which would wait for the bucket without a time limit.
  if (isStoppedByBucket(primary)) return "NoBucket";
  if (report.masterStart?.elapsedMs !== undefined) return undefined;
  // The member acts on a failing health check itself, with the limits of `spec.health`.
  if (findProblemFrom(report.problems, "Master") !== undefined) return undefined;
  if (isSeenOnlyLocally(primary, facts.members, facts.operatorNode)) return "Unreachable";

  // Some masters open their port long before they serve.
  const hasServed = (port: number): boolean => report.serving?.usedPorts?.includes(port) === true;
  return hungPorts(facts, primary).some(hasServed) ? "NotAccepting" : undefined;
}

/**
 * Returns whether the primary's pod can be deleted without losing an acknowledged write. A master
 * that is starting has not yet shown that its writes are protected, but its member would report any
 * doubt from the last run.
 */
function losesNoWrite(primary: Member, { cluster }: StallFacts): boolean {
  if (writesWait(primary)) return true;
  const { state = "Unknown" } = primary.report?.acknowledgedWrites ?? {};
  return startsAsPrimary(primary) && cluster.spec.durability !== "Async" && state === "Unknown";
}

/**
 * Returns whether the operator can trust its own failure to reach the primary. If the primary is on
 * another node, and the operator reaches only pods on its own node, then the operator may be the
 * one that is cut off.
 */
function isThirdObserver(primary: Member, { members, operatorNode }: StallFacts): boolean {
  if (operatorNode === undefined || primary.pod.spec?.nodeName === operatorNode) return true;
  return reachesOtherNode(members, operatorNode);
}

/**
 * Returns a healthy standby that reads the log and could replace the primary, preferably the
 * requested one, or undefined. With `needsPut`, its trial PUT request must have succeeded, unless
 * no standby has tried one yet.
 */
function witnessOf(
  { cluster, members, requested }: StallFacts,
  needsPut: boolean,
): Member | undefined {
  const fit = members.filter(
    (one) => canTakeOver(one) && !one.hasError && hasReadLogRecently(one, cluster),
  );
  // One member's PUT request says more than the reads of members that have not tried one.
  const isTried = needsPut && fit.some(({ report }) => report?.trialPut?.isOk !== undefined);
  const all = fit.filter(({ report }) => !isTried || report?.trialPut?.isOk === true);
  return (
    all.find(({ name }) => name === requested) ??
    bestTarget(all, Infinity) ??
    // A node that is being drained is better than none.
    all.find((each) => !isCanary(each))
  );
}
