import { SIDECAR_CONTAINER } from "../../../../crds/src/index.ts";
import { secondsOf } from "../../base/duration.ts";
import {
  onlyCheckpointsFail,
  primaryOf,
  unreachablePrimary,
  type Member,
} from "../../members/member.ts";
import type { ClusterState } from "../cluster-state.ts";
import type { ConditionValue } from "./condition.ts";
import {
  describeMember,
  describeUnreachablePrimary,
  explain,
  reportsError,
  sentences,
} from "./member-text.ts";
import { standbyCount } from "./ready.ts";
import { noPrimaryReason } from "./switching-over.ts";

export function replicating(state: ClusterState): ConditionValue<"Replicating"> {
  const { cluster, members, replicas } = state;
  const primary = primaryOf(members);
  const unreachable = unreachablePrimary(members);
  if (unreachable !== undefined) {
    const message = describeUnreachablePrimary(unreachable);
    return { status: "Unknown", reason: "PrimaryUnreachable", message };
  }
  if (primary === undefined)
    return { status: "False", reason: noPrimaryReason(state), message: "There is no primary." };
  const { ship, bucketError } = primary.report ?? {};
  const error = ship?.lastError ?? bucketError;
  if (error !== undefined && !onlyCheckpointsFail(primary))
    return { status: "False", reason: "WritesNotDurable", message: `${primary.name}: ${error}` };
  const standbys = members.filter(({ role }) => role === "Standby");
  const wanted = Math.max(0, replicas - 1);
  if (standbys.length === 0 && wanted > 0)
    return { status: "False", reason: "NoStandby", message: noStandby(primary, members) };
  const lagging = standbys.filter(
    (each) => lagOf(each) > secondsOf(cluster.spec.checkpoint.interval),
  );
  if (lagging.length > 0)
    return {
      status: "False",
      reason: "StandbyLagging",
      message: sentences(lagging.map(describeLag)),
    };
  return {
    status: "True",
    reason: "Following",
    message:
      wanted === 0
        ? `${primary.name} replicates to the bucket. No standby is desired.`
        : `${standbys.length < wanted ? `${standbys.length} of ${wanted} standbys follow` : standbyCount(standbys.length)} ${primary.name}.`,
  };
}

function lagOf({ lagSeconds, lagSecondsMin }: Member): number {
  return lagSeconds ?? lagSecondsMin ?? 0;
}

function describeLag(member: Member): string {
  const atLeast = member.lagSeconds === undefined ? "at least " : "";
  const why = reportsError(member)
    ? `: ${explain(member)}`
    : `. If it doesn't catch up, see: kubectl logs ${member.name} -c ${SIDECAR_CONTAINER}`;
  return `${member.name} is ${atLeast}${Math.round(lagOf(member))} s behind${why}`;
}

function noStandby({ name }: Member, members: readonly Member[]): string {
  const others = members.filter((member) => member.name !== name).map(describeMember);
  return sentences([
    `No standby follows ${name}, so a failover would first restore a member from the bucket`,
    ...(others.length === 0 ? ["There is no other pod yet"] : others),
  ]);
}
