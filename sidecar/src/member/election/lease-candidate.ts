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
  type Now,
} from "./candidate-step.ts";
import type { Candidacy, StandbyStart } from "./election.ts";
import type { ForeignPrimary } from "./foreign-primary.ts";
import { HeldLease } from "./held-lease.ts";
import type { LeaseClient } from "./lease-client.ts";
import { holderText, takenBy, unheld, type Holder } from "./lease-record.ts";

/** Checks that allow to take a Lease before it has expired. An error counts as false. */
export interface HolderCheck {
  /** The Lease belongs to an earlier run in this pod. True once its master has ended. */
  ownMasterEnded(holder: Holder, signal: AbortSignal): Promise<boolean>;
  /**
   * True if this holder's master has ended and can't start again without the Lease. An unreachable
   * holder is no proof.
   */
  hasEnded(holder: Holder, signal: AbortSignal): Promise<boolean>;
}

export interface CandidateDeps {
  readonly client: LeaseClient;
  readonly random: Random;
  readonly holderCheck: HolderCheck;
  /** Notified when the member should poll the log and ask for its candidacy. */
  readonly changed: Notify;
  readonly wake: Notify;
  readonly foreignPrimary: ForeignPrimary;
}

export interface WonLease {
  readonly hold: HeldLease;
  readonly candidacy: Candidacy;
}

/** Sends the requests of candidate-step.ts, which makes all decisions, and feeds it the answers. */
export class LeaseCandidate {
  readonly #deps: CandidateDeps;
  readonly #scope = new Scope();
  readonly #problems: CandidateProblems;
  readonly #running: Promise<void>;
  #state: CandidateState;
  #hold: HeldLease | undefined;
  /** Also after it was lost or given back. */
  lastHold: HeldLease | undefined;

  /**
   * `before`: a Lease that an earlier attempt has won and not used. `unreachable`: that of the
   * previous candidate.
   */
  constructor(
    config: CandidateConfig,
    deps: CandidateDeps,
    start: StandbyStart,
    before?: WonLease,
    unreachable?: Error,
  ) {
    this.#deps = deps;
    const problems = deps.client.problems.until(this.#scope.signal);
    problems.watch("Election", () => this.#hold?.problem);
    this.#problems = new CandidateProblems(problems, unreachable);
    this.#state = startCandidate(config, start, deps.random.float(), before?.candidacy);
    this.#hold = this.lastHold = before?.hold;
    if (start.last !== undefined) {
      // A wrong clock leads to one unnecessary failover, or to a longer wait.
      const ageMs = deps.client.clock.wallMs() - start.last.header.wallTimeMs;
      deps.foreignPrimary.observed(start.last, start.atMs, ageMs);
    } else if (start.claim !== undefined) deps.foreignPrimary.observed(start.claim, start.atMs);
    this.#running = this.#run();
  }

  observed(entry: ReadEntry, atMs: number): void {
    this.#deps.foreignPrimary.observed(entry, atMs);
    this.#step({ kind: "Entry", entry, atMs, jitter: this.#deps.random.float() });
  }

  observedEnd(atMs: number): void {
    this.#step({ kind: "EndOfLog", atMs });
  }

  wantToLead(atMs: number): void {
    this.#step({ kind: "Wanted", atMs });
  }

  candidacy(nowMs: number): Candidacy | undefined {
    return candidacyOf(this.#state, { ...this.#now(), ms: nowMs });
  }

  isVacant(nowMs: number): boolean {
    return isVacant(this.#state, { ...this.#now(), ms: nowMs });
  }

  pollDelayMs(nowMs: number): number {
    return logPollDelayMs(this.#state, nowMs);
  }

  get wantsHandover(): boolean {
    return wantsHandover(this.#state, this.#now());
  }

  get unreachable(): Error | undefined {
    return this.#problems.unreachable;
  }

  get ineligibleReason(): Error | undefined {
    return this.unreachable ?? this.#ledElsewhere;
  }

  get #ledElsewhere(): Error | undefined {
    const now = this.#now();
    if (now.ms >= waitUntilMs(this.#state, now)) return undefined;
    return this.#deps.foreignPrimary.reason(now.ms);
  }

  /** Ends the candidacy and passes the Lease on, for leadership. */
  transfer(): WonLease | undefined {
    this.#abort();
    const [hold, candidacy] = [this.#takeHold(), this.#state.won];
    return hold === undefined || candidacy === undefined ? undefined : { hold, candidacy };
  }

  /**
   * Ends the candidacy and gives the Lease back, unless this disk holds writes that the log lacks.
   * Does not take long and never rejects.
   */
  async end(lease: "GiveBack" | "Expire"): Promise<void> {
    this.#abort();
    await this.#running;
    if (lease === "GiveBack") await this.#send(this.#step({ kind: "Stop" }));
    this.#takeHold()?.close();
  }

  #abort(): void {
    this.#scope.abort(new Error("this member is no longer a candidate"));
  }

  #takeHold(): HeldLease | undefined {
    const hold = this.#hold;
    this.#hold = undefined;
    return hold;
  }

  #now(): Now {
    const { client, foreignPrimary } = this.#deps;
    const ms = client.clock.monotonicMs();
    const { waitUntilMs: foreignUntilMs, isInOtherNamespace } = foreignPrimary;
    return { ms, foreignUntilMs, isInOtherNamespace, held: this.#hold };
  }

  /** Never rejects. */
  async #run(): Promise<void> {
    const { client, wake } = this.#deps;
    const { signal } = this.#scope;
    while (!signal.aborted) {
      const since = wake.count;
      try {
        const request = this.#step({ kind: "Tick" });
        await this.#send(request);
        if (request !== undefined) this.#problems.succeeded();
      } catch (error) {
        if (signal.aborted) return;
        this.#step({ kind: "Failed" });
        this.#problems.failed(error);
      }
      const ms = pauseMs(this.#state, this.#now());
      await sleepOrNotified(client.clock, ms, { notify: wake, since }, signal);
    }
  }

  /** Carries out the actions at once, so that they agree with the state. */
  #step(event: CandidateEvent): CandidateRequest | undefined {
    const { state, actions, request } = step(this.#state, event, this.#now());
    this.#state = state;
    for (const action of actions) this.#act(action);
    return request;
  }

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
        const lost = this.#takeHold()?.lost;
        const message = `Lost the Lease before this member became primary: ${messageOf(lost)}`;
        return client.logger.warn({ err: lost }, message);
      }
      case "Keep":
        break;
    }
    const { stored, sentMs, reason } = action;
    foreignPrimary.leaseRead(stored, sentMs);
    client.logger.info(
      { reason, transitions: stored.record.transitions },
      `Took the Lease: ${reason}`,
    );
    this.#hold = this.lastHold = new HeldLease(client, stored, sentMs, () => {
      changed.notify();
      wake.notify();
    });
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
      case "GiveBack":
        await (this.#takeHold() ?? (await this.#findUnconfirmed()))?.release();
        return;
      case undefined:
        return;
    }
  }

  async #read(afterConflict: boolean): Promise<CandidateRequest | undefined> {
    const { client, foreignPrimary } = this.#deps;
    const { signal } = this.#scope;
    foreignPrimary.located(client.location ?? (await client.locate(signal)));
    const sentMs = client.clock.monotonicMs();
    const stored = await client.read(signal);
    if (stored === undefined && foreignPrimary.isInOtherNamespace) await this.#createUnheld();
    foreignPrimary.leaseRead(stored, sentMs);
    this.#problems.heldBy(stored?.record.holder ?? "");
    const writtenMs = stored === undefined ? undefined : client.sentMs(stored.record.renewTime);
    return this.#step({ kind: "LeaseRead", stored, sentMs, writtenMs, afterConflict });
  }

  /** A person needs a Lease to request a move. */
  async #createUnheld(): Promise<void> {
    const { client } = this.#deps;
    const record = unheld(client.attempt().stamp);
    try {
      await client.write("creating the Lease", undefined, record, this.#scope.signal);
    } catch (error) {
      if (!isKind(error, "conflict")) throw error;
    }
  }

  async #take(from: StoredLease | undefined): Promise<CandidateRequest | undefined> {
    const { client } = this.#deps;
    const attempt = client.attempt();
    const record = takenBy(client.self, client.leaseMs, attempt.stamp, from);
    try {
      const stored = await client.write("taking the Lease", from, record, this.#scope.signal);
      return this.#step({ kind: "Taken", stored, sentMs: attempt.sentMs });
    } catch (error) {
      if (!isKind(error, "conflict")) throw error;
      return this.#step({ kind: "Conflict" });
    }
  }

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

  /** An attempt without an answer may have won the Lease. */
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
