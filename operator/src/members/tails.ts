import type { Status } from "../../../crds/src/index.ts";
import { primaryOf, type Member } from "./member.ts";

// With `barrier.waitFor: Standby`, the newest acknowledged writes may be only in two tails, on the
// volumes of the primary and its successor (docs/decisions/0047).

export type Tails = Pick<NonNullable<Status["successor"]>, "tails" | "waitsFor">;

/** A pod may answer anything, and the API server would refuse a status with it. */
const NAME = /^[a-z0-9-]{1,63}$/;

export function isMemberName(name: string | undefined): name is string {
  return NAME.test(name ?? "");
}

/** The successor that the primary reports. */
export function successorOf(members: readonly Member[]): string | undefined {
  return primaryOf(members)?.report?.successor?.member;
}

/** The log may name this standby's tail. While the primary changes its successor, it may name any. */
export function mayHaveTail(members: readonly Member[], name: string): boolean {
  const { hasTails = false, member = name } = primaryOf(members)?.report?.successor ?? {};
  return hasTails && member === name;
}

/** What the member that knows most reports. `before` stays if no member follows the log. */
export function tailsOf(members: readonly Member[], before?: Tails): Tails {
  const primary = primaryOf(members);
  if (primary !== undefined) return namedBy(primary, primary.name);
  // No member claims while the log names tails.
  if (members.some(({ role }) => role === "Promoting")) return {};
  const standbys = members.filter(({ role }) => role === "Standby");
  const slot = Math.max(...standbys.map((each) => each.slot));
  const newest = standbys.filter((each) => each.slot === slot);
  const [first] = newest;
  if (first === undefined)
    return {
      ...(before?.tails && { tails: before.tails }),
      ...(before?.waitsFor && { waitsFor: before.waitsFor }),
    };
  const named = namedBy(first, first.report?.primary);
  const waiting = newest.filter(({ report }) => report?.successor?.waitsFor !== undefined);
  const waitsFor = pair(waiting.flatMap(({ report }) => report?.successor?.waitsFor ?? []))
    // An owner that waits has a damaged tail, or a new volume.
    .filter((name) => !waiting.some((each) => each.name === name));
  const isBack = standbys.some(({ name }) => waitsFor.includes(name));
  return waiting.length === 0 || isBack ? named : { ...named, waitsFor };
}

function namedBy({ report }: Member, primary: string | undefined): Tails {
  const { hasTails = false, member } = report?.successor ?? {};
  return hasTails ? { tails: pair([primary, member]) } : {};
}

function pair(names: readonly (string | undefined)[]): string[] {
  return [...new Set(names.filter(isMemberName))].slice(0, 2).toSorted();
}
