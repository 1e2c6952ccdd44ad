import type { LastRenewal, LeaseRecord, StoredLease } from "./lease-store.ts";

/** Identifies a holder of the Lease: one sidecar process (a "run") in one pod. */
export interface Holder {
  /** The pod's UID. */
  readonly uid: string;
  /** The run's random ID, the same as in its log entries. */
  readonly nonce: string;
}

/** Formats a holder as the Lease stores it: `<pod UID>_<nonce>`. */
export function holderText({ uid, nonce }: Holder): string {
  return `${uid}_${nonce}`;
}

/**
 * Splits `<pod UID>_<nonce>` at the last underscore. Returns undefined if there is no underscore or
 * a part is empty. It doesn't validate the parts, so another program's identity may parse, too. Use
 * `isForeignHolder` to recognize one.
 */
export function parseHolder(text: string): Holder | undefined {
  const at = text.lastIndexOf("_");
  return at < 1 || at === text.length - 1
    ? undefined
    : { uid: text.slice(0, at), nonce: text.slice(at + 1) };
}

/** Returns whether the Lease's holder is another program, judging by the form of its identity. */
export function isForeignHolder(holder: string): boolean {
  return holder !== "" && !/^.+_[0-9a-f]{32}$/.test(holder);
}

/**
 * Formats a time as RFC 3339 with microseconds. The last three digits count writes, so that any
 * 1000 consecutive writes of a run have different timestamps, whatever the clock does.
 */
export function uniqueTime(wallMs: number, writeNumber: number): string {
  const upToMilliseconds = new Date(wallMs).toISOString().slice(0, -1);
  const counter = String(writeNumber % 1000).padStart(3, "0");
  return `${upToMilliseconds}${counter}Z`;
}

/**
 * How many past holders the Lease lists. This is more than could take the Lease in a row before one
 * of them writes an entry.
 */
const heldByMax = 32;

/**
 * Builds the record with which `self` takes the Lease. It counts one more transition, and keeps the
 * past holders and the move request of `before`.
 */
export function takenBy(
  self: Holder,
  durationMs: number,
  stamp: string,
  before: StoredLease | undefined,
): LeaseRecord {
  const earlier = before === undefined ? [] : lastRenewals(before.record);
  return {
    holder: holderText(self),
    durationMs,
    acquireTime: stamp,
    renewTime: stamp,
    transitions: before === undefined ? 0 : before.record.transitions + 1,
    heldBy: withRenewal(earlier, self.nonce, stamp),
    moveTo: before?.record.moveTo,
  };
}

/**
 * Returns the last renewal of each recent holder, newest first. Includes the current holder, in
 * case the annotation with the list was removed.
 */
export function lastRenewals({ holder, renewTime, heldBy }: LeaseRecord): readonly LastRenewal[] {
  const nonce = parseHolder(holder)?.nonce;
  return nonce === undefined ? heldBy : withRenewal(heldBy, nonce, renewTime);
}

/**
 * Returns a copy of the list that begins with this renewal, in place of any earlier one with the
 * same nonce. Keeps at most `heldByMax` items.
 */
function withRenewal(
  before: readonly LastRenewal[],
  nonce: string,
  stamp: string,
): readonly LastRenewal[] {
  const others = before.filter((each) => each.nonce !== nonce);
  return [{ nonce, wallMs: wallMsOf(stamp) }, ...others].slice(0, heldByMax);
}

/** Parses a timestamp into ms since 1970. Returns 0 if it is missing, invalid or before 1970. */
export function wallMsOf(stamp: string): number {
  return Math.max(0, Date.parse(stamp) || 0);
}

/** Returns a copy of `record` that is renewed at `stamp`, with an updated list of holders. */
export function renewed(record: LeaseRecord, durationMs: number, stamp: string): LeaseRecord {
  const next = { ...record, durationMs, renewTime: stamp };
  return { ...next, heldBy: lastRenewals(next) };
}

/** The shortest duration that the API accepts. Kubernetes' own client releases with it too. */
const releasedMs = 1000;

/** Builds the record of a Lease that no member has held yet. */
export function unheld(stamp: string): LeaseRecord {
  const times = { durationMs: releasedMs, acquireTime: stamp, renewTime: stamp };
  return { holder: "", ...times, transitions: 0, heldBy: [] };
}

/**
 * Returns a copy of `record` that gives the Lease up: it has no holder and the shortest duration.
 */
export function released(record: LeaseRecord, stamp: string): LeaseRecord {
  return { ...renewed(record, releasedMs, stamp), holder: "" };
}
