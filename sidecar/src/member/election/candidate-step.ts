/**
 * A standby's part in the election through a Kubernetes Lease, as a state machine without I/O.
 * `step` turns each event into the next state and into what to do, and lease-candidate.ts does it.
 *
 * A primary can stay alive through the Lease or through the log, so a candidate watches both. It
 * first wins the Lease, then polls the log once more, and only then may claim (rules 12 to 15 in
 * docs/protocol.md).
 *
 * A "run" is one sidecar process from its start to its exit, identified by a random nonce. All
 * times are monotonic milliseconds.
 */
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

/** The holder's pod is checked after this many retry periods without a renewal. */
const missedRetries = 1.5;
/** How long a `Wanted` event stays valid, as a fraction of the lease. */
const wantedOfLease = 1 / 2;

export interface CandidateConfig {
  readonly member: string;
  /** Identifies this run. */
  readonly self: Holder;
  /** The lease duration. It must be a whole number of seconds. */
  readonly leaseMs: number;
}

/** What a candidate has seen of the log and the Lease, and what it has tried so far. */
export interface CandidateState {
  readonly config: CandidateConfig;
  /**
   * The last claim came from this data directory, so this disk may hold writes that the log lacks.
   */
  readonly ownEpoch: boolean;
  /** A random number from 0 to 1 that varies the waits. Each log entry brings a new one. */
  readonly jitter: number;
  readonly log: LogObservation;
  /** The nonce of the run that wrote the last entry. */
  readonly writer: string | undefined;
  /** The nonce of a run whose master is known to have exited permanently. */
  readonly ended: string | undefined;
  readonly lease: LeaseObservation | undefined;
  /**
   * The reason for the last attempt to take the Lease. That attempt may have succeeded even if no
   * answer arrived.
   */
  readonly tried: Candidacy["reason"] | undefined;
  /** The reason and timing of the last successful attempt to take the Lease. */
  readonly won: Candidacy | undefined;
  /** When the member last polled the log or wanted to lead. */
  readonly activeMs: number;
  readonly wantedMs: number;
  /** When the last request to the API server failed. */
  readonly failedMs: number;
}

/**
 * By how many leases a disk with the last epoch shortens the wait of ten leases for a primary that
 * was elected elsewhere. The remaining wait is still longer than the pauses of an idle primary.
 */
const headStartLeases = 3;

/** The current time, together with the facts that outlive a candidate's state. */
export interface CurrentFacts {
  readonly ms: number;
  /** Until this time, the cluster is left to a primary that was elected elsewhere. */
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

/**
 * Whose exit to check: that of an earlier run's master in this pod, or that of the holder's pod.
 */
type Check = "OwnMaster" | "Holder";

interface LeaseRead {
  readonly kind: "LeaseRead";
  readonly stored: StoredLease | undefined;
  readonly sentMs: number;
  /** When this run sent a write with the timestamp that the Lease has, if it did. */
  readonly writtenMs: number | undefined;
  readonly afterConflict: boolean;
}

/** An input of `step`. */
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

/** I/O that `step` asks for, usually from the API server. Only one request runs at a time. */
export type CandidateRequest =
  | { readonly kind: "Read"; readonly afterConflict: boolean }
  | { readonly kind: "Check"; readonly check: Check; readonly holder: Holder }
  | { readonly kind: "Take"; readonly from: StoredLease | undefined }
  /** Releases the Lease, even if it was won by an attempt that got no answer. */
  | { readonly kind: "GiveBack" };

/** An effect that `step` asks for. It is carried out synchronously, and has no answer. */
export type CandidateAction =
  /** Start holding the Lease, which was won by the write that was sent at `sentMs`. */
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

/** The result of one event: the next state, and what the caller must do. */
export interface Step {
  readonly state: CandidateState;
  readonly actions: readonly CandidateAction[];
  /** The request to send next. The events `Entry`, `EndOfLog` and `Wanted` never cause one. */
  readonly request?: CandidateRequest;
}

/**
 * Returns the initial state of a candidate. Pass `won` if an earlier candidate of this run has won
 * the Lease and not used it.
 */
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

/**
 * Returns the state after `event`, with the actions and the request that the caller must carry out.
 * Has no side effects.
 */
export function step(state: CandidateState, event: CandidateEvent, now: CurrentFacts): Step {
  switch (event.kind) {
    case "Entry": {
      const { entry, atMs, jitter } = event;
      const log = observeEntry(state.log, entry, atMs, state.config.member);
      const next = { ...state, log, jitter, writer: entry.header.writer.nonce, activeMs: atMs };
      return entry.header.kind === "release" ? stepTo(next, { kind: "Wake" }) : stepTo(next);
    }
    case "EndOfLog": {
      const activeMs = Math.max(state.activeMs, event.atMs);
      return stepTo({ ...state, log: observeEnd(state.log, event.atMs), activeMs });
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
      return stepWithRequest(state, { kind: "Read", afterConflict: true });
    case "Failed":
      return stepTo({ ...state, failedMs: now.ms });
    case "Stop":
      break;
  }

  // Keep the Lease, so that the next run can ship the writes on this disk, unless another member
  // claims first.
  if (state.ownEpoch || state.won?.reason === "OwnEpoch") return stepTo(state);
  const mayHold = now.held !== undefined || state.tried !== undefined;
  return mayHold ? stepWithRequest(state, { kind: "GiveBack" }) : stepTo(state);
}

/**
 * Returns why this member may claim now, or undefined if it may not (rule 12). It must hold a
 * confirmed Lease, the log must show no primary that may be alive, and a poll of the log that was
 * sent after the win must have found nothing new. Any wait for a primary that was elected elsewhere
 * must be over, too.
 */
export function candidacyOf(state: CandidateState, now: CurrentFacts): Candidacy | undefined {
  const { log, won } = state;
  if (won === undefined || !holdsLease(now) || now.ms < waitUntilMs(state, now)) return undefined;
  if (isPrimaryAlive(state, now)) return undefined;

  const sinceMs = now.held?.sinceMs ?? Infinity;
  if (log.lastEmptyMs === undefined || log.lastEmptyMs < sinceMs) return undefined;
  if (log.lastAtMs <= sinceMs || log.last.kind !== "Release") return won;

  // The primary has handed over since the win.
  return { reason: "Released", detectMs: 0, leaseMs: Math.max(0, now.ms - log.lastAtMs) };
}

/**
 * Returns whether there is no primary to wait for: this member holds the Lease or may take it, and
 * the log shows no primary that may be alive.
 */
export function isVacant(state: CandidateState, now: CurrentFacts): boolean {
  return (holdsLease(now) || decide(state, now)?.may === true) && !isPrimaryAlive(state, now);
}

/**
 * Returns whether this member should ask the primary for a switchover, because it holds the Lease
 * while the primary stays alive through the log (rule 15). It first waits one retry period, so that
 * a primary that reaches the API server can notice that it has lost the Lease.
 */
export function wantsHandover(state: CandidateState, now: CurrentFacts): boolean {
  if (state.log.last.kind !== "Alive" || hasWriterEnded(state)) return false;
  const heldMs = now.ms - (now.held?.sinceMs ?? Infinity);
  return (
    holdsLease(now) && heldMs >= retryPeriodMs(state.config.leaseMs) && isPrimaryAlive(state, now)
  );
}

/**
 * Returns how many milliseconds to wait before the next `Tick`, which reads or renews the Lease.
 */
export function pauseMs(state: CandidateState, now: CurrentFacts): number {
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

/** Returns how many milliseconds to wait before the next poll of the log. */
export function logPollDelayMs(state: CandidateState, nowMs: number): number {
  return pollDelay(state.log, logConfig(state), nowMs);
}

/**
 * Returns the time until which this member leaves the cluster to a primary that was elected
 * elsewhere, or -Infinity if it need not wait.
 *
 * In the same namespace, a member whose own disk wrote the last epoch doesn't wait for itself. If
 * that disk may be a clone, the member waits, but not as long as the other standbys.
 */
export function waitUntilMs({ log: { last }, config }: CandidateState, now: CurrentFacts): number {
  if (last.kind !== "OwnEpoch" || now.isInOtherNamespace === true) return now.foreignUntilMs;
  return last.mayBeClone ? now.foreignUntilMs - headStartLeases * config.leaseMs : -Infinity;
}

/** Builds a step with these actions and no request. */
function stepTo(state: CandidateState, ...actions: readonly CandidateAction[]): Step {
  return { state, actions };
}

function stepWithRequest(state: CandidateState, request: CandidateRequest): Step {
  return { state, actions: [], request };
}

/**
 * Returns the step that records that the member wants to lead. Unless the Lease is held already,
 * the step asks for an immediate `Tick` if that wish is new or the Lease may be taken.
 */
function onWanted(state: CandidateState, atMs: number, now: CurrentFacts): Step {
  const next = { ...state, wantedMs: atMs, activeMs: Math.max(state.activeMs, atMs) };
  if (now.held !== undefined) return stepTo(next);
  const isUrgent = !isWanted(state, atMs) || decide(state, now)?.may === true;
  return isUrgent ? stepTo(next, { kind: "Wake" }) : stepTo(next);
}

/**
 * Returns the step for the periodic `Tick`. Without the Lease, the step reads it, except in the
 * pause after a failed request. With the Lease, the step gives it back if this member must wait for
 * a primary that was elected elsewhere, or if the primary still writes to the log a whole lease
 * after the win. Otherwise it forgets a lost Lease. It renews any other Lease when due, but only if
 * the member has recently polled the log or wanted to lead.
 */
function onTick(state: CandidateState, now: CurrentFacts): Step {
  const { held } = now;
  if (held === undefined) {
    return now.ms < pausedUntilMs(state)
      ? stepTo(state)
      : stepWithRequest(state, { kind: "Read", afterConflict: false });
  }

  // A primary that was elected elsewhere has claimed since this member took the Lease.
  if (now.ms < waitUntilMs(state, now)) return stepWithRequest(state, { kind: "GiveBack" });
  // The primary has not handed over, so it should get its Lease back.
  if (isPrimaryAlive(state, now) && state.log.lastAtMs - held.sinceMs > state.config.leaseMs) {
    return stepWithRequest(state, { kind: "GiveBack" });
  }

  if (held.lost !== undefined) {
    return stepTo({ ...state, lease: undefined }, { kind: "Forget" }, { kind: "Wake" });
  }

  // A member that makes no progress lets the Lease expire, so that another one can try.
  const isActive = now.ms - state.activeMs < stopAfterMs(state.config.leaseMs);
  return isActive && now.ms >= held.dueMs ? stepTo(state, { kind: "Renew" }) : stepTo(state);
}

/**
 * Returns the step that records a read of the Lease and reacts to it (`afterRead`). If no request
 * follows, the step also asks for a poll of the log when it sees a new version of the Lease, and
 * either that version has no holder or the log ends with a release.
 */
function onLeaseRead(before: CandidateState, read: LeaseRead, now: CurrentFacts): Step {
  const lease = observeLease(before.lease, read.stored, { sentMs: read.sentMs, readMs: now.ms });
  const next = afterRead({ ...before, lease }, read, now);
  const isNew = lease.readAtMs !== before.lease?.readAtMs;

  // A release is in the log before the Lease is cleared, and counts only after a newer poll.
  const isFreed = lease.stored?.record.holder === "" || before.log.last.kind === "Release";
  const needsPoll = isNew && isFreed && next.request === undefined;
  return needsPoll ? { ...next, actions: [...next.actions, { kind: "PollLog" }] } : next;
}

/**
 * Decides what follows a read of the Lease: accept that an unanswered write has won it, try to take
 * it, check whether its holder has exited, or do nothing.
 */
function afterRead(state: CandidateState, read: LeaseRead, now: CurrentFacts): Step {
  const { stored, writtenMs } = read;
  const isOwn = stored?.record.holder === holderText(state.config.self);
  // An earlier attempt without an answer has succeeded.
  if (state.tried !== undefined && isOwn && writtenMs !== undefined) {
    return win(state, stored, writtenMs, now);
  }

  const decision = decide(state, now);
  if (read.afterConflict || decision === undefined || !isWanted(state, now.ms)) {
    return stepTo(state);
  }
  if (decision.may) return take(state, decision.reason, now);

  const { check } = decision;
  const holder = parseHolder(stored?.record.holder ?? "");
  if (holder === undefined || check === undefined) return stepTo(state);
  if (check === "Holder" && !isRenewalOverdue(state)) return stepTo(state);
  return stepWithRequest(state, { kind: "Check", check, holder });
}

/**
 * Returns the step that tries to take the Lease, or an empty step if the member no longer wants to
 * lead.
 */
function take(state: CandidateState, reason: Candidacy["reason"], now: CurrentFacts): Step {
  if (!isWanted(state, now.ms)) return stepTo(state);
  return stepWithRequest({ ...state, tried: reason }, { kind: "Take", from: state.lease?.stored });
}

/**
 * Returns the step after the Lease was won. It records the reason and how long the wait took,
 * starts holding the Lease, and asks for a poll of the log.
 */
function win(state: CandidateState, stored: StoredLease, sentMs: number, now: CurrentFacts): Step {
  const { lease, log, tried: reason = "LeaseExpired" } = state;
  const byLease = reason === "LeaseExpired" || reason === "Evidence";
  const fromMs = (byLease ? lease?.readAtMs : log.lastAtMs) ?? now.ms;
  const noticedMs = (byLease ? lease?.firstUnchangedMs : log.firstEmptyMs) ?? fromMs;
  const detectMs = Math.max(0, noticedMs - fromMs);
  const won = { reason, detectMs, leaseMs: Math.max(0, now.ms - fromMs - detectMs) };
  return stepTo({ ...state, won }, { kind: "Keep", stored, sentMs, reason }, { kind: "PollLog" });
}

/**
 * Decides whether this member may take the Lease now. Returns undefined until both the Lease and
 * the end of the log have been read.
 */
function decide(state: CandidateState, now: CurrentFacts): LeaseDecision | undefined {
  const { lease, config, jitter, failedMs } = state;
  const log = logFacts(state, now);
  if (lease === undefined || log === undefined) return undefined;

  const dueMs = waitUntilMs(state, now);
  if (now.ms < dueMs) return { may: false, dueMs };
  return mayTakeLease(lease, log, { self: config.self, leaseMs: config.leaseMs, jitter, failedMs });
}

/**
 * Summarizes the log for `mayTakeLease`. Returns undefined until the end of the log is reached,
 * because the last writer is unknown before that.
 */
function logFacts(state: CandidateState, now: CurrentFacts): LogFacts | undefined {
  const { lastEmptyMs, last } = state.log;
  if (lastEmptyMs === undefined) return undefined;
  const mayClaim =
    last.kind === "Alive"
      ? !isPrimaryAlive(state, now)
      : candidacyByLog(state.log, logConfig(state), now.ms) !== undefined;
  return { last: last.kind, mayClaim, writer: state.writer, polledMs: lastEmptyMs };
}

/**
 * Returns whether the log's last entry may still keep another run's master running, whatever the
 * Lease says.
 */
function isPrimaryAlive(state: CandidateState, now: CurrentFacts): boolean {
  const { log, writer, config } = state;
  const { kind } = log.last;
  if (kind === "NoHistory" || kind === "Release" || writer === config.self.nonce) return false;
  // If the writer had lost its Lease, its exit proves nothing, because the pod that has exited here
  // may be a copy from a snapshot of etcd.
  if (hasWriterEnded(state) && !log.isWithoutLease) return false;
  return candidacyByLog(log, logConfig(state), now.ms) === undefined;
}

/**
 * Returns whether the run that wrote the last entry is known to have exited, or at least its pod in
 * this Kubernetes cluster.
 */
function hasWriterEnded({ log, writer, ended }: CandidateState): boolean {
  return log.last.kind === "OwnEpoch" || (writer !== undefined && writer === ended);
}

/** Returns whether this run holds a Lease that is neither lost nor past its renew deadline. */
function holdsLease({ held, ms }: CurrentFacts): boolean {
  return held !== undefined && held.lost === undefined && ms < held.untilMs;
}

/** Returns when the pause after the last failed request to the API server ends. */
function pausedUntilMs({ failedMs, config }: CandidateState): number {
  return failedMs + retryDelayMs(config.leaseMs);
}

/**
 * Returns the settings with which log-observation.ts decides when this candidate may claim, and how
 * often it polls the log.
 */
function logConfig({ config: { member, leaseMs }, jitter }: CandidateState): LogObservationConfig {
  // A takeover also waits for the Lease, so an idle log need not be polled more often than the
  // Lease.
  return { member, leaseMs, jitter, idlePollMs: retryPeriodMs(leaseMs) };
}

/**
 * Returns whether the member has wanted to lead within the last half lease. A member that may not
 * claim, or can't read the log, stops saying so, and must not take the Lease from the others.
 */
function isWanted({ wantedMs, config }: CandidateState, nowMs: number): boolean {
  return nowMs - wantedMs <= config.leaseMs * wantedOfLease;
}

/**
 * Returns whether the Lease has been unchanged for so long that its holder has missed a renewal.
 * Before that, there is no reason to ask Kubernetes about the holder's pod.
 */
function isRenewalOverdue({ lease, config }: CandidateState): boolean {
  const { readAtMs = 0, lastUnchangedMs = 0 } = lease ?? {};
  return lastUnchangedMs - readAtMs >= missedRetries * retryPeriodMs(config.leaseMs);
}
