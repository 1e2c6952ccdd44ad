import { isKind, messageOf } from "../../base/errors.ts";
import type { Random } from "../../base/random.ts";
import type { StoredLease } from "./lease-store.ts";
import type { ReadEntry } from "../../log/format/entry.ts";
import { type Notify, sleepOrNotified } from "../../base/concurrency/notify.ts";
import { Scope } from "../../base/concurrency/scope.ts";
import { CandidateProblems } from "./candidate-problems.ts";
import {
  candidacyOf,
  isVacant,
  logPollDelayMs,
  pauseMs,
  startCandidate,
  step,
  waitUntilMs,
  wantsHandover,
  type CandidateAction,
  type CandidateConfig,
  type CandidateEvent,
  type CandidateRequest,
  type CandidateState,
  type CurrentFacts,
} from "./candidate-step.ts";
import type { Candidacy, StandbyStart } from "./election.ts";
import type { ForeignPrimary } from "./foreign-primary.ts";
import { HeldLease } from "./held-lease.ts";
import type { LeaseClient } from "./lease-client.ts";
import { holderText, takenBy, unheld, type Holder } from "./lease-record.ts";

/** Checks that let a candidate take a Lease before it has expired. An error counts as false. */
export interface HolderCheck {
  /** Returns whether the master of `holder`, an earlier sidecar process in this pod, has exited. */
  ownMasterEnded(holder: Holder, signal: AbortSignal): Promise<boolean>;
  /**
   * Returns whether this holder's master has exited and can't start again without the Lease. An
   * unreachable holder is no proof.
   */
  hasEnded(holder: Holder, signal: AbortSignal): Promise<boolean>;
}

export interface CandidateDeps {
  readonly client: LeaseClient;
  readonly random: Random;
  readonly holderCheck: HolderCheck;
  /** Notified when the member should poll the log and ask for its candidacy. */
  readonly changed: Notify;
  /** Ends the sleep of the candidate's own loop. */
  readonly wake: Notify;
  readonly foreignPrimary: ForeignPrimary;
}

/** A Lease that a candidate has won, and why it was allowed to take it. */
export interface WonLease {
  readonly hold: HeldLease;
  readonly candidacy: Candidacy;
}

/**
 * Competes for the Lease on behalf of a standby. The state machine in candidate-step.ts makes all
 * decisions. This class sends its requests, and feeds it the answers.
 */
export class LeaseCandidate {
  readonly #deps: CandidateDeps;
  readonly #scope = new Scope();
  readonly #problems: CandidateProblems;
  readonly #running: Promise<void>;
  #state: CandidateState;
  #hold: HeldLease | undefined;
  /** The Lease that was won last. It stays set after that Lease was lost or given back. */
  lastHold: HeldLease | undefined;

  /**
   * Starts competing in the background. `before` is a Lease that the previous candidate has won and
   * not used, and `unreachable` is that candidate's `LeaseUnreachable` error.
   */
  constructor(
    config: CandidateConfig,
    deps: CandidateDeps,
    start: StandbyStart,
    before?: WonLease,
    unreachable?: Error,
  ) {
    this.#deps = deps;
    const problems = deps.client.problems.childUntil(this.#scope.signal);
    problems.watch("Election", () => this.#hold?.problem);
    this.#problems = new CandidateProblems(problems, unreachable);
    this.#state = startCandidate(config, start, deps.random.float(), before?.candidacy);
    this.lastHold = before?.hold;
    this.#hold = this.lastHold;

    if (start.last !== undefined) {
      // A wrong clock leads to one unnecessary failover, or to a longer wait.
      const ageMs = deps.client.clock.wallMs() - start.last.header.wallTimeMs;
      deps.foreignPrimary.recordEntry(start.last, start.atMs, ageMs);
    } else if (start.claim !== undefined) {
      deps.foreignPrimary.recordEntry(start.claim, start.atMs);
    }

    this.#running = this.#run();
  }

  /** Records an entry that the standby has read. `atMs` is taken after the read. */
  recordEntry(entry: ReadEntry, atMs: number): void {
    this.#deps.foreignPrimary.recordEntry(entry, atMs);
    this.#step({ kind: "Entry", entry, atMs, jitter: this.#deps.random.float() });
  }

  /** Records that a poll of the log, sent at `atMs`, found no new entry. */
  recordEmptyPoll(atMs: number): void {
    this.#step({ kind: "EndOfLog", atMs });
  }

  /** Allows this candidate to take the Lease during the next half lease. */
  wantToLead(atMs: number): void {
    this.#step({ kind: "Wanted", atMs });
  }

  /** Returns why this member may claim now, or undefined if it may not. */
  candidacy(nowMs: number): Candidacy | undefined {
    return candidacyOf(this.#state, { ...this.#currentFacts(), ms: nowMs });
  }

  /** Returns whether neither the Lease nor the log shows a primary to wait for. */
  isVacant(nowMs: number): boolean {
    return isVacant(this.#state, { ...this.#currentFacts(), ms: nowMs });
  }

  /** Returns how many milliseconds to wait before the next poll of the log. */
  pollDelayMs(nowMs: number): number {
    return logPollDelayMs(this.#state, nowMs);
  }

  /**
   * Returns whether to ask for a switchover, because this member holds the Lease while the primary
   * stays alive through the log.
   */
  get wantsHandover(): boolean {
    return wantsHandover(this.#state, this.#currentFacts());
  }

  /**
   * Returns a `LeaseUnreachable` error if the last two or more requests for the Lease have failed.
   */
  get unreachable(): Error | undefined {
    return this.#problems.unreachable;
  }

  /**
   * Returns why this member can't take over, if it can't reach the Lease or must wait for a primary
   * that was elected elsewhere.
   */
  get ineligibleReason(): Error | undefined {
    return this.unreachable ?? this.#ledElsewhere;
  }

  /**
   * Returns the error to report while this member waits for a primary that was elected elsewhere.
   */
  get #ledElsewhere(): Error | undefined {
    const now = this.#currentFacts();
    if (now.ms >= waitUntilMs(this.#state, now)) return undefined;
    return this.#deps.foreignPrimary.reason(now.ms);
  }

  /**
   * Stops this candidate without releasing the Lease, and returns the Lease for the primary or the
   * next candidate to use. Returns undefined if it holds no Lease.
   */
  transfer(): WonLease | undefined {
    this.#abort();
    const hold = this.#detachHold();
    const candidacy = this.#state.won;
    return hold === undefined || candidacy === undefined ? undefined : { hold, candidacy };
  }

  /**
   * Stops this candidate and its renewals. With `GiveBack` it also releases the Lease, unless this
   * disk may hold writes that the log lacks. Does not take long and never rejects.
   */
  async end(lease: "GiveBack" | "Expire"): Promise<void> {
    this.#abort();
    await this.#running;
    if (lease === "GiveBack") await this.#send(this.#step({ kind: "Stop" }));
    this.#detachHold()?.close();
  }

  /** Stops the background loop, and cancels its request. */
  #abort(): void {
    this.#scope.abort(new Error("this member is no longer a candidate"));
  }

  /** Removes the held Lease from this candidate and returns it. Sends no request. */
  #detachHold(): HeldLease | undefined {
    const hold = this.#hold;
    this.#hold = undefined;
    return hold;
  }

  /**
   * Returns the current time, the held Lease and the wait for a foreign primary, as input for
   * `step`.
   */
  #currentFacts(): CurrentFacts {
    const { client, foreignPrimary } = this.#deps;
    const ms = client.clock.monotonicMs();
    const { waitUntilMs: foreignUntilMs, isInOtherNamespace } = foreignPrimary;
    return { ms, foreignUntilMs, isInOtherNamespace, held: this.#hold };
  }

  /**
   * Ticks the state machine and sends its requests, until the candidate stops. Reports failed
   * requests as problems, and never rejects.
   */
  async #run(): Promise<void> {
    const { client, wake } = this.#deps;
    const { signal } = this.#scope;
    while (!signal.aborted) {
      const since = wake.count;
      try {
        const request = this.#step({ kind: "Tick" });
        await this.#send(request);
        if (request !== undefined) this.#recordSuccess();
      } catch (error) {
        if (signal.aborted) return;
        this.#step({ kind: "Failed" });
        this.#problems.recordFailure(error);
      }
      const ms = pauseMs(this.#state, this.#currentFacts());
      await sleepOrNotified(client.clock, ms, { notify: wake, since }, signal);
    }
  }

  /**
   * Records that a request has succeeded. If that ends an outage of the Lease, it has the standby
   * poll the log at once, because the old primary's head start begins only with that poll.
   */
  #recordSuccess(): void {
    const wasUnreachable = this.unreachable !== undefined;
    this.#problems.recordSuccess();
    if (wasUnreachable) this.#deps.changed.notify();
  }

  /**
   * Applies an event to the state, and returns the request to send next, if any. It carries out the
   * resulting actions at once, so that they agree with the state.
   */
  #step(event: CandidateEvent): CandidateRequest | undefined {
    const { state, actions, request } = step(this.#state, event, this.#currentFacts());
    this.#state = state;
    for (const action of actions) this.#act(action);
    return request;
  }

  /**
   * Carries out one action of the state machine: wakes a loop, or starts to hold, renews or forgets
   * the Lease.
   */
  #act(action: CandidateAction): void {
    const { client, changed, wake, foreignPrimary } = this.#deps;
    switch (action.kind) {
      case "Wake":
        return wake.notify();
      case "PollLog":
        return changed.notify();
      case "Renew":
        return this.#hold?.renew();
      case "Forget": {
        const lost = this.#detachHold()?.lost;
        const message = `Lost the Lease before this member became primary: ${messageOf(lost)}`;
        return client.logger.warn({ err: lost }, message);
      }
      case "Keep":
        break;
    }

    const { stored, sentMs, reason } = action;
    foreignPrimary.recordLeaseRead(stored, sentMs);
    client.logger.info(
      { reason, transitions: stored.record.transitions },
      `Took the Lease: ${reason}`,
    );
    this.lastHold = new HeldLease(client, stored, sentMs, () => {
      changed.notify();
      wake.notify();
    });
    this.#hold = this.lastHold;
  }

  /** Sends this request, and those that follow from its answer. */
  async #send(request: CandidateRequest | undefined): Promise<void> {
    switch (request?.kind) {
      case "Read":
        return await this.#send(await this.#read(request.afterConflict));
      case "Check":
        if (!(await this.#hasEnded(request))) return;
        return await this.#send(this.#step({ kind: "HolderEnded", check: request.check }));
      case "Take":
        return await this.#send(await this.#take(request.from));
      case "GiveBack": {
        const hold = this.#detachHold() ?? (await this.#findUnconfirmed());
        await hold?.release();
        return;
      }
      case undefined:
        return;
    }
  }

  /**
   * Reads the Lease, records the result, and returns the state machine's next request, if any. If
   * the Lease is missing and the cluster belongs to another namespace, it creates one without a
   * holder.
   */
  async #read(afterConflict: boolean): Promise<CandidateRequest | undefined> {
    const { client, foreignPrimary } = this.#deps;
    const { signal } = this.#scope;
    foreignPrimary.setLocation(client.location ?? (await client.locate(signal)));
    const sentMs = client.clock.monotonicMs();
    const stored = await client.read(signal);
    if (stored === undefined && foreignPrimary.isInOtherNamespace) await this.#createUnheld();

    foreignPrimary.recordLeaseRead(stored, sentMs);
    this.#problems.recordHolder(stored?.record.holder ?? "");
    const writtenMs = stored === undefined ? undefined : client.sentMs(stored.record.renewTime);
    return this.#step({ kind: "LeaseRead", stored, sentMs, writtenMs, afterConflict });
  }

  /**
   * Creates a Lease without a holder, because a person requests a move by annotating the Lease.
   * Does nothing if another member was faster.
   */
  async #createUnheld(): Promise<void> {
    const { client } = this.#deps;
    const record = unheld(client.registerWrite().stamp);
    try {
      await client.write("creating the Lease", undefined, record, this.#scope.signal);
    } catch (error) {
      if (!isKind(error, "conflict")) throw error;
    }
  }

  /**
   * Tries to write this run into the Lease as its holder, replacing the version `from`. Reports the
   * win or the conflict to the state machine, and returns its next request, if any.
   */
  async #take(from: StoredLease | undefined): Promise<CandidateRequest | undefined> {
    const { client } = this.#deps;
    const attempt = client.registerWrite();
    const record = takenBy(client.self, client.leaseMs, attempt.stamp, from);
    try {
      const stored = await client.write("taking the Lease", from, record, this.#scope.signal);
      return this.#step({ kind: "Taken", stored, sentMs: attempt.sentMs });
    } catch (error) {
      if (!isKind(error, "conflict")) throw error;
      return this.#step({ kind: "Conflict" });
    }
  }

  /**
   * Returns whether the holder's master is known to have exited. A failed check of another pod
   * counts as false, while a failed check in this pod throws.
   */
  async #hasEnded({ check, holder }: CandidateRequest & { kind: "Check" }): Promise<boolean> {
    const { client, holderCheck } = this.#deps;
    const { signal } = this.#scope;
    if (check === "OwnMaster") {
      return await client.call("looking for the master of an earlier run", signal, (inner) =>
        holderCheck.ownMasterEnded(holder, inner),
      );
    }

    try {
      return await client.call("asking Kubernetes for the holder's pod", signal, (inner) =>
        holderCheck.hasEnded(holder, inner),
      );
    } catch (error) {
      signal.throwIfAborted();
      client.logger.debug(
        { err: error },
        `Can't find out whether the holder has ended: ${messageOf(error)}`,
      );
      return false;
    }
  }

  /**
   * Reads the Lease and returns it if this run is its holder, because an attempt that got no answer
   * may have won it. Returns undefined otherwise, or if the read fails.
   */
  async #findUnconfirmed(): Promise<HeldLease | undefined> {
    const { client } = this.#deps;
    try {
      const stored = await client.read(new AbortController().signal);
      if (stored?.record.holder !== holderText(client.self)) return undefined;
      return new HeldLease(client, stored, -Infinity, () => undefined);
    } catch (error) {
      client.logger.debug(
        { err: error },
        `Can't find out whether this member holds the Lease, it would expire by itself: ${messageOf(error)}`,
      );
      return undefined;
    }
  }
}
