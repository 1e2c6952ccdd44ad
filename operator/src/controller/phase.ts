import type {
  Condition,
  conditionReasons,
  ConditionType,
  Status,
} from "../../../crds/src/index.ts";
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
  "NoPrimary",
  "PrimaryUnreachable",
  "PrimaryPodNotReady",
  "WritesNotDurable",
  "WritesUnprotected",
  "MemberHalted",
  "SpecInvalid",
  "ApplyRejected",
  "PodCreationFailed",
  "MemberFailing",
  "MemberUnreachable",
  "OutOfMemory",
  "VolumeUpdateFailed",
  "StandbyLagging",
  "DrainBlocked",
  "ReplacementBlocked",
  "SwitchoverRefused",
  "SwitchingOver",
  "Updating",
  "Scaling",
  "NoStandby",
  "MembersMissing",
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

/** A planned switchover has no primary for about this long. */
const SWITCHOVER_MS_MAX = 10_000;

/**
 * The column STATUS of `kubectl get`: the worst problem, or else what is in progress, in one word.
 * `before`: the previous status.
 */
export function phaseOf(
  conditions: readonly Condition[],
  before: Status | undefined,
  nowMs: number,
): string {
  const reasons = new Set(conditions.map(wordOf));
  if (before?.phase === "SwitchingOver" && isBetweenPrimaries(conditions, nowMs))
    reasons.delete("NoPrimary");
  const isReady = conditions.some(({ type, status }) => type === "Ready" && status === "True");
  const isNew =
    !hasHadPrimary(before) || before?.phase === "Starting" || before?.phase === "ScaledToZero";
  const isStarting = isNew && !isReady;
  const worst = WORST_FIRST.find(
    (reason) => reasons.has(reason) && !(isStarting && STARTING.has(reason)),
  );
  return worst ?? (isStarting ? "Starting" : "Healthy");
}

function isBetweenPrimaries(conditions: readonly Condition[], nowMs: number): boolean {
  const elected = conditions.find(({ type }) => type === "PrimaryElected");
  const isPlanned = conditions.some(({ reason }) => reason === "SwitchingOver");
  const sinceMs = Date.parse(elected?.lastTransitionTime ?? "");
  return isPlanned && elected?.status === "False" && nowMs - sinceMs < SWITCHOVER_MS_MAX;
}

function wordOf({ type, status, reason }: Condition): string {
  const isUnprotected =
    type === "AcknowledgedWritesDurable" && status === "False" && reason !== "Async";
  return isUnprotected ? "WritesUnprotected" : reason;
}
