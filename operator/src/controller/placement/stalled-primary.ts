import { TRY_PUT_ANNOTATION } from "../../../../api/src/labels.ts";
import { bucketFailure, problemOf } from "../../../../api/src/problems.ts";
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
import { forcedFailoverText, logReadSeconds, readsLog } from "../conditions/bucket-reachable.ts";
import { hungPorts } from "../conditions/outage.ts";
import { masterStartOf } from "../master-start.ts";
import { bestTarget } from "../switchover.ts";

// The operator replaces a primary that alone takes no writes (docs/decisions/0057).

/** After an outage of the whole bucket, the primary's next attempt ends within this time. */
const WAIT_SECONDS_MIN = 15;
const TRIAL_EVERY_MS = 3000;

/** Failures of a path add up unless it works for `forgetMs` in between. A master's pauses don't. */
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
  /** Monotonic, like the times of the timer. */
  readonly nowMs: number;
}

export interface StallTimer {
  readonly symptom: keyof typeof SYMPTOMS;
  readonly epoch: number;
  /** Undefined while the symptom is absent. */
  readonly sinceMs: number | undefined;
  readonly seenMs: number;
  readonly totalMs: number;
}

export interface StallStep {
  /** For the next call. */
  readonly timer?: StallTimer;
  /** Undefined: the other steps may continue. */
  readonly action?: Action;
  /** The replacement starts once the status has it, so that a restarted operator knows of it. */
  readonly replacement?: Status["replacement"];
}

/**
 * Decides when to replace a primary that keeps its lease but can't serve, while a standby could.
 * Call it once in each reconciliation, with the timer of the previous step.
 */
export function replaceStalledPrimary(facts: StallFacts, before?: StallTimer): StallStep {
  const { cluster, members, requested, nowMs } = facts;
  const primary = presumedPrimary(members) ?? members.find(startsAsPrimary);
  const symptom = primary && symptomOf(primary, facts);
  if (primary === undefined || symptom === undefined) {
    const isKept = before && nowMs - before.seenMs < SYMPTOMS[before.symptom].forgetMs;
    return isKept === true ? { timer: { ...before, sinceMs: undefined } } : {};
  }
  const witness = witnessOf(facts, symptom === "NoBucket");
  // The failure may not be the primary's alone, so none of its time counts.
  if (witness === undefined) return {};
  const epoch = newestEpoch(members);
  const last = before?.symptom === symptom && before.epoch === epoch ? before : undefined;
  const sinceMs = last?.sinceMs ?? nowMs;
  const totalMs = (last?.totalMs ?? 0) + (last?.sinceMs === undefined ? 0 : nowMs - last.seenMs);
  const timer = { symptom, epoch, sinceMs, seenMs: nowMs, totalMs };
  const isRequested = witness.name === requested;
  const state = `${primary.name} ${SYMPTOMS[symptom].text}, and ${witness.name} can take over`;
  if (symptom === "NoBucket" && !losesNoWrite(primary, facts)) {
    const message = `${state}, but a switchover needs the bucket. ${forcedFailoverText(primary)}`;
    return isRequested ? { action: wait("ChangeBlocked", message) } : {};
  }
  const recorded = cluster.status?.replacement;
  if (!isRequested && recorded !== undefined && recorded.epoch !== epoch) return {};
  // Waiting as long as the cure takes at most doubles the outage.
  const runningSeconds = Math.floor(
    ((primary.report?.masterStart?.elapsedMs ?? 0) - totalMs) / 1000,
  );
  const startSeconds = Math.max(masterStartOf(facts)?.lastSeconds ?? 0, runningSeconds);
  // After a short failure of the bucket, a person's request can still be a clean switchover.
  const requestedSeconds = symptom === "NoBucket" ? WAIT_SECONDS_MIN : 0;
  const seconds = isRequested ? requestedSeconds : Math.max(WAIT_SECONDS_MIN, startSeconds);
  // A sidecar of version 0.1 tries no put.
  const trial = symptom === "NoBucket" ? witness.report?.trialPut : undefined;
  const provenSeconds = trial ? (trial.secondsAgo ?? Infinity) : logReadSeconds(witness);
  const isProven = provenSeconds * 1000 < nowMs - sinceMs;
  const waiting = wait("Updating", `${state}. It is replaced if that lasts for ${seconds} s.`);
  if (totalMs < seconds * 1000 || !isProven) return { timer, action: waiting };
  if (!isRequested && recorded === undefined)
    return { timer, action: waiting, replacement: { member: primary.name, epoch, symptom } };
  if (symptom !== "NoBucket") {
    const message = `${state}. Switching over.`;
    return { timer, action: { type: "Switchover", target: witness.name, message } };
  }
  // It keeps the Lease while it tries to upload. Without a kubelet, it stops once its pod is gone.
  const graceSeconds = primary.nodeFailure === undefined ? 1 : 0;
  const message = `${state}. Replacing the pod of ${primary.name}.`;
  return { timer, action: { type: "DeletePod", pod: primary.name, graceSeconds, message } };
}

/** While the primary's requests to the bucket fail, asks the standbys whether their puts succeed. */
export async function requestTrialPuts(
  { cluster, members, nowMs }: Omit<StallFacts, "requested">,
  writer: Pick<Writer, "patch">,
): Promise<void> {
  const primary = presumedPrimary(members) ?? members.find(startsAsPrimary);
  if (bucketFailure(primary?.report?.problems) === undefined) return;
  const value = String(Math.floor(nowMs / TRIAL_EVERY_MS));
  for (const { pod } of members.filter((each) => canTakeOver(each) && readsLog(each, cluster)))
    if (pod.metadata?.annotations?.[TRY_PUT_ANNOTATION] !== value)
      await writer.patch(pod, { metadata: { annotations: { [TRY_PUT_ANNOTATION]: value } } });
}

function symptomOf(primary: Member, facts: StallFacts): StallTimer["symptom"] | undefined {
  const { report } = primary;
  if (report === undefined)
    return isCutOff(primary, facts.members) && isThirdObserver(primary, facts)
      ? "Unreachable"
      : undefined;
  // A start that waits for the bucket has no limit of its own.
  if (bucketFailure(report.problems) !== undefined) return "NoBucket";
  if (report.masterStart?.elapsedMs !== undefined) return undefined;
  // The member acts on a failing health check itself, with the limits of `spec.health`.
  if (problemOf(report.problems, "Master") !== undefined) return undefined;
  if (isSeenOnlyLocally(primary, facts.members, facts.operatorNode)) return "Unreachable";
  // Some masters open their port long before they serve.
  const hasServed = (port: number): boolean => report.serving?.usedPorts?.includes(port) === true;
  return hungPorts(facts, primary).some(hasServed) ? "NotAccepting" : undefined;
}

/** A master that starts has no proof yet, but the member knows if its last run left a doubt. */
function losesNoWrite(primary: Member, { cluster }: StallFacts): boolean {
  if (writesWait(primary)) return true;
  const { state = "Unknown" } = primary.report?.acknowledgedWrites ?? {};
  return startsAsPrimary(primary) && cluster.spec.durability !== "Async" && state === "Unknown";
}

/** If the operator reaches only pods on its own node, that node may be the one that is cut off. */
function isThirdObserver(primary: Member, { members, operatorNode }: StallFacts): boolean {
  if (operatorNode === undefined || primary.pod.spec?.nodeName === operatorNode) return true;
  return reachesOtherNode(members, operatorNode);
}

function witnessOf(
  { cluster, members, requested }: StallFacts,
  needsPut: boolean,
): Member | undefined {
  const fit = members.filter((one) => canTakeOver(one) && !one.hasError && readsLog(one, cluster));
  // One member's put says more than the reads of those that try none.
  const isTried = needsPut && fit.some(({ report }) => report?.trialPut?.isOk !== undefined);
  const all = fit.filter(({ report }) => !isTried || report?.trialPut?.isOk === true);
  return (
    all.find(({ name }) => name === requested) ??
    bestTarget(all, Infinity) ??
    // A node that is being drained is better than none.
    all.find((each) => !isCanary(each))
  );
}
