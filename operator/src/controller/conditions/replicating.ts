import { SIDECAR_CONTAINER } from "../../../../crds/src/index.ts";
import { secondsOf } from "../../base/duration.ts";
import { bucketFailure } from "../../../../api/src/problems.ts";
import {
  canTakeOver,
  onlyCheckpointsFail,
  primaryOf,
  uploadProblem,
  type Member,
} from "../../members/member.ts";
import { podName } from "../../objects/metadata.ts";
import type { ClusterState } from "../cluster-state.ts";
import { bucketReachable } from "./bucket-reachable.ts";
import { consequence, type ConditionValue } from "./condition.ts";
import { ownersOfFailures } from "./degraded.ts";
import {
  describeMember,
  explainMemberState,
  awaitedFileText,
  firstUploadText,
  hasKnownFailure,
  sentences,
} from "./member-text.ts";
import { creationError, noPrimaryCondition, missingOrdinals } from "./no-primary.ts";
import { isReady, ready, standbyCountText } from "./ready.ts";

type Value = ConditionValue<"Replicating">;

/**
 * Computes the condition `Replicating`: whether the primary uploads its writes and the standbys
 * follow.
 */
export function replicating(state: ClusterState): Value {
  const primary = primaryOf(state.members);
  if (primary === undefined) return noPrimaryCondition(state, "False");

  if (primary.report?.successor?.backlog !== undefined) {
    const fact = `The standbys can't read the newest writes of ${primary.name} from the bucket`;
    return consequence("False", fact, "BucketReachable");
  }

  const error =
    (uploadProblem(primary.report) ?? bucketFailure(primary.report?.problems))?.message ??
    firstUploadText(primary) ??
    awaitedFileText(primary);
  if (error === undefined || onlyCheckpointsFail(primary)) return standbysCondition(state, primary);

  const fact = `${primary.name} can't upload its writes`;
  if (bucketReachable(state).status === "False") {
    return consequence("False", fact, "BucketReachable");
  }
  // `Ready` reports only the first step at which a write fails, so it may not show this error.
  const isShown = ready(state).reason === "WritesNotDurable";
  return consequence("False", isShown ? fact : `${fact}: ${error}`, "Ready");
}

/**
 * Computes `Replicating` from the state of the standbys. It is False if one is missing, can't take
 * over, or lags by more than `checkpoint.interval`. If another condition reports the cause, the
 * message only refers to that condition.
 */
function standbysCondition(state: ClusterState, primary: Member): Value {
  const { cluster, members, replicas } = state;
  const owners = ownersOfFailures(state);
  const isUnexplained = ({ ordinal }: Member): boolean => !owners.has(ordinal);

  const lagging = members.filter(
    (each) => each.role === "Standby" && lagOf(each) > secondsOf(cluster.spec.checkpoint.interval),
  );
  if (lagging.some(isUnexplained)) {
    const message = sentences(lagging.filter(isUnexplained).map(describeLag));
    return { status: "False", reason: "StandbyLagging", message };
  }

  const count = members.filter(canTakeOver).length;
  const wanted = Math.max(0, replicas - 1);
  const lacksMembers = members.filter(isReady).length < replicas;
  const unfit = lacksMembers ? members.filter((each) => !isReady(each)) : [];
  const absent = lacksMembers ? missingOrdinals(state) : [];
  const fact = `${count} of ${wanted} standbys can take over from ${primary.name}`;
  const lacking = [...unfit.map(({ ordinal }) => ordinal), ...absent];
  if (lacking.some((ordinal) => !owners.has(ordinal))) {
    const message = sentences([
      fact,
      ...unfit
        .filter(isUnexplained)
        .map((each) => (each === primary ? `${each.name} is being deleted` : describeMember(each))),
      ...absent.map((ordinal) => `${podName(cluster, ordinal)} has no pod`),
      ...creationError(state),
    ]);
    return { status: "False", reason: "StandbyMissing", message };
  }

  const [owner] = [...lacking, ...lagging.map(({ ordinal }) => ordinal)].flatMap(
    (ordinal) => owners.get(ordinal) ?? [],
  );
  if (owner !== undefined) {
    return consequence("False", lacksMembers ? fact : "A standby is behind", owner);
  }

  const message =
    wanted === 0
      ? `${primary.name} replicates to the bucket. No standby is desired.`
      : `${standbyCountText(count)} ${primary.name}.`;
  return { status: "True", reason: "AsExpected", message };
}

/** Returns a standby's lag in seconds. If that is unknown, returns a lower bound or 0. */
function lagOf({ lagSeconds, lagSecondsMin }: Member): number {
  return lagSeconds ?? lagSecondsMin ?? 0;
}

/** Says how far a standby is behind, with its error or else the command that shows its logs. */
function describeLag(member: Member): string {
  const atLeast = member.lagSeconds === undefined ? "at least " : "";
  const why = hasKnownFailure(member)
    ? `: ${explainMemberState(member)}`
    : `. If it doesn't catch up, see: kubectl logs ${member.name} -c ${SIDECAR_CONTAINER}`;
  return `${member.name} is ${atLeast}${Math.round(lagOf(member))} s behind${why}`;
}
