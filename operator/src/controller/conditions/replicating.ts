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
  explain,
  awaitedFileText,
  firstUploadText,
  reportsError,
  sentences,
} from "./member-text.ts";
import { creationError, lacksPrimary, missingOrdinals } from "./no-primary.ts";
import { isReady, ready, standbyCount } from "./ready.ts";

type Value = ConditionValue<"Replicating">;

/**
 * Computes the condition `Replicating`: whether the primary uploads its writes and the standbys
 * follow.
 */
export function replicating(state: ClusterState): Value {
  const primary = primaryOf(state.members);
  if (primary === undefined) return lacksPrimary(state, "False");
  const error =
    (uploadProblem(primary.report) ?? bucketFailure(primary.report?.problems))?.message ??
    firstUploadText(primary) ??
    awaitedFileText(primary);
  if (error === undefined || onlyCheckpointsFail(primary)) return standbysOf(state, primary);
  const fact = `${primary.name} can't upload its writes`;
  if (bucketReachable(state).status === "False")
    return consequence("False", fact, "BucketReachable");
  // `Ready` has only the first step of a write that fails.
  const isShown = ready(state).reason === "WritesNotDurable";
  return consequence("False", isShown ? fact : `${fact}: ${error}`, "Ready");
}

/** Reports the standbys that are behind or missing, unless another condition says why they are. */
function standbysOf(state: ClusterState, primary: Member): Value {
  const { cluster, members, replicas } = state;
  const owners = ownersOfFailures(state);
  const isOurs = ({ ordinal }: Member): boolean => !owners.has(ordinal);
  const lagging = members.filter(
    (each) => each.role === "Standby" && lagOf(each) > secondsOf(cluster.spec.checkpoint.interval),
  );
  if (lagging.some(isOurs)) {
    const message = sentences(lagging.filter(isOurs).map(describeLag));
    return { status: "False", reason: "StandbyLagging", message };
  }
  const [count, wanted] = [members.filter(canTakeOver).length, Math.max(0, replicas - 1)];
  const isShort = members.filter(isReady).length < replicas;
  const unfit = isShort ? members.filter((each) => !isReady(each)) : [];
  const absent = isShort ? missingOrdinals(state) : [];
  const fact = `${count} of ${wanted} standbys can take over from ${primary.name}`;
  const lacking = [...unfit.map(({ ordinal }) => ordinal), ...absent];
  if (lacking.some((ordinal) => !owners.has(ordinal))) {
    const message = sentences([
      fact,
      ...unfit
        .filter(isOurs)
        .map((each) => (each === primary ? `${each.name} is being deleted` : describeMember(each))),
      ...absent.map((ordinal) => `${podName(cluster, ordinal)} has no pod`),
      ...creationError(state),
    ]);
    return { status: "False", reason: "StandbyMissing", message };
  }
  const [owner] = [...lacking, ...lagging.map(({ ordinal }) => ordinal)].flatMap(
    (ordinal) => owners.get(ordinal) ?? [],
  );
  if (owner !== undefined)
    return consequence("False", isShort ? fact : "A standby is behind", owner);
  const message =
    wanted === 0
      ? `${primary.name} replicates to the bucket. No standby is desired.`
      : `${standbyCount(count)} ${primary.name}.`;
  return { status: "True", reason: "AsExpected", message };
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
