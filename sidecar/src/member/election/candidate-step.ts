import type { ReadEntry } from "../../log/format/entry.ts";
import type { StoredLease } from "./lease-store.ts";
import { retryPeriodMs, stopAfterMs } from "./deadlines.ts";
import type { Candidacy, StandbyStart } from "./election.ts";
import {
  mayTakeLease,
  observeLease,
  type LeaseDecision,
  type LeaseObservation,
  type LogFacts,
} from "./lease-observation.ts";
import { holderText, parseHolder, type Holder } from "./lease-record.ts";
import { retryDelayMs } from "./lease-times.ts";
import {
  candidacyByLog,
  observeEnd,
  observeEntry,
  pollDelay,
  startObservation,
  type LogObservation,
  type LogObservationConfig,
} from "./log-observation.ts";

/** The holder's pod is checked after so many retry periods without a renewal. */
const missedRetries = 1.5;
/** How long `Wanted` counts. */
const wantedOfLease = 1 / 2;

export interface CandidateConfig {
  readonly member: string;
  /** Identifies this run. */
  readonly self: Holder;
  /** Whole seconds. */
  readonly leaseMs: number;
}

/**
 * A standby's part in the election through a Lease, without I/O: `step` turns each event into the
 * next state and what to do, and lease-candidate.ts does it. All times are monotonic ms.
 */
export interface CandidateState {
  readonly config: CandidateConfig;
  /** This disk may hold writes that the log lacks. */
  readonly ownEpoch: boolean;
  /** Random for each wait, from 0 to 1. */
  readonly jitter: number;
  readonly log: LogObservation;
  /** The run that wrote the last entry. */
  readonly writer: string | undefined;
  /** A run whose master is known to have ended for good. */
  readonly ended: string | undefined;
  readonly lease: LeaseObservation | undefined;
  /** The reason of the last attempt to take the Lease. It may have succeeded without an answer. */
  readonly tried: Candidacy["reason"] | undefined;
  /** Of the last attempt that has succeeded. */
  readonly won: Candidacy | undefined;
  /** When the member last polled the log or wanted to lead. */
  readonly activeMs: number;
  readonly wantedMs: number;
  /** When the last request to the API server failed. */
  readonly failedMs: number;
}

/** Of the ten leases of silence. The rest is still longer than the pauses of an idle primary. */
const headStartLeases = 3;

/** The present, with the facts that outlive a candidate. */
export interface Now {
  readonly ms: number;
  /** Until then the cluster is left to a primary that was elected elsewhere. */
  readonly foreignUntilMs: number;
  /** That primary is in another namespace, so a disk with its epoch is a clone. */
  readonly isInOtherNamespace?: boolean;
  /** The Lease that this run has won; see held-lease.ts. */
  readonly held:
    | {
        readonly sinceMs: number;
        readonly dueMs: number;
        readonly untilMs: number;
        readonly lost: Error | undefined;
      }
    | undefined;
}

type Check = "OwnMaster" | "Holder";

interface LeaseRead {
  readonly kind: "LeaseRead";
  readonly stored: StoredLease | undefined;
  readonly sentMs: number;
  /** When this run sent a write with the timestamp that the Lease has, if it did. */
  readonly writtenMs: number | undefined;
  readonly afterConflict: boolean;
}

export type CandidateEvent =
  // The member reports these at any time.
  | {
      readonly kind: "Entry";
      readonly entry: ReadEntry;
      readonly atMs: number;
      readonly jitter: number;
    }
  | { readonly kind: "EndOfLog" | "Wanted"; readonly atMs: number }
  // These come only when no request is in flight. `Tick` follows `pauseMs` or `Wake`.
  | { readonly kind: "Tick" | "Stop" }
  // Answers to requests.
  | LeaseRead
  | { readonly kind: "HolderEnded"; readonly check: Check }
  | { readonly kind: "Taken"; readonly stored: StoredLease; readonly sentMs: number }
  | { readonly kind: "Conflict" | "Failed" };

/** Goes to the API server, one at a time. */
export type CandidateRequest =
  | { readonly kind: "Read"; readonly afterConflict: boolean }
  | { readonly kind: "Check"; readonly check: Check; readonly holder: Holder }
  | { readonly kind: "Take"; readonly from: StoredLease | undefined }
  /** Also a Lease that an attempt without an answer may have won. */
  | { readonly kind: "GiveBack" };

/** Takes no time and has no answer. */
export type CandidateAction =
  /** The Lease is won, by the write that was sent at `sentMs`. */
  | {
      readonly kind: "Keep";
      readonly stored: StoredLease;
      readonly sentMs: number;
      readonly reason: Candidacy["reason"];
    }
  /** Start a renewal of the held Lease, or forget it because it is lost. */
  | { readonly kind: "Renew" | "Forget" }
  /** The next `Tick`, or the member's next poll of the log, should come at once. */
  | { readonly kind: "Wake" | "PollLog" };

export interface Step {
  readonly state: CandidateState;
  readonly actions: readonly CandidateAction[];
  /** Never after an event that the member reports. */
  readonly request?: CandidateRequest;
}

/** `won`: an earlier candidate has won the Lease and not used it. */
export function startCandidate(
  config: CandidateConfig,
  start: StandbyStart,
  jitter: number,
  won?: Candidacy,
): CandidateState {
  return {
    config,
    ownEpoch: start.ownEpoch,
    jitter,
    log: startObservation(start, config.member),
    writer: start.last?.header.writer.nonce,
    ended: undefined,
    lease: undefined,
    tried: undefined,
    won,
    activeMs: -Infinity,
    wantedMs: -Infinity,
    failedMs: -Infinity,
  };
}

export function step(state: CandidateState, event: CandidateEvent, now: Now): Step {
  switch (event.kind) {
    case "Entry": {
      const { entry, atMs, jitter } = event;
      const log = observeEntry(state.log, entry, atMs, state.config.member);
      const next = { ...state, log, jitter, writer: entry.header.writer.nonce, activeMs: atMs };
      return entry.header.kind === "release" ? to(next, { kind: "Wake" }) : to(next);
    }
    case "EndOfLog": {
      const activeMs = Math.max(state.activeMs, event.atMs);
      return to({ ...state, log: observeEnd(state.log, event.atMs), activeMs });
    }
    case "Wanted":
      return onWanted(state, event.atMs, now);
    case "Tick":
      return onTick(state, now);
    case "LeaseRead":
      return onLeaseRead(state, event, now);
    case "HolderEnded": {
      const ended = parseHolder(state.lease?.stored?.record.holder ?? "")?.nonce;
      return take({ ...state, ended }, event.check === "OwnMaster" ? "OwnEpoch" : "Evidence", now);
    }
    case "Taken":
      return win(state, event.stored, event.sentMs, now);
    case "Conflict":
      // Another member was faster, or an earlier attempt without an answer has succeeded.
      return send(state, { kind: "Read", afterConflict: true });
    case "Failed":
      return to({ ...state, failedMs: now.ms });
    case "Stop":
      break;
  }
  // The next run ships the writes on this disk, unless another member claims first.
  if (state.ownEpoch || state.won?.reason === "OwnEpoch") return to(state);
  const mayHold = now.held !== undefined || state.tried !== undefined;
  return mayHold ? send(state, { kind: "GiveBack" }) : to(state);
}

/**
 * The Lease is confirmed, no entry keeps a primary alive, and a poll of the log that was sent after
 * the win found nothing new.
 */
export function candidacyOf(state: CandidateState, now: Now): Candidacy | undefined {
  const { log, won } = state;
  if (won === undefined || !holds(now) || now.ms < waitUntilMs(state, now)) return undefined;
  if (isPrimaryAlive(state, now)) return undefined;
  const sinceMs = now.held?.sinceMs ?? Infinity;
  if (log.lastEmptyMs === undefined || log.lastEmptyMs < sinceMs) return undefined;
  if (log.lastAtMs <= sinceMs || log.last.kind !== "Release") return won;
  // The primary has handed over since the win.
  return { reason: "Released", detectMs: 0, leaseMs: Math.max(0, now.ms - log.lastAtMs) };
}

/** Neither the Lease nor the log keeps a primary alive. */
export function isVacant(state: CandidateState, now: Now): boolean {
  return (holds(now) || decide(state, now)?.may === true) && !isPrimaryAlive(state, now);
}

/**
 * This member holds the Lease, but the primary continues by the log. One retry period lets a
 * primary that reaches the API server find that out.
 */
export function wantsHandover(state: CandidateState, now: Now): boolean {
  if (state.log.last.kind !== "Alive" || hasWriterEnded(state)) return false;
  const heldMs = now.ms - (now.held?.sinceMs ?? Infinity);
  return holds(now) && heldMs >= retryPeriodMs(state.config.leaseMs) && isPrimaryAlive(state, now);
}

/** Until the next `Tick`. */
export function pauseMs(state: CandidateState, now: Now): number {
  const periodMs = retryPeriodMs(state.config.leaseMs);
  if (now.held !== undefined) {
    const dueMs = now.held.dueMs - now.ms;
    return dueMs > 0 ? Math.min(dueMs, periodMs) : Math.max(1, periodMs / 4);
  }
  if (now.ms < pausedUntilMs(state)) return Math.max(1, pausedUntilMs(state) - now.ms);
  const usual = periodMs * (1 + state.jitter / 5);
  const decision = decide(state, now);
  if (decision === undefined || decision.may) return usual;
  const dueMs = decision.dueMs - now.ms;
  return dueMs > 0 && dueMs < usual ? dueMs : usual;
}

/** Until the next poll of the log. */
export function logPollDelayMs(state: CandidateState, nowMs: number): number {
  return pollDelay(state.log, logConfig(state), nowMs);
}

/**
 * Until then the member leaves the cluster to a primary that was elected elsewhere. A disk with the
 * last epoch needn't wait for itself. If it may be a clone, it only goes before the standbys.
 */
export function waitUntilMs({ log: { last }, config }: CandidateState, now: Now): number {
  if (last.kind !== "OwnEpoch" || now.isInOtherNamespace === true) return now.foreignUntilMs;
  return last.mayBeClone ? now.foreignUntilMs - headStartLeases * config.leaseMs : -Infinity;
}

function to(state: CandidateState, ...actions: readonly CandidateAction[]): Step {
  return { state, actions };
}

function send(state: CandidateState, request: CandidateRequest): Step {
  return { state, actions: [], request };
}

function onWanted(state: CandidateState, atMs: number, now: Now): Step {
  const next = { ...state, wantedMs: atMs, activeMs: Math.max(state.activeMs, atMs) };
  if (now.held !== undefined) return to(next);
  const isUrgent = !isWanted(state, atMs) || decide(state, now)?.may === true;
  return isUrgent ? to(next, { kind: "Wake" }) : to(next);
}

function onTick(state: CandidateState, now: Now): Step {
  const { held } = now;
  if (held === undefined)
    return now.ms < pausedUntilMs(state)
      ? to(state)
      : send(state, { kind: "Read", afterConflict: false });
  // A primary that was elected elsewhere has claimed since this member took the Lease.
  if (now.ms < waitUntilMs(state, now)) return send(state, { kind: "GiveBack" });
  // The primary has not handed over, so it should get its Lease back.
  if (isPrimaryAlive(state, now) && state.log.lastAtMs - held.sinceMs > state.config.leaseMs)
    return send(state, { kind: "GiveBack" });
  if (held.lost !== undefined)
    return to({ ...state, lease: undefined }, { kind: "Forget" }, { kind: "Wake" });
  // A member that makes no progress lets the Lease expire, so that another one can try.
  const isActive = now.ms - state.activeMs < stopAfterMs(state.config.leaseMs);
  return isActive && now.ms >= held.dueMs ? to(state, { kind: "Renew" }) : to(state);
}

function onLeaseRead(before: CandidateState, read: LeaseRead, now: Now): Step {
  const lease = observeLease(before.lease, read.stored, { sentMs: read.sentMs, readMs: now.ms });
  const next = afterRead({ ...before, lease }, read, now);
  const isNew = lease.readAtMs !== before.lease?.readAtMs;
  // A release is in the log before the Lease is cleared, and counts only after a newer poll.
  const isFreed = lease.stored?.record.holder === "" || before.log.last.kind === "Release";
  const needsPoll = isNew && isFreed && next.request === undefined;
  return needsPoll ? { ...next, actions: [...next.actions, { kind: "PollLog" }] } : next;
}

function afterRead(state: CandidateState, read: LeaseRead, now: Now): Step {
  const { stored, writtenMs } = read;
  const isOwn = stored?.record.holder === holderText(state.config.self);
  // An earlier attempt without an answer has succeeded.
  if (state.tried !== undefined && isOwn && writtenMs !== undefined)
    return win(state, stored, writtenMs, now);
  const decision = decide(state, now);
  if (read.afterConflict || decision === undefined || !isWanted(state, now.ms)) return to(state);
  if (decision.may) return take(state, decision.reason, now);
  const { check } = decision;
  const holder = parseHolder(stored?.record.holder ?? "");
  if (holder === undefined || check === undefined) return to(state);
  if (check === "Holder" && !isRenewalOverdue(state)) return to(state);
  return send(state, { kind: "Check", check, holder });
}

function take(state: CandidateState, reason: Candidacy["reason"], now: Now): Step {
  if (!isWanted(state, now.ms)) return to(state);
  return send({ ...state, tried: reason }, { kind: "Take", from: state.lease?.stored });
}

function win(state: CandidateState, stored: StoredLease, sentMs: number, now: Now): Step {
  const { lease, log, tried: reason = "LeaseExpired" } = state;
  const byLease = reason === "LeaseExpired" || reason === "Evidence";
  const fromMs = (byLease ? lease?.readAtMs : log.lastAtMs) ?? now.ms;
  const noticedMs = (byLease ? lease?.firstUnchangedMs : log.firstEmptyMs) ?? fromMs;
  const detectMs = Math.max(0, noticedMs - fromMs);
  const won = { reason, detectMs, leaseMs: Math.max(0, now.ms - fromMs - detectMs) };
  return to({ ...state, won }, { kind: "Keep", stored, sentMs, reason }, { kind: "PollLog" });
}

/** Undefined until both the Lease and the end of the log were read. */
function decide(state: CandidateState, now: Now): LeaseDecision | undefined {
  const { lease, config, jitter, failedMs } = state;
  const log = logFacts(state, now);
  if (lease === undefined || log === undefined) return undefined;
  const dueMs = waitUntilMs(state, now);
  if (now.ms < dueMs) return { may: false, dueMs };
  return mayTakeLease(lease, log, { self: config.self, leaseMs: config.leaseMs, jitter, failedMs });
}

/** Undefined until the end of the log is reached, because the last writer is unknown. */
function logFacts(state: CandidateState, now: Now): LogFacts | undefined {
  const { lastEmptyMs, last } = state.log;
  if (lastEmptyMs === undefined) return undefined;
  const mayClaim =
    last.kind === "Alive"
      ? !isPrimaryAlive(state, now)
      : candidacyByLog(state.log, logConfig(state), now.ms) !== undefined;
  return { last: last.kind, mayClaim, writer: state.writer, polledMs: lastEmptyMs };
}

/**
 * The log's last entry may still keep a master running, whatever the Lease says. If its writer is
 * without its Lease, the pod that has ended here may be a copy from a snapshot of etcd.
 */
function isPrimaryAlive(state: CandidateState, now: Now): boolean {
  const { log, writer, config } = state;
  const { kind } = log.last;
  if (kind === "NoHistory" || kind === "Release" || writer === config.self.nonce) return false;
  if (hasWriterEnded(state) && !log.isWithoutLease) return false;
  return candidacyByLog(log, logConfig(state), now.ms) === undefined;
}

/** The run that wrote the last entry is known to have ended, or at least its pod here. */
function hasWriterEnded({ log, writer, ended }: CandidateState): boolean {
  return log.last.kind === "OwnEpoch" || (writer !== undefined && writer === ended);
}

function holds({ held, ms }: Now): boolean {
  return held !== undefined && held.lost === undefined && ms < held.untilMs;
}

function pausedUntilMs({ failedMs, config }: CandidateState): number {
  return failedMs + retryDelayMs(config.leaseMs);
}

function logConfig({ config: { member, leaseMs }, jitter }: CandidateState): LogObservationConfig {
  // A takeover also waits for the Lease, so the log needs no closer watch than that.
  return { member, leaseMs, jitter, idlePollMs: retryPeriodMs(leaseMs) };
}

/** A member that may not claim, or can't read the log, must not take the Lease from others. */
function isWanted({ wantedMs, config }: CandidateState, nowMs: number): boolean {
  return nowMs - wantedMs <= config.leaseMs * wantedOfLease;
}

/** Before that there is no reason to ask Kubernetes for the holder's pod. */
function isRenewalOverdue({ lease, config }: CandidateState): boolean {
  const { readAtMs = 0, lastUnchangedMs = 0 } = lease ?? {};
  return lastUnchangedMs - readAtMs >= missedRetries * retryPeriodMs(config.leaseMs);
}
