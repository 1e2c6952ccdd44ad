import type { ReadEntry } from "../../log/format/entry.ts";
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
  /** The lease of the member that wrote it; 0 if it is not known. */
  readonly lastLeaseMs: number;
  /** That member had not renewed its Kubernetes Lease in time. */
  readonly isWithoutLease: boolean;
  /** When the first and the latest poll that found no new entry were sent. */
  readonly firstEmptyMs: number | undefined;
  readonly lastEmptyMs: number | undefined;
  readonly pollOftenUntilMs: number;
  /** More entries are likely until then. */
  readonly busyUntilMs: number;
}

export type LastSeen =
  /** There is no history. */
  | { readonly kind: "NoHistory" }
  /** An entry of a primary that may be alive. */
  | { readonly kind: "Alive" }
  /**
   * The last claim came from an earlier run in this data directory. `mayBeClone`: or from the
   * original of this disk, which shows itself with its next entry.
   */
  | { readonly kind: "OwnEpoch"; readonly mayBeClone: boolean }
  /**
   * The primary has stopped its master. `to`: the successor, with `boundMs` to claim first; empty:
   * any standby. `own`: this member wrote it.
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
  /** Random for each wait, from 0 to 1, so that candidates don't collide every time. */
  readonly jitter: number;
  /** How often an idle log is polled. Each poll is a request that costs money. */
  readonly idlePollMs: number;
}

/** While a handover is announced. */
const pollOftenMs = 50;
const pollMsMin = 20;
/**
 * Shortly after an entry with data more are likely, so polling sooner keeps the standby closer.
 * After a heartbeat the next entry comes a third of a lease later.
 */
const busyMs = 1000;
const busyPollMsMax = 250;
/** The largest random part that is added to a lease. */
const jitterOfLease = 1 / 30;
/** The largest random delay if there is no primary to wait for. */
const jitterMsMax = 100;

export function startObservation(start: StandbyStart, member: string): LogObservation {
  const base: LogObservation = {
    lastAtMs: start.atMs,
    last: { kind: "Alive" },
    lastLeaseMs: 0,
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

export function observeEntry(
  observation: LogObservation,
  entry: ReadEntry,
  atMs: number,
  member: string,
): LogObservation {
  const { kind, writer, settings } = entry.header;
  const announced = entry.operations.find((operation) => operation.type === "handover");
  const often = announced === undefined ? atMs : atMs + announced.untilMs;
  // Later entries in this epoch come from the same dead run.
  const wasOwn = observation.last.kind === "OwnEpoch" && !observation.last.mayBeClone;
  const stillOwn = wasOwn && kind !== "claim" && kind !== "release";
  const last: LastSeen = stillOwn
    ? observation.last
    : kind === "release"
      ? {
          kind: "Release",
          to: announced?.to ?? "",
          boundMs: announced?.untilMs ?? 0,
          own: writer.member === member,
        }
      : { kind: "Alive" };
  // WAL entries may follow the announcement. Only a claim ends the frequent polling.
  const before = kind === "claim" ? atMs : observation.pollOftenUntilMs;
  return {
    lastAtMs: atMs,
    last,
    lastLeaseMs: settings?.leaseMs ?? 0,
    isWithoutLease: settings?.leaseRenewedWallMs !== undefined,
    firstEmptyMs: undefined,
    lastEmptyMs: undefined,
    pollOftenUntilMs: Math.max(often, before),
    busyUntilMs: kind === "heartbeat" ? observation.busyUntilMs : atMs + busyMs,
  };
}

export function observeEnd(observation: LogObservation, sentMs: number): LogObservation {
  return {
    ...observation,
    firstEmptyMs: observation.firstEmptyMs ?? sentMs,
    lastEmptyMs: Math.max(observation.lastEmptyMs ?? sentMs, sentMs),
  };
}

/** How long the end of the log must have been unchanged. */
function requiredMs(observation: LogObservation, config: LogObservationConfig): number {
  const small = config.jitter * Math.min(jitterMsMax, config.leaseMs * jitterOfLease);
  const leaseMs = Math.max(config.leaseMs, observation.lastLeaseMs);
  switch (observation.last.kind) {
    case "NoHistory":
      return small;
    case "OwnEpoch":
      // An original stops after so long without an entry. Standbys that have started with this
      // member wait longer, so the writes on this disk still go first.
      return observation.last.mayBeClone ? stopAfterMs(leaseMs) : 0;
    case "Alive":
      // The primary's master runs until the end of its own lease.
      return leaseMs * (1 + config.jitter * jitterOfLease);
    case "Release":
      break;
  }
  const { to, own, boundMs } = observation.last;
  return to === config.member || (to === "" && !own) ? 0 : boundMs + small;
}

export function candidacyByLog(
  observation: LogObservation,
  config: LogObservationConfig,
  nowMs: number,
): Candidacy | undefined {
  const { firstEmptyMs, lastEmptyMs, lastAtMs } = observation;
  if (firstEmptyMs === undefined || lastEmptyMs === undefined) return undefined;
  if (lastEmptyMs - lastAtMs < requiredMs(observation, config)) return undefined;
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
  const dueMs = observation.lastAtMs + requiredMs(observation, config) - nowMs;
  return dueMs > 0 && dueMs < usual ? dueMs : usual;
}
