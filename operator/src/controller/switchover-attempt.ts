import { REFUSED_ANNOTATION } from "../../../api/src/labels.ts";
import { firstError } from "../../../api/src/problems.ts";
import type { Status } from "../../../crds/src/index.ts";
import { newestEpoch, presumedPrimary, primaryOf, type Member } from "../members/member.ts";
import { wait, type Action } from "./action.ts";
import type { ClusterState } from "./cluster-state.ts";
import { sentences } from "./conditions/member-text.ts";
import { SETTLE_MS } from "./placement/rebalance.ts";
import { pendingSwitchover } from "./switchover.ts";

// Each switchover interrupts the service, so the operator doesn't repeat one that has failed,
// whichever step asked for it. It remembers each attempt with its target and epoch. The attempt has
// failed if a later epoch has another primary, and a switchover is still needed. The attempts are
// stored in the status, because a drain may evict the operator too.

/** The switchovers that the operator has tried, at most one for each target. */
export type Attempts = NonNullable<Status["switchoverAttempts"]>;
type Facts = Pick<ClusterState, "cluster" | "members">;

/**
 * Returns the switchover attempts that still count. A changed spec or pod template clears one,
 * because it may fix the cause. A recreated pod doesn't, because a failed member recreates its pod
 * anyway.
 */
function validAttempts(attempts: Attempts, { cluster, members }: Facts): Attempts {
  return attempts.filter(
    ({ target, revision, generation }) =>
      generation === (cluster.metadata.generation ?? 0) &&
      members.every((each) => each.name !== target || each.revision === revision),
  );
}

/**
 * Returns the attempts to remember once `action` is carried out. A switchover adds one, and drops
 * those of the current epoch and those to its target or to the current primary. Unless
 * `spec.switchover` is pending, all are forgotten once a target has been primary for ten minutes,
 * or once another member is primary and nothing is left to do. `nowMs` is wall-clock time.
 */
export function attemptsAfter(
  all: Attempts,
  facts: Facts,
  action: Action,
  nowMs: number,
): Attempts {
  const { cluster, members } = facts;
  const attempts = validAttempts(all, facts);
  const primary = primaryOf(members);

  if (action.type === "Switchover") {
    const { target } = action;
    const { generation = 0 } = cluster.metadata;
    const epoch = newestEpoch(members);
    const { revision = "" } = members.find(({ name }) => name === target) ?? {};
    const others = attempts.filter((each) => ![target, primary?.name].includes(each.target));
    return [
      ...others.filter((each) => each.epoch < epoch),
      { target, revision, epoch, generation },
    ];
  }

  if (!primary || pendingSwitchover(cluster)) return attempts;
  if (attempts.every(({ target }) => target !== primary.name)) {
    return action.type === "Nothing" ? [] : attempts;
  }

  // Keep the attempts for a while, because the old primary may return if the target's master fails
  // soon.
  const { since = "", masterStart, isCompletingSwitchover } = primary.report ?? {};
  const isStarting = masterStart?.elapsedMs !== undefined || isCompletingSwitchover === true;
  return isStarting || nowMs - Date.parse(since) < SETTLE_MS ? attempts : [];
}

/**
 * Returns copies of the members, with `hasFailedSwitchover` set on the targets of remembered
 * attempts that are over, because a later epoch has begun. Unless a member reports a handover in
 * the attempt's epoch, that takes two later epochs.
 */
export function withFailedSwitchovers(attempts: Attempts, facts: Facts): readonly Member[] {
  const { members } = facts;
  // Without a handover, the next epoch may only be a restart of the primary.
  const ended = validAttempts(attempts, facts).filter(({ epoch }) => {
    const isHandedOver = members.some(({ report }) => report?.handedOverEpoch === epoch);
    return newestEpoch(members) > epoch + Number(!isHandedOver);
  });
  const names = new Set(ended.map(({ target }) => target));
  return members.map((each) => ({ ...each, hasFailedSwitchover: names.has(each.name) }));
}

/**
 * Returns an error message if the switchover in `spec.switchover` has failed, and otherwise
 * undefined. It has failed if a later epoch has a primary other than the target.
 */
export function requestedSwitchoverError(attempts: Attempts, facts: Facts): string | undefined {
  const { cluster, members } = facts;
  const target = pendingSwitchover(cluster)?.target;
  const primary = presumedPrimary(members);
  const { epoch = Infinity } =
    validAttempts(attempts, facts).find((one) => one.target === target) ?? {};
  if (!primary || primary.name === target || newestEpoch(members) <= epoch) return undefined;

  const cause = firstError(members.find(({ name }) => name === target)?.report?.problems)?.message;
  const what = `${target} did not take over, and ${primary.name} is primary.`;
  return cause === undefined ? what : `${what} ${target} reports: ${cause}`;
}

/**
 * Returns a `Wait` in place of a switchover to a target that has failed before, and otherwise
 * `action`. `bestTarget` chooses such a target only if there is no other.
 */
export function guardRepeat(members: readonly Member[], action: Action): Action {
  const failed = members.filter((each) => each.hasFailedSwitchover).map(({ name }) => name);
  if (action.type !== "Switchover" || !failed.includes(action.target)) return action;
  const command = `kubectl metamaster switchover ${action.target.replace(/-\d+$/, "")} --to ${action.target}`;
  const text = sentences([
    `The switchover to ${failed.join(" and to ")} has failed, so this step is not repeated: ${action.message}`,
    primaryOf(members)?.pod.metadata?.annotations?.[REFUSED_ANNOTATION] ?? "See the target's log",
  ]);
  return wait("ChangeBlocked", `${text} Remove the cause, then run: ${command}`);
}
