import type { Operation, ReadEntry } from "../../log/format/entry.ts";
import { stopAfterMs } from "./deadlines.ts";
import type { Candidacy, StandbyStart } from "./election.ts";

/**
 * What a candidate knows about the log. All times are monotonic ms of this process.
 *
 * Why it is safe to claim after one lease: the old primary's master is dead one lease after the put
 * of its last durable entry was SENT, which was before any candidate READ it. A poll that was sent
 * one lease after that read and finds nothing new proves that it was the last entry. A candidate
 * that slept in between needs a poll after it woke.
 */
export interface LogObservation {
  /** When the last entry was read, or when the observation started. */
  readonly lastAtMs: number;
  readonly last: LastSeen;
  /** The lease duration of the last entry's writer, or 0 if it is not known. */
  readonly lastLeaseMs: number;
  /** The last entry's writer had not renewed its Kubernetes Lease in time. */
  readonly isWithoutLease: boolean;
  /** When the first and the latest poll that found no new entry were sent. */
  readonly firstEmptyMs: number | undefined;
  readonly lastEmptyMs: number | undefined;
  /** Until this time a handover is expected, so the log is polled very often. */
  readonly pollOftenUntilMs: number;
  /** Until this time more entries are likely. */
  readonly busyUntilMs: number;
}

/** What the end of the log says about the last primary. */
export type LastSeen =
  /** The log is empty. */
  | { readonly kind: "NoHistory" }
  /** An entry of a primary that may be alive. */
  | { readonly kind: "Alive" }
  /**
   * The last claim came from an earlier process in this data directory. With `mayBeClone`, it may
   * have come from the original of this disk instead, whose next entry would reveal that.
   */
  | { readonly kind: "OwnEpoch"; readonly mayBeClone: boolean }
  /**
   * The primary has stopped its master. The member `to` has `boundMs` to claim first. If `to` is
   * empty, any standby may claim. `own` says that this member was that primary.
   */
  | {
      readonly kind: "Release";
      readonly to: string;
      readonly boundMs: number;
      readonly own: boolean;
    };

export interface LogObservationConfig {
  readonly member: string;
  readonly leaseMs: number;
  /** A random number from 0 to 1 for each wait, so that candidates don't collide every time. */
  readonly jitter: number;
  /** How often an idle log is polled. Each poll is a request that costs money. */
  readonly idlePollMs: number;
}

/** The poll interval while a handover is announced. */
const pollOftenMs = 50;
const pollMsMin = 20;
/**
 * How long the log counts as busy after an entry other than a heartbeat. More entries are likely
 * then, so polling sooner keeps the standby closer. After a heartbeat, the next entry comes a third
 * of a lease later.
 */
const busyMs = 1000;
const busyPollMsMax = 250;
/** The largest random addition to the wait, as a fraction of the lease. */
const jitterOfLease = 1 / 30;
/** The largest random delay if there is no primary to wait for. */
const jitterMsMax = 100;

/**
 * Returns the first observation of a member that has just become a standby. If the log's last entry
 * can't be read, its writer counts as alive, unless the epoch is this disk's own.
 */
export function startObservation(start: StandbyStart, member: string): LogObservation {
  const base: LogObservation = {
    lastAtMs: start.atMs,
    last: { kind: "Alive" },
    lastLeaseMs: start.claim?.header.settings?.leaseMs ?? 0,
    isWithoutLease: false,
    firstEmptyMs: undefined,
    lastEmptyMs: undefined,
    pollOftenUntilMs: start.atMs,
    busyUntilMs: start.atMs + busyMs,
  };
  if (start.slot < 0) return { ...base, last: { kind: "NoHistory" } };

  const seen = start.last === undefined ? base : observeEntry(base, start.last, start.atMs, member);
  const reserved = seen.last.kind === "Release" && seen.last.to !== "" && seen.last.to !== member;
  const mayBeClone = start.mayBeClone === true && seen.last.kind === "Alive";
  return start.ownEpoch && !reserved ? { ...seen, last: { kind: "OwnEpoch", mayBeClone } } : seen;
}

/**
 * Returns the observation after `entry` was read at `atMs`. This restarts the wait for a quiet log.
 * `member` is this member's name.
 */
export function observeEntry(
  observation: LogObservation,
  entry: ReadEntry,
  atMs: number,
  member: string,
): LogObservation {
  const { kind, settings } = entry.header;
  const announced = handoverIn(entry);
  const often = announced === undefined ? atMs : atMs + announced.untilMs;
  // WAL entries may follow the announcement. Only a claim ends the frequent polling early.
  const before = kind === "claim" ? atMs : observation.pollOftenUntilMs;
  return {
    lastAtMs: atMs,
    last: lastSeenAfter(observation.last, entry, member),
    lastLeaseMs: settings?.leaseMs ?? 0,
    isWithoutLease: settings?.leaseRenewedWallMs !== undefined,
    firstEmptyMs: undefined,
    lastEmptyMs: undefined,
    pollOftenUntilMs: Math.max(often, before),
    busyUntilMs: kind === "heartbeat" ? observation.busyUntilMs : atMs + busyMs,
  };
}

/** Returns what the log says about the last primary once `entry` is its last entry. */
function lastSeenAfter(before: LastSeen, entry: ReadEntry, member: string): LastSeen {
  const { kind, writer } = entry.header;
  if (kind === "release") {
    const announced = handoverIn(entry);
    return {
      kind: "Release",
      to: announced?.to ?? "",
      boundMs: announced?.untilMs ?? 0,
      own: writer.member === member,
    };
  }

  // Later entries in this disk's own epoch come from the same process, which has exited.
  const wasOwn = before.kind === "OwnEpoch" && !before.mayBeClone;
  return wasOwn && kind !== "claim" ? before : { kind: "Alive" };
}

/** Returns the operation with which the entry announces a handover, if it has one. */
function handoverIn({
  operations,
}: ReadEntry): Extract<Operation, { type: "handover" }> | undefined {
  return operations.find((operation) => operation.type === "handover");
}

/** Returns the observation after a poll that was sent at `sentMs` has found no new entry. */
export function observeEnd(observation: LogObservation, sentMs: number): LogObservation {
  return {
    ...observation,
    firstEmptyMs: observation.firstEmptyMs ?? sentMs,
    lastEmptyMs: Math.max(observation.lastEmptyMs ?? sentMs, sentMs),
  };
}

/** Returns how long the log must have had no new entry before this member may claim. */
function requiredQuietMs(observation: LogObservation, config: LogObservationConfig): number {
  const small = config.jitter * Math.min(jitterMsMax, config.leaseMs * jitterOfLease);
  const leaseMs = Math.max(config.leaseMs, observation.lastLeaseMs);
  switch (observation.last.kind) {
    case "NoHistory":
      return small;
    case "OwnEpoch":
      // The original of a cloned disk stops its master after this long without an entry. Standbys
      // that started together with this member wait longer, so the writes on this disk still go
      // first.
      return observation.last.mayBeClone ? stopAfterMs(leaseMs) : 0;
    case "Alive":
      // The primary's master runs until the end of its own lease.
      return leaseMs * (1 + config.jitter * jitterOfLease);
    case "Release":
      break;
  }

  const { to, own, boundMs } = observation.last;
  const goesFirst = to === config.member || (to === "" && !own);
  return goesFirst ? 0 : boundMs + small;
}

/**
 * Returns why the log lets this member claim, or undefined if no poll has shown yet that the log
 * was quiet for long enough (rule 11 in docs/protocol.md).
 */
export function candidacyByLog(
  observation: LogObservation,
  config: LogObservationConfig,
  nowMs: number,
): Candidacy | undefined {
  const { firstEmptyMs, lastEmptyMs, lastAtMs } = observation;
  if (firstEmptyMs === undefined || lastEmptyMs === undefined) return undefined;
  if (lastEmptyMs - lastAtMs < requiredQuietMs(observation, config)) return undefined;

  const reasons = {
    NoHistory: "EmptyHistory",
    OwnEpoch: "OwnEpoch",
    Alive: "LeaseExpired",
    Release: "Released",
  } as const;
  const detectMs = Math.max(0, firstEmptyMs - lastAtMs);
  return {
    reason: reasons[observation.last.kind],
    detectMs,
    leaseMs: Math.max(0, nowMs - lastAtMs - detectMs),
  };
}

/**
 * Returns how many milliseconds to wait before the next poll of the log. The wait is shorter during
 * a handover, after recent entries, and if this member may claim soon.
 */
export function pollDelay(
  observation: LogObservation,
  config: LogObservationConfig,
  nowMs: number,
): number {
  if (nowMs < observation.pollOftenUntilMs) return pollOftenMs;
  const usual =
    nowMs < observation.busyUntilMs
      ? Math.min(busyPollMsMax, Math.max(pollMsMin, config.leaseMs / 30))
      : Math.max(pollMsMin, config.idlePollMs);
  const dueMs = observation.lastAtMs + requiredQuietMs(observation, config) - nowMs;
  return dueMs > 0 && dueMs < usual ? dueMs : usual;
}
