import type { Status } from "../../../crds/src/index.ts";
import {
  isMasterStarting,
  presumedPrimary,
  primaryOf,
  startsAsPrimary,
  type Member,
} from "../members/member.ts";
import { wait, type Action } from "./action.ts";
import type { ClusterState } from "./cluster-state.ts";

type MasterStart = NonNullable<Status["masterStart"]>;

/**
 * The status shows the elapsed time of a start in steps of this size, because each change of the
 * status is a write to the API server.
 */
export const START_STEP_SECONDS = 10;
/** The cap on reported durations. A pod may report a number that the API server would reject. */
const SECONDS_MAX = 86_400;

/**
 * Builds `status.masterStart`: which master is starting, and how long the last start took. The
 * status keeps the latter while no primary answers.
 */
export function masterStartOf({
  cluster,
  members,
}: Pick<ClusterState, "cluster" | "members">): MasterStart | undefined {
  const { masterStart, serving } = primaryOf(members)?.report ?? {};
  // Without a health check only `startMs` is known, and after some restarts only `lastMs`.
  const measured = [masterStart?.lastMs, serving?.startMs].filter((ms) => ms !== undefined);
  const lastSeconds =
    measured.length === 0
      ? cluster.status?.masterStart?.lastSeconds
      : Math.ceil(secondsIn(Math.max(...measured)));
  const last = lastSeconds === undefined ? undefined : { lastSeconds };

  const starting = members.find(startsAsPrimary) ?? members.find(isMasterStarting);
  if (starting === undefined) return last;
  const steps = secondsIn(starting.report?.masterStart?.elapsedMs ?? 0) / START_STEP_SECONDS;
  return { member: starting.name, elapsedSeconds: Math.floor(steps) * START_STEP_SECONDS, ...last };
}

/** Converts milliseconds to seconds, limited to the range from 0 to `SECONDS_MAX`. */
function secondsIn(ms: number): number {
  return Math.min(SECONDS_MAX, Math.max(0, ms / 1000));
}

/** Describes the master's current and last start, as sentences without their full stop. */
export function startTexts({ member, elapsedSeconds, lastSeconds }: MasterStart = {}): string[] {
  const time = elapsedSeconds === 0 ? "is starting" : `has been starting for ${elapsedSeconds} s`;
  return [
    ...(member === undefined ? [] : [`The master of ${member} ${time}`]),
    ...(lastSeconds === undefined ? [] : [`The last start took ${lastSeconds} s`]),
  ];
}

/**
 * Returns a `Wait` in place of a switchover or pod deletion that would interrupt the start of the
 * primary's master, and otherwise `action`. The member itself aborts a start that makes no
 * progress.
 */
export function guardStart(members: readonly Member[], action: Action): Action {
  const affected =
    action.type === "Switchover"
      ? presumedPrimary(members)
      : members.find(({ name }) => action.type === "DeletePod" && name === action.pod);
  return affected !== undefined && startsAsPrimary(affected)
    ? wait("Updating", `Waiting until the master of ${affected.name} has started.`)
    : action;
}
