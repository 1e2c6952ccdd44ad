import { SWITCHOVER_ANNOTATION } from "../../../api/src/labels.ts";
import type { Spec, Status } from "../../../crds/src/index.ts";
import {
  canTakeOver,
  isCanary,
  isFollowing,
  presumedPrimary,
  type Member,
} from "../members/member.ts";
import { nothing, wait, type Action } from "./action.ts";
import { describeMember, roleText, sentences } from "./conditions/member-text.ts";

type Requested = NonNullable<Spec["switchover"]>;
type Completed = NonNullable<Status["switchover"]>;

/**
 * The lag up to which a standby counts as caught up. The operator measures only once per second.
 */
export const CAUGHT_UP_SECONDS = 2;

/**
 * Whether the member's node is Ready and not being drained. Such a node keeps its pods, and
 * Services lead to them.
 */
export function isOnGoodNode({ nodeDrained, nodeNotReady }: Member): boolean {
  return nodeDrained === undefined && !nodeNotReady;
}

/**
 * Returns the best standby to switch over to, or undefined if none qualifies. It must be able to
 * take over, be on a good node, lag by at most `maxLagSeconds`, and pass `isAllowed`. It must not
 * be a canary that would remove files from the log because of its `exclude` setting. The target of
 * a running switchover counts as having no lag.
 *
 * The preferences are, in order: no failed switchover, not a canary, no errors, caught up, and the
 * best `placementRank`.
 */
export function bestTarget(
  members: readonly Member[],
  maxLagSeconds: number,
  isAllowed: (member: Member) => boolean = () => true,
): Member | undefined {
  // A running switchover keeps its target, which falls behind while it downloads the checkpoint.
  const asked = presumedPrimary(members)?.pod.metadata?.annotations?.[SWITCHOVER_ANNOTATION];
  const lag = ({ name, lagSeconds = Infinity }: Member): number =>
    name === asked ? 0 : lagSeconds;

  return members
    .filter((each) => canTakeOver(each) && isOnGoodNode(each) && isAllowed(each))
    .filter((each) => lag(each) <= maxLagSeconds && !needsConsent(each))
    .toSorted(
      (a, b) =>
        Number(a.hasFailedSwitchover ?? false) - Number(b.hasFailedSwitchover ?? false) ||
        Number(isCanary(a)) - Number(isCanary(b)) ||
        Number(a.hasError) - Number(b.hasError) ||
        Math.max(lag(a), CAUGHT_UP_SECONDS) - Math.max(lag(b), CAUGHT_UP_SECONDS) ||
        (a.placementRank ?? 0) - (b.placementRank ?? 0) ||
        lag(a) - lag(b) ||
        a.ordinal - b.ordinal,
    )[0];
}

/**
 * Returns whether the member is a canary whose `exclude` setting matches replicated files. As
 * primary it would remove them from the log, which only a person may decide.
 */
function needsConsent(member: Member): boolean {
  return isCanary(member) && (member.report?.excludedFiles ?? []).length > 0;
}

/**
 * Chooses the action for the switchover that a user has requested in the spec: start it, or say why
 * it must wait.
 */
export function requestedSwitchover(
  members: readonly Member[],
  request: { readonly target: string; readonly maxLagSeconds: number } | undefined,
  replicas: number,
): Action {
  if (request === undefined) return nothing;
  const { target, maxLagSeconds } = request;
  const primary = presumedPrimary(members);
  if (primary?.name === target) return nothing;

  const member = members.find(({ name }) => name === target);
  const goal = `Waiting to switch over to ${target}`;
  if (member === undefined) {
    return isExpectedPodName(target, members, replicas)
      ? wait("SwitchingOver", `${goal}, because its pod doesn't exist yet.`)
      : wait(
          "ChangeBlocked",
          `Can't switch over to ${target}, because no pod of this cluster has that name. Correct or remove spec.switchover.`,
        );
  }

  if (primary === undefined) return wait("SwitchingOver", `${goal}, because there is no primary.`);
  if (member.deleting) return wait("SwitchingOver", `${goal}, because it is being deleted.`);
  if (!isFollowing(member)) {
    return wait("SwitchingOver", `${goal}, because it ${roleText(member.role)}.`);
  }
  if ((member.lagSeconds ?? 0) > maxLagSeconds) {
    return wait(
      "SwitchingOver",
      `${goal}, because it is ${member.lagSeconds} s behind. switchover.maxLag allows ${maxLagSeconds} s.`,
    );
  }
  if (!canTakeOver(member)) return wait("SwitchingOver", sentences([goal, describeMember(member)]));
  // Without the primary's report there is no lag, but the target has just read the log to its end.
  if (member.lagSeconds === undefined && !primary.maybePrimary) {
    return wait("SwitchingOver", `${goal}, because its replication lag is not known yet.`);
  }

  return {
    type: "Switchover",
    target,
    message: `Switching over to ${target}, as requested in spec.switchover.`,
  };
}

/**
 * Returns whether `target` is the name of a pod that the cluster should have with `replicas`
 * members. Before the first pod exists, every name counts.
 */
function isExpectedPodName(target: string, [first]: readonly Member[], replicas: number): boolean {
  if (first === undefined) return true;
  const prefix = first.name.replace(/\d+$/, "");
  return Array.from({ length: replicas }, (_, ordinal) => `${prefix}${ordinal}`).includes(target);
}

/** Returns `spec.switchover`, or undefined if the status records that it has already ended. */
export function pendingSwitchover({
  spec,
  status,
}: {
  readonly spec: Pick<Spec, "switchover">;
  readonly status?: Pick<Status, "switchover">;
}): Requested | undefined {
  const { switchover } = spec;
  return switchover !== undefined && isSame(switchover, status?.switchover)
    ? undefined
    : switchover;
}

/**
 * Builds `status.switchover`, the record that the requested switchover has succeeded or failed. The
 * record keeps the operator from switching back after a later failover. Returns undefined if there
 * is no request, or it is still pending. `primary` is the member whose master serves.
 */
export function completedSwitchover(
  requested: Requested | undefined,
  completed: Completed | undefined,
  { primary, error }: { readonly primary: string | undefined; readonly error?: string | undefined },
  nowMs: number,
): Completed | undefined {
  if (requested === undefined) return undefined;
  if (isSame(requested, completed)) return completed;
  if (primary !== requested.target && error === undefined) return undefined;
  const { target, requestedAt } = requested;
  return {
    target,
    ...(requestedAt === undefined ? {} : { requestedAt }),
    time: new Date(nowMs).toISOString(),
    ...(error === undefined ? {} : { error }),
  };
}

/** Returns whether `completed` is the record of this request. */
function isSame({ target, requestedAt }: Requested, completed: Completed | undefined): boolean {
  return completed?.target === target && completed.requestedAt === requestedAt;
}
