import { downtimeMs } from "../../../api/src/takeover.ts";
import {
  findCondition,
  type Condition,
  type Reason,
  type Status,
} from "../../../crds/src/index.ts";
import { canonical } from "../base/digest.ts";
import type { RecordedEvent } from "../kube/event-recorder.ts";
import { runEvents } from "./backups/run-state.ts";
import { causeText, isUnplanned } from "./failover.ts";

/**
 * Classifies how much two statuses differ. `Slots` means that only the progress of the log differs,
 * which changes all the time and needs no immediate update.
 */
export function statusChangeOf(
  before: Status | undefined,
  after: Status,
): "Nothing" | "Slots" | "Significant" {
  if (before === undefined) return "Significant";
  if (textOf(withoutSlots(before)) !== textOf(withoutSlots(after))) return "Significant";
  return textOf(before) === textOf(after) ? "Nothing" : "Slots";
}

/** Returns the status without the fields that advance with the log: slots, snapshot, member lag. */
function withoutSlots({ durable: _durable, lastSnapshot: _snapshot, ...rest }: Status): object {
  return {
    ...rest,
    members: rest.members?.map(({ slot: _slot, lagSeconds: _lag, ...member }) => member),
  };
}

/** Serializes a value as JSON that doesn't depend on the order of its keys. */
function textOf(value: unknown): string {
  return JSON.stringify(canonical(value));
}

/**
 * The reasons that are worth an event. Others change often, are shown by an event of the step that
 * the operator took, or quote a member's error, whose text may change with every status.
 */
const WARNINGS: ReadonlySet<string> = new Set<Reason>([
  "DrainBlocked",
  "ChangeBlocked",
  "PoorPlacement",
  "SpecNotApplied",
  "RolloutFailed",
  "MemberHalted",
  "OutOfMemory",
  "ResourceRefused",
]);

/** Lists the Kubernetes events to record when the status changes from `before` to `after`. */
export function eventsOf(before: Status | undefined, after: Status): readonly RecordedEvent[] {
  const changed = (after.conditions ?? []).filter(({ type, reason, message }) => {
    const was = before?.conditions?.find((each) => each.type === type);
    if (was?.reason !== reason) return WARNINGS.has(reason);
    // A blocked change may quote a member's error. A new text of that error is not worth an event.
    const isQuote =
      reason === ("ChangeBlocked" satisfies Reason) && errorsOf(before) !== errorsOf(after);
    return WARNINGS.has(reason) && was.message !== message && !isQuote;
  });

  return [
    ...changed.map(warning),
    ...bucketEvents(before, after),
    ...undoEvents(before, after),
    ...newPrimaryEvents(before, after),
    ...servingEvents(before, after),
    ...missingDataEvents(before, after),
    ...successorEvents(before, after),
    ...runEvents(before, after),
  ];
}

/** Returns the error messages of all members as one string, for comparison. */
function errorsOf(status: Status | undefined): string {
  return textOf((status?.members ?? []).flatMap(({ message }) => message ?? []));
}

function warning({ reason, message }: Condition): RecordedEvent {
  return { type: "Warning", reason, message };
}

/**
 * Returns an event if an outage of the bucket has begun or ended. There is none in between,
 * although the condition's message changes.
 */
function bucketEvents(before: Status | undefined, after: Status): readonly RecordedEvent[] {
  const [was, is] = [before, after].map((each) => findCondition(each, "BucketReachable"));
  if (is?.status === "False" && was?.status !== "False") return [warning(is)];
  if (is?.status !== "True" || was?.status !== "False") return [];
  const message = `The bucket is reachable again. ${is.message}`;
  return [{ type: "Normal", reason: "BucketReachable", message }];
}

/** Returns a warning event if the reason of `Ready` became `WaitingForTails` or `HistoryLost`. */
function missingDataEvents(before: Status | undefined, after: Status): readonly RecordedEvent[] {
  const [was, is] = [before, after].map((each) => findCondition(each, "Ready"));
  const waits = is?.reason === "WaitingForTails" || is?.reason === "HistoryLost";
  return waits && was?.reason !== is.reason ? [warning(is)] : [];
}

/**
 * Returns an event if the successor has changed, become impaired or recovered. A missing successor
 * causes no event, because every new primary lacks one for a moment.
 */
function successorEvents(before: Status | undefined, after: Status): readonly RecordedEvent[] {
  const [was, is] = [before, after].map((each) => findCondition(each, "SuccessorReady"));
  if (is?.reason !== "AsExpected" && is?.reason !== "SuccessorImpaired") return [];
  if (is.reason === was?.reason && after.successor?.member === before?.successor?.member) return [];
  const named: RecordedEvent = { type: "Normal", reason: "SuccessorNamed", message: is.message };
  return [is.status === "True" ? named : warning(is)];
}

/** Returns an event if the status has a new restore in place. */
function undoEvents(before: Status | undefined, after: Status): readonly RecordedEvent[] {
  const { lastUndo: undo } = after;
  if (undo === undefined || undo.time === before?.lastUndo?.time) return [];
  const { time, fromSlot, to } = undo;
  const message = `Restored in place from slot ${fromSlot} to ${to}, at ${time}. To revert this, restore to slot ${fromSlot}.`;
  return [{ type: "Normal", reason: "RestoredInPlace", message }];
}

/** Returns an event if there is a primary in a new epoch. An unplanned failover is a warning. */
function newPrimaryEvents(before: Status | undefined, after: Status): readonly RecordedEvent[] {
  const { primary, epoch, lastFailover } = after;
  const lastEpoch = Math.max(before?.epoch ?? 0, before?.lastFailover?.epoch ?? 0);
  if (primary === undefined || epoch === undefined || epoch <= lastEpoch) return [];

  const reason = "PrimaryChanged";
  if (lastFailover?.epoch !== epoch) {
    return [{ type: "Normal", reason, message: `${primary} is primary in epoch ${epoch}.` }];
  }
  const { from } = lastFailover;
  const change =
    from === undefined || from === primary ? "is primary" : `took over from ${from} as primary`;
  return [
    {
      type: isUnplanned(lastFailover) ? "Warning" : "Normal",
      reason,
      message: `${primary} ${change} in epoch ${epoch}, because ${causeText(lastFailover)}.`,
    },
  ];
}

/** Returns an event with the downtime, once the Service has a new primary as its endpoint. */
function servingEvents(before: Status | undefined, after: Status): readonly RecordedEvent[] {
  const [was, is] = [before, after].map((each) => {
    const { lastFailover: failover } = each ?? {};
    return failover?.milliseconds["service"] === undefined ? undefined : failover;
  });
  if (is === undefined || is.epoch === was?.epoch || is.cause === "EmptyHistory") return [];
  const seconds = (downtimeMs(is.milliseconds) / 1000).toFixed(1);
  const message = `The Service leads to ${is.to}. The change of the primary took ${seconds} s.`;
  return [{ type: "Normal", reason: "PrimaryServing", message }];
}
