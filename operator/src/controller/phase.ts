import type {
  Condition,
  conditionReasons,
  ConditionType,
  Status,
} from "../../../crds/src/index.ts";
import { HANDOVER_MS_MAX } from "./conditions/switching-over.ts";
import { hasHadPrimary } from "./failover.ts";

type Reason = { [T in ConditionType]: keyof (typeof conditionReasons)[T] }[ConditionType];

/** Problems, then what is in progress, then what only needs time. */
const WORST_FIRST: readonly (Reason | "WritesUnprotected")[] = [
  "Deleting",
  "ScaledToZero",
  "ScalingToZero",
  "BucketAccessDenied",
  "BucketUnreachable",
  "LedElsewhere",
  "WaitingForTails",
  "PrimaryNodeLost",
  "NoPrimary",
  "PrimaryUnreachable",
  "MasterNotReady",
  "WrongEndpoint",
  "NoEndpoint",
  "WritesNotDurable",
  "WritesUnprotected",
  "MemberHalted",
  "NodeFailing",
  "SpecInvalid",
  "ApplyRejected",
  "RolloutFailed",
  "ServicePortClosed",
  "PodCreationFailed",
  "VolumeReplacementStopped",
  "MemberFailing",
  "MemberUnreachable",
  "OutOfMemory",
  "VolumeUpdateFailed",
  "StandbyLagging",
  "DrainBlocked",
  "ReplacementBlocked",
  "SwitchoverRefused",
  "UpdatePaused",
  "SwitchingOver",
  "Updating",
  "Scaling",
  "NoStandby",
  "MembersMissing",
  "PeerPortBlocked",
  "BarriersWaitForBucket",
  "Reloading",
  "Resizing",
  "RecentFailover",
];
/** Normal while a cluster starts. */
const STARTING: ReadonlySet<string> = new Set([
  "NoPrimary",
  "Scaling",
  "NoStandby",
  "MembersMissing",
]);

/** Normal for a short time after the first election. */
const UNSERVED: ReadonlySet<string> = new Set(["MasterNotReady", "NoEndpoint"]);

/**
 * The column STATUS of `kubectl get`: the worst problem, or else what is in progress, in one word.
 * `before`: the previous status.
 */
export function phaseOf(
  conditions: readonly Condition[],
  before: Status | undefined,
  nowMs: number,
): string {
  const ready = conditions.find(({ type }) => type === "Ready");
  if (ready?.reason === "SwitchingOver") return ready.reason;
  const reasons = new Set(conditions.map(wordOf));
  const isNew =
    !hasHadPrimary(before) || before?.phase === "Starting" || before?.phase === "ScaledToZero";
  const hasFailed =
    ready?.status !== "True" &&
    before?.conditions?.find(({ type }) => type === "Ready")?.status === "True";
  const isStarting = isNew && !hasFailed && ready?.reason !== "AllMembersReady";
  const elected = conditions.find(({ type }) => type === "PrimaryElected");
  const isJustElected = nowMs - Date.parse(elected?.lastTransitionTime ?? "") < HANDOVER_MS_MAX;
  const isNormal = (reason: string): boolean =>
    isStarting && (STARTING.has(reason) || (isJustElected && UNSERVED.has(reason)));
  // Other conditions only know that the primary doesn't answer.
  if (ready?.status === "False") reasons.delete("PrimaryUnreachable");
  const worst = WORST_FIRST.find((reason) => reasons.has(reason) && !isNormal(reason));
  return worst ?? (isStarting ? "Starting" : "Healthy");
}

function wordOf({ type, status, reason }: Condition): string {
  const isUnprotected =
    type === "AcknowledgedWritesDurable" && status === "False" && reason !== "Async";
  return isUnprotected ? "WritesUnprotected" : reason;
}
