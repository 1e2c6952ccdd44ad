import { bucketFailure, isCausedByBucket } from "../../../api/src/problems.ts";
import type { Status } from "../../../crds/src/index.ts";
import { primaryOf, type Member } from "./member.ts";

// With `barrier.waitFor: Standby`, the newest acknowledged writes may be only in two tails, on the
// volumes of the primary and its successor.

/** The members that have tails, and those of them that the cluster is waiting for. */
export type Tails = Pick<NonNullable<Status["successor"]>, "tails" | "waitsFor">;

const NAME = /^[a-z0-9-]{1,63}$/;

/**
 * Whether a reported name has the form of a pod's name. A pod may answer anything, and the API
 * server would reject a status with an invalid name.
 */
export function isMemberName(name: string | undefined): name is string {
  return NAME.test(name ?? "");
}

/** Returns the name of the successor that the primary reports, if any. */
export function successorOf(members: readonly Member[]): string | undefined {
  return primaryOf(members)?.report?.successor?.member;
}

/**
 * Whether the primary uses tails, and the standby `name` may have one that the log relies on. That
 * is true for the successor, and for every standby while the primary changes its successor.
 */
export function mayHaveTail(members: readonly Member[], name: string): boolean {
  const { hasTails = false, member = name } = primaryOf(members)?.report?.successor ?? {};
  return hasTails && member === name;
}

/**
 * Returns which members have tails, and which of them the cluster is waiting for. It uses the
 * primary's report, or else those of the standbys that have read furthest in the log. If no standby
 * answers either, it keeps the values of the previous status, `before`. Returns {} if there is no
 * primary and a member is being promoted.
 */
export function tailsOf(members: readonly Member[], before?: Tails): Tails {
  const primary = primaryOf(members);
  if (primary !== undefined) return tailsReportedBy(primary, primary.name);
  // A member claims only when the log no longer relies on tails.
  if (members.some(({ role }) => role === "Promoting")) return {};

  const standbys = members.filter(({ role }) => role === "Standby");
  const slot = Math.max(...standbys.map((each) => each.slot));
  const newest = standbys.filter((each) => each.slot === slot);
  const [first] = newest;
  if (first === undefined) {
    return {
      ...(before?.tails && { tails: before.tails }),
      ...(before?.waitsFor && { waitsFor: before.waitsFor }),
    };
  }

  const named = tailsReportedBy(first, first.report?.primary);
  const waiting = newest.filter(({ report }) => report?.successor?.waitsFor !== undefined);
  const waitsFor = pair(waiting.flatMap(({ report }) => report?.successor?.waitsFor ?? []))
    // A member that should have a tail but is waiting too has a damaged tail or a new volume.
    .filter((name) => !waiting.some((each) => each.name === name));
  const isBack = standbys.some(({ name }) => waitsFor.includes(name));
  return waiting.length === 0 || isBack ? named : { ...named, waitsFor };
}

/**
 * Returns the primary and its successor while their tails stand in for the bucket, because it is
 * unavailable or lacks a backlog. Returns [] at all other times. The primary's report decides. If
 * no primary answers, an error of the bucket on either of the two does. `before` is as for
 * `tailsOf`.
 */
export function backlogHolders(members: readonly Member[], before?: Tails): readonly string[] {
  const { tails = [] } = tailsOf(members, before);
  const primary = primaryOf(members);
  if (primary !== undefined) {
    const { successor, problems } = primary.report ?? {};
    return (successor?.backlog ?? bucketFailure(problems)) === undefined ? [] : tails;
  }

  const holders = members.filter(({ name }) => tails.includes(name));
  return holders.some(({ report }) => report?.problems?.some(isCausedByBucket)) ? tails : [];
}

/**
 * Returns `primary` and its successor as the members with tails, or {} if this member reports no
 * tails.
 */
function tailsReportedBy({ report }: Member, primary: string | undefined): Tails {
  const { hasTails = false, member } = report?.successor ?? {};
  return hasTails ? { tails: pair([primary, member]) } : {};
}

/** Returns the first two distinct valid member names, sorted. */
function pair(names: readonly (string | undefined)[]): string[] {
  return [...new Set(names.filter(isMemberName))].slice(0, 2).toSorted();
}
