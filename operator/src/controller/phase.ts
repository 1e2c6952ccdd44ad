import {
  findCondition,
  reasonRows,
  type Condition,
  type Phase,
  type Reason,
} from "../../../crds/src/index.ts";
import type { ClusterState } from "./cluster-state.ts";
import { isPrimaryLost } from "./conditions/outage.ts";
import { isReady } from "./conditions/ready.ts";
import { HANDOVER_MS_MAX } from "./conditions/switching-over.ts";
import { commandOutage } from "./conditions/unfinished-command.ts";
import { hasHadPrimary } from "./failover.ts";

type State = Pick<
  ClusterState,
  "cluster" | "members" | "replicas" | "nowMs" | "oldSet" | "userServices"
>;

/**
 * Returns the phase, which `kubectl get` shows as STATUS: the worst problem in the conditions, or
 * else what is in progress.
 */
export function phaseOf(conditions: Condition[], state: State): Phase {
  if (findCondition({ conditions }, "Ready")?.reason === "SwitchingOver") return "SwitchingOver";

  const isStarting = commandOutage(state) === undefined && isStartingUp(conditions, state);
  const normal = isStarting ? normalAtStart(conditions, state) : [];
  const present = conditions
    .filter(({ type, reason }) => type === "Ready" || reason !== ("NotObserved" satisfies Reason))
    .map(({ reason }) => reason);
  const [worst] = reasonRows
    .filter(([reason]) => present.includes(reason) && !normal.includes(reason))
    .flatMap(([, { phase }]) => phase ?? []);
  return worst ?? (isStarting ? "Starting" : "Healthy");
}

/**
 * Returns whether the cluster is still starting, after its creation or after a scale to zero. That
 * lasts until all members are ready, or until the cluster stops being Ready.
 */
function isStartingUp(conditions: Condition[], { cluster, members, replicas }: State): boolean {
  const before = cluster.status;
  const wasNew =
    !hasHadPrimary(before) ||
    (["Starting", "ScaledToZero"] satisfies Phase[]).some((phase) => phase === before?.phase);
  return findCondition({ conditions }, "Ready")?.status === "True"
    ? wasNew && members.filter(isReady).length < replicas
    : wasNew && findCondition(before, "Ready")?.status !== "True";
}

/** Lists the condition reasons that are expected while a cluster starts, and so are no problem. */
function normalAtStart(conditions: Condition[], { members, nowMs }: State): Reason[] {
  const normal: Reason[] = ["Updating", "StandbyMissing"];
  if (!isPrimaryLost(members)) normal.push("NoPrimary");
  const electedAt = findCondition({ conditions }, "PrimaryElected")?.lastTransitionTime ?? "";
  if (nowMs - Date.parse(electedAt) < HANDOVER_MS_MAX) {
    normal.push("MasterNotReady", "ServiceMisrouted");
  }
  return normal;
}
