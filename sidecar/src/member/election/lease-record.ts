import type { LastRenewal, LeaseRecord, StoredLease } from "./lease-store.ts";

/** One run of one pod's sidecar. */
export interface Holder {
  readonly uid: string;
  /** The same as in the log's entries. */
  readonly nonce: string;
}

export function holderText({ uid, nonce }: Holder): string {
  return `${uid}_${nonce}`;
}

/** Undefined: no holder, or another program. */
export function parseHolder(text: string): Holder | undefined {
  const at = text.lastIndexOf("_");
  return at < 1 || at === text.length - 1
    ? undefined
    : { uid: text.slice(0, at), nonce: text.slice(at + 1) };
}

/** Another program elects through the same Lease. */
export function isForeignHolder(holder: string): boolean {
  return holder !== "" && !/^.+_[0-9a-f]{32}$/.test(holder);
}

/**
 * RFC 3339 with microseconds. The last three digits count writes, so that no two writes of a run
 * are equal, whatever the clock does.
 */
export function uniqueTime(wallMs: number, writeNumber: number): string {
  return `${new Date(wallMs).toISOString().slice(0, -1)}${String(writeNumber % 1000).padStart(3, "0")}Z`;
}

/** More members than could take the Lease in a row before one of them writes an entry. */
const heldByMax = 32;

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

/** Newest first. Includes the holder, in case the annotation was removed. */
export function lastRenewals({ holder, renewTime, heldBy }: LeaseRecord): readonly LastRenewal[] {
  const nonce = parseHolder(holder)?.nonce;
  return nonce === undefined ? heldBy : withRenewal(heldBy, nonce, renewTime);
}

function withRenewal(
  before: readonly LastRenewal[],
  nonce: string,
  stamp: string,
): readonly LastRenewal[] {
  const others = before.filter((each) => each.nonce !== nonce);
  return [{ nonce, wallMs: wallMsOf(stamp) }, ...others].slice(0, heldByMax);
}

/** Ms since 1970. 0 for a time that is missing, or earlier. */
export function wallMsOf(stamp: string): number {
  return Math.max(0, Date.parse(stamp) || 0);
}

export function renewed(record: LeaseRecord, durationMs: number, stamp: string): LeaseRecord {
  const next = { ...record, durationMs, renewTime: stamp };
  return { ...next, heldBy: lastRenewals(next) };
}

/** The shortest duration that the API accepts. Kubernetes' own client releases with it too. */
const releasedMs = 1000;

/** A Lease that no member has held yet. */
export function unheld(stamp: string): LeaseRecord {
  const times = { durationMs: releasedMs, acquireTime: stamp, renewTime: stamp };
  return { holder: "", ...times, transitions: 0, heldBy: [] };
}

export function released(record: LeaseRecord, stamp: string): LeaseRecord {
  return { ...renewed(record, releasedMs, stamp), holder: "" };
}
