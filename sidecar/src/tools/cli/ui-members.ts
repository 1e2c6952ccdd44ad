import { firstError } from "../../../../api/src/problems.ts";
import type { ClusterMember } from "../../../../api/src/status.ts";
import { approximateDuration } from "../../runtime/config/units.ts";
import { isObject } from "../../base/text/json.ts";
import type { Timeline } from "../ui/timeline.ts";
import type { LogEnd } from "../ui/ui-session.ts";
import type { MemberRow, MembersView } from "../ui/ui-types.ts";
import { exitCodes } from "./exit-codes.ts";
import { isReplaced, backlogText, clusterProblemRow, membersOf } from "./status-text.ts";
import { lacksProof, statusExitCode, problemsOf, successorError } from "./status-text.ts";

type Status = Record<string, unknown>;

/**
 * Builds the table of members that `metamaster ui` shows without Kubernetes, with a summary of
 * their health. `status` is the document of `metamaster status`, so both list the same members. If
 * the member on this machine doesn't answer, it has only `member`, `members` and `ownError`.
 */
export function membersView(
  status: Status,
  clusterUid: string,
  timeline: Timeline,
  log: LogEnd | undefined,
): MembersView {
  const self = String(status["member"]);
  // A member knows the uid only once it has reached the bucket.
  if ((status["clusterUid"] ?? clusterUid) !== clusterUid) {
    return { level: "Unknown", summary: `${self} is in another cluster.`, problems: [], rows: [] };
  }

  const members = membersOf(status);
  const lack = clusterProblemRow(status);
  // Without the list of members, the exit code reflects only this member.
  const own = statusExitCode({ ...status, members: undefined, membersError: undefined });
  const isWorking = own === exitCodes.ok.code && status["ownError"] === undefined;
  const problems = [
    ...(isWorking ? [] : [`${self}: ${problemOf(status)}`]),
    ...(lack === undefined ? [] : [lack.join(" ")]),
  ];
  if (members === undefined) {
    const rows = [{ name: self, role: String(status["role"]) }];
    return { level: "Unknown", summary: "The other members are unknown.", problems, rows };
  }

  const present = members.filter((each) => !each.isSilent && !isReplaced(each, members));
  const rows = members.map((each): MemberRow => {
    if (present.includes(each)) return rowOf(each, status, timeline, log);
    const note = `reported ${each.role} ${approximateDuration(each.ageSeconds)} ago`;
    return { name: each.name, role: "Unknown", note };
  });

  const primary = present.find(({ role }) => role === "Primary");
  const ready = present.filter((each) => (each === primary ? !each.isFailing : each.canTakeOver));
  const isGood = ready.length === rows.length && problems.length === 0;
  const levelWithPrimary = isGood ? "Good" : "Warning";
  const who = primary ? `${primary.name} is primary.` : "No member reports that it is primary.";
  return {
    level: primary === undefined ? "Unknown" : levelWithPrimary,
    summary: `${who} ${ready.length} of ${rows.length} members are ready.`,
    problems,
    rows,
  };
}

/** Builds a member's row in the table: its role, slot and notes, and its lag if that is known. */
function rowOf(
  { name, role, slot, ageSeconds, canTakeOver }: ClusterMember,
  { member, ship, successor }: Status,
  timeline: Timeline,
  log: LogEnd | undefined,
): MemberRow {
  const notes = [
    role === "Standby" && isObject(successor) && successor["member"] === name && "successor",
    role === "Standby" && !canTakeOver && "can't take over",
    name !== member && `reported ${approximateDuration(ageSeconds)} ago`,
  ];
  const row = { name, role, slot, note: notes.filter(Boolean).join(", ") };

  if (role === "Primary" && name === member && isObject(ship)) {
    return { ...row, lagSeconds: Number(ship["durableLagSeconds"]) };
  }
  if (role !== "Standby" || slot === undefined || log === undefined) return row;
  const behind = secondsBehind(slot, timeline, log);
  // Show the lag at the time of the member's report, which may be two lease durations old.
  return { ...row, lagSeconds: behind && Math.max(0, behind - ageSeconds) };
}

/**
 * Returns the age in seconds of the first entry that a standby at `slot` has not applied, or 0 if
 * it has all. Returns undefined if the page's timeline is empty or starts after that slot.
 */
function secondsBehind(slot: number, { spans }: Timeline, log: LogEnd): number | undefined {
  const first = spans[0];
  const newest = spans.at(-1);
  if (first === undefined || newest === undefined || slot < first.before.slot) return undefined;
  const missing = spans.find(({ last }) => last.slot > slot);
  if (missing === undefined) return 0;
  return Math.max(0, newest.last.timeMs - missing.fromMs + log.quietMs) / 1000;
}

/** Returns the message of a member's most serious problem, or general advice if it reports none. */
function problemOf(status: Status): string {
  const { ownError, halt, acknowledgedWrites: writes } = status;
  const unproven = isObject(writes) && lacksProof(writes);
  const text = [
    ownError,
    isObject(halt) && halt["message"],
    successorError(status),
    backlogText(status),
    firstError(problemsOf(status))?.message,
    unproven && writes["message"],
  ];
  return (
    text.find((each) => typeof each === "string") ??
    "It doesn't work normally. Run `metamaster status` on its machine."
  );
}
