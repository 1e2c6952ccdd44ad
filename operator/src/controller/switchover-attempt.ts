import { REFUSED_ANNOTATION } from "../../../api/src/labels.ts";
import { firstError } from "../../../api/src/problems.ts";
import type { Status } from "../../../crds/src/index.ts";
import { newestEpoch, presumedPrimary, primaryOf, type Member } from "../members/member.ts";
import { wait, type Action } from "./action.ts";
import type { ClusterState } from "./cluster-state.ts";
import { sentences } from "./conditions/member-text.ts";
import { SETTLE_MS } from "./placement/rebalance.ts";
import { pendingSwitchover } from "./switchover.ts";

// Each switchover interrupts the service, so one that has failed is not repeated, whatever its
// reason is (docs/decisions/0081).

export type Attempts = NonNullable<Status["switchoverAttempts"]>;
type Facts = Pick<ClusterState, "cluster" | "members">;

/** A new spec or template may be the remedy. A new pod is none: a failed member replaces its own. */
function current(attempts: Attempts, { cluster, members }: Facts): Attempts {
  return attempts.filter(
    ({ target, revision, generation }) =>
      generation === (cluster.metadata.generation ?? 0) &&
      members.every((each) => each.name !== target || each.revision === revision),
  );
}

/** Returns the attempts to remember once `action` is carried out. `nowMs`: the wall clock. */
export function attemptsAfter(
  all: Attempts,
  facts: Facts,
  action: Action,
  nowMs: number,
): Attempts {
  const { cluster, members } = facts;
  const [attempts, primary] = [current(all, facts), primaryOf(members)];
  if (action.type === "Switchover") {
    const [{ target }, { generation = 0 }, epoch] = [
      action,
      cluster.metadata,
      newestEpoch(members),
    ];
    const { revision = "" } = members.find(({ name }) => name === target) ?? {};
    const others = attempts.filter((each) => ![target, primary?.name].includes(each.target));
    return [
      ...others.filter((each) => each.epoch < epoch),
      { target, revision, epoch, generation },
    ];
  }
  if (!primary || pendingSwitchover(cluster)) return attempts;
  if (attempts.every(({ target }) => target !== primary.name))
    return action.type === "Nothing" ? [] : attempts;
  // If the target's master fails soon, the member that had to leave may return.
  const { since = "", masterStart, isCompletingSwitchover } = primary.report ?? {};
  const isStarting = masterStart?.elapsedMs !== undefined || isCompletingSwitchover === true;
  return isStarting || nowMs - Date.parse(since) < SETTLE_MS ? attempts : [];
}

/** Sets `hasFailedSwitchover` of the members. */
export function withFailures(attempts: Attempts, facts: Facts): readonly Member[] {
  const { members } = facts;
  // Without a handover, the next epoch may only be a restart of the primary.
  const ended = current(attempts, facts).filter(({ epoch }) => {
    const isHandedOver = members.some(({ report }) => report?.handedOverEpoch === epoch);
    return newestEpoch(members) > epoch + Number(!isHandedOver);
  });
  const names = new Set(ended.map(({ target }) => target));
  return members.map((each) => ({ ...each, hasFailedSwitchover: names.has(each.name) }));
}

/** Why the switchover of the spec has failed: a later epoch has another primary than its target. */
export function requestError(attempts: Attempts, facts: Facts): string | undefined {
  const { cluster, members } = facts;
  const [{ target } = {}, primary] = [pendingSwitchover(cluster), presumedPrimary(members)];
  const { epoch = Infinity } = current(attempts, facts).find((one) => one.target === target) ?? {};
  if (!primary || primary.name === target || newestEpoch(members) <= epoch) return undefined;
  const cause = firstError(members.find(({ name }) => name === target)?.report?.problems)?.message;
  const what = `${target} did not take over, and ${primary.name} is primary.`;
  return cause === undefined ? what : `${what} ${target} reports: ${cause}`;
}

/** Holds back a switchover that has failed before. `bestTarget` chooses such a target last. */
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
