import { messageOf } from "../../base/errors.ts";
import { firstError } from "../../../../api/src/problems.ts";
import { isObject } from "../../base/text/json.ts";
import type { Timeline } from "../ui/timeline.ts";
import type { LogEnd } from "../ui/ui-session.ts";
import type { MemberRow, MembersView } from "../ui/ui-types.ts";
import { exitCodes } from "./exit-codes.ts";
import { lacksProof, statusExitCode, problemsOf, successorError } from "./status-text.ts";

/**
 * The members of a cluster without Kubernetes, for `metamaster ui`. It asks them directly, so it
 * shows those whose address it has, and the primaries that the log names.
 */

type Status = Record<string, unknown>;

export interface MemberAddress {
  /** The member's name, or its URL until it has answered. */
  name: string;
  readonly status: () => Promise<Status>;
}

export async function membersView(
  addresses: readonly MemberAddress[],
  clusterUid: string,
  timeline: Timeline,
  log: LogEnd | undefined,
): Promise<MembersView> {
  const answers = await Promise.all(addresses.map((address) => ask(address, clusterUid)));
  const rows = new Map<string, MemberRow>();
  for (const { member: name } of timeline.events)
    if (name !== undefined) rows.set(name, unknown(name, "give its address with --member"));
  for (const { name, error } of answers) rows.set(name, unknown(name, error));
  const statuses = answers.flatMap(({ name, status }) => (status ? [{ name, status }] : []));
  for (const { name, status } of statuses) rows.set(name, rowOf(name, status, timeline, log));
  const problems = statuses
    .filter(({ status }) => statusExitCode(status) !== exitCodes.ok.code)
    .map(({ name, status }) => `${name}: ${problemOf(status)}`);
  // A replaced primary may not know it yet.
  const epoch = Math.max(...statuses.map(({ status }) => Number(status["epoch"])));
  const primary = statuses.find(
    ({ status }) => status["role"] === "Primary" && status["epoch"] === epoch,
  );
  const successor = primary?.status["successor"];
  const named = isObject(successor) ? rows.get(String(successor["member"])) : undefined;
  if (named?.role === "Standby") rows.set(named.name, { ...named, note: "successor" });
  const all = [...rows.values()].toSorted((a, b) => a.name.localeCompare(b.name));
  const answering = all.filter(({ role }) => role !== "Unknown").length;
  const isGood = answering === all.length && problems.length === 0;
  const who = primary ? `${primary.name} is primary.` : "No member answers as primary.";
  return {
    level: primary === undefined ? "Unknown" : isGood ? "Good" : "Warning",
    summary: `${who} ${answering} of ${all.length} known members answer.`,
    problems,
    rows: all,
  };
}

async function ask(
  address: MemberAddress,
  clusterUid: string,
): Promise<{ name: string; status?: Status; error?: string }> {
  try {
    const status = await address.status();
    // A member knows the uid only once it has reached the bucket.
    if ((status["clusterUid"] ?? clusterUid) !== clusterUid)
      return { name: address.name, error: "a member of another cluster answers" };
    address.name = String(status["member"]);
    return { name: address.name, status };
  } catch (error) {
    return { name: address.name, error: messageOf(error) };
  }
}

function unknown(name: string, note: string | undefined): MemberRow {
  return { name, role: "Unknown", note };
}

function rowOf(
  name: string,
  { role, position, ship }: Status,
  timeline: Timeline,
  log: LogEnd | undefined,
): MemberRow {
  const slot = isObject(position) ? Number(position["slot"]) : undefined;
  const row = { name, role: String(role), slot };
  if (role === "Primary" && isObject(ship))
    return { ...row, lagSeconds: Number(ship["durableLagSeconds"]) };
  if (role !== "Standby" || slot === undefined || log === undefined) return row;
  return { ...row, lagSeconds: secondsBehind(slot, timeline, log) };
}

/** The age of the first entry that the standby lacks. Undefined if that is before the timeline. */
function secondsBehind(slot: number, { spans }: Timeline, log: LogEnd): number | undefined {
  const [first, newest] = [spans[0], spans.at(-1)];
  if (first === undefined || newest === undefined || slot < first.before.slot) return undefined;
  const missing = spans.find(({ last }) => last.slot > slot);
  if (missing === undefined) return 0;
  return Math.max(0, newest.last.timeMs - missing.fromMs + log.quietMs) / 1000;
}

function problemOf(status: Status): string {
  const { halt, acknowledgedWrites: writes } = status;
  const unproven = isObject(writes) && lacksProof(writes);
  const text = [
    isObject(halt) && halt["message"],
    successorError(status),
    firstError(problemsOf(status))?.message,
    unproven && writes["message"],
  ];
  return (
    text.find((each) => typeof each === "string") ??
    "It doesn't work normally. Run `metamaster status` on its machine."
  );
}
