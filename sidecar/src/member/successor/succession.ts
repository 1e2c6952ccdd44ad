import type { Clock } from "../../base/clock.ts";
import { Notify } from "../../base/concurrency/notify.ts";
import { messageOf, MetaMasterError } from "../../base/errors.ts";
import type { Grant } from "../election/deadlines.ts";
import type { Successor } from "../../log/format/entry.ts";
import type { LogWriter } from "../../log/log-types.ts";
import type { ConnectedStandby } from "./connected-standby.ts";
import type { PieceQueue, SendPiece } from "./piece-queue.ts";
import { StandbyPool, type StandbyPoolDeps } from "./standby-pool.ts";
import { distanceOf, type SuccessorConfig } from "./successor-config.ts";
import { problem, type SuccessorProblem, type SuccessorStatus } from "./successor-status.ts";
import type { Tail } from "./tail.ts";

/** An answer may take this part of the detection time. */
const ANSWER_OF_DETECTION = 1 / 5;
/** The longest pause before a standby that was dropped is named again, in detection times. */
const PAUSE_MAX = 20;

export interface SuccessionDeps extends Omit<StandbyPoolDeps, "onChange"> {
  /** uid. */
  readonly cluster: string;
  readonly clock: Clock;
  readonly writer: Pick<LogWriter, "append" | "epoch">;
  readonly pieces: Pick<PieceQueue, "begin">;
  readonly tail: Tail;
  /** False until the master serves. A failover during its start would gain nothing. */
  readonly mayName: () => boolean;
  /** `grant` has changed. The watchdog has the new deadline when this returns. */
  readonly onGrant: () => void;
  readonly hooks?:
    | { readonly grantAged?: (ageMs: number) => void; readonly successorDropped?: () => void }
    | undefined;
}

interface Named {
  readonly standby: ConnectedStandby;
  readonly successor: Successor;
  state: "Naming" | "Named" | "Dropping";
  /** The standby's `grantedMs` before its newest message. */
  grantedMs: number;
}

/** On the primary, for one term: names one connected standby in the log, and drops it again. */
export class Succession {
  readonly #config: SuccessorConfig;
  readonly #deps: SuccessionDeps;
  readonly #pool: StandbyPool;
  readonly #changed = new Notify();
  /** By the nonce of a standby's run. */
  readonly #pauses = new Map<string, { readonly ms: number; readonly untilMs: number }>();
  #named: Named | undefined;
  #tailId: string | undefined;
  #tailError: unknown;
  #lastDrop: string | undefined;
  #drops = 0;

  constructor(config: SuccessorConfig, deps: SuccessionDeps) {
    this.#config = config;
    this.#deps = deps;
    const onChange = (standby?: ConnectedStandby): void => {
      if (standby !== undefined && standby === this.#named?.standby) deps.onGrant();
      this.#reportGrantAge();
      this.#changed.notify();
    };
    this.#pool = new StandbyPool(
      { cluster: deps.cluster, epoch: deps.writer.epoch, detectionMs: config.detectionMs },
      { ...deps, onChange },
    );
  }

  /** Needed from before a `successor` entry is sent until the one that drops it is durable. */
  get grant(): Grant | undefined {
    const { detectionMs } = this.#config;
    return this.#named && { sentMs: this.#named.standby.grantedMs, detectionMs };
  }

  get standbys(): readonly ConnectedStandby[] {
    return this.#pool.standbys;
  }

  get status(): SuccessorStatus {
    const drops = this.#drops;
    // The log may name the tails while the entry that names or drops them is on its way.
    if (this.#named?.state !== "Named")
      return { drops, hasTails: this.#named?.successor.tails && true, problem: this.#whyNone() };
    const { standby, successor } = this.#named;
    const hasTails = successor.tails !== undefined;
    const ageMs = Math.max(0, this.#deps.clock.monotonicMs() - standby.grantedMs);
    return {
      drops,
      member: successor.member,
      hasTails,
      isInOtherZone: this.#distanceTo(standby) === 2,
      grantAgeSeconds: Math.round(ageMs) / 1000,
      problem: hasTails ? undefined : this.#whyNoTails(standby),
    };
  }

  /** Standbys write nothing into the log, so only their connections show this. */
  get duplicateError(): Error | undefined {
    const name = this.#pool.duplicateName;
    if (name === undefined) return undefined;
    return new MetaMasterError(
      "DuplicateIdentity",
      `Two standbys run under the name ${name}, and one may have a clone of the other's disk.`,
      { hint: "Stop one, or give it a name of its own." },
    );
  }

  /** Until `signal` aborts or the log takes no more entries. Never rejects. */
  async run(signal: AbortSignal): Promise<void> {
    const pinging = this.#pool.run(signal);
    try {
      await this.#prepareTail();
      let dropped: ConnectedStandby | undefined;
      for (;;) {
        const best = this.#best();
        if (best !== undefined) await this.#name(best, signal);
        // A standby that stops waits for this, so that the next one is named first.
        dropped?.close("it was dropped");
        dropped = best;
        if (best === undefined) await this.#changed.wait(signal);
        else await this.#keep(best, signal);
      }
    } catch (error) {
      // The grant stays necessary, because the log may still name the successor.
      this.#deps.logger.debug({ err: error }, `Names no more successors: ${messageOf(error)}`);
    }
    await pinging;
  }

  async #name(standby: ConnectedStandby, signal: AbortSignal): Promise<void> {
    const { logger, pieces, onGrant } = this.#deps;
    const { member } = standby.hello;
    const { detectionMs } = this.#config;
    const tails = this.#tailsWith(standby);
    const successor = { member, connection: standby.id, detectionMs, tails };
    const named: Named = { standby, successor, state: "Naming", grantedMs: standby.grantedMs };
    this.#named = named;
    onGrant();
    await this.#append(successor, signal);
    named.state = "Named";
    this.#reportGrantAge();
    pieces.begin(this.#sender(standby));
    const why = tails === undefined ? this.#whyNoTails(standby) : undefined;
    const text = `The successor is ${member}${why === undefined ? "" : `. ${why.message}`}`;
    logger[why === undefined ? "info" : "warn"]({ successor: member }, text);
  }

  /** Resolves when the log no longer names the standby. */
  async #keep(standby: ConnectedStandby, signal: AbortSignal): Promise<void> {
    const { clock, logger, onGrant } = this.#deps;
    const sinceMs = clock.monotonicMs();
    let why = this.#whyDrop(standby);
    for (; why === undefined; why = this.#whyDrop(standby)) await this.#changed.wait(signal);
    if (this.#named !== undefined) this.#named.state = "Dropping";
    const { member, nonce } = standby.hello;
    this.#lastDrop = `${member} was dropped: ${why.reason}`;
    this.#drops++;
    this.#deps.hooks?.successorDropped?.();
    const dropping = this.#append(undefined, signal);
    logger[why.isFailure ? "warn" : "info"](
      { successor: member },
      `Dropping the successor ${member}: ${why.reason}`,
    );
    await dropping;
    this.#named = undefined;
    onGrant();
    // Also after it has left, which a standby with a failing disk does again and again.
    if (why.isFailure || standby.hasLeft) this.#pause(nonce, clock.monotonicMs() - sinceMs);
    // Each connection is named once.
    if (!standby.hasLeft) standby.close("it was dropped");
  }

  /** A grant is oldest right before the next one replaces it. */
  #reportGrantAge(): void {
    const { clock, hooks } = this.#deps;
    if (this.#named === undefined) return;
    hooks?.grantAged?.(Math.max(0, clock.monotonicMs() - this.#named.grantedMs));
    this.#named.grantedMs = this.#named.standby.grantedMs;
  }

  async #append(successor: Successor | undefined, signal: AbortSignal): Promise<void> {
    const draft = { operations: [], sequences: [], more: false, successor };
    await this.#deps.writer.append({ kind: "successor", ...draft }, signal);
  }

  #whyDrop(standby: ConnectedStandby): { reason: string; isFailure: boolean } | undefined {
    const answerMs = this.#config.detectionMs * ANSWER_OF_DETECTION;
    if (standby.hasLeft) return { reason: "it has left", isFailure: false };
    if (standby.closedReason !== undefined)
      return { reason: standby.closedReason, isFailure: true };
    if (this.#pool.overdueMs(standby) > answerMs)
      return { reason: `it has not answered for ${Math.round(answerMs)} ms`, isFailure: true };
    if (this.#named?.successor.tails !== undefined && this.#tailId === undefined)
      return { reason: "this member's tail has failed", isFailure: false };
    const best = this.#best();
    if (best === undefined || this.#rankOf(best) <= this.#rankOf(standby)) return undefined;
    return { reason: `${best.hello.member} protects better`, isFailure: false };
  }

  #pause(nonce: string, namedForMs: number): void {
    const { detectionMs } = this.#config;
    const nowMs = this.#deps.clock.monotonicMs();
    const maxMs = PAUSE_MAX * detectionMs;
    const before = namedForMs < maxMs ? this.#pauses.get(nonce)?.ms : undefined;
    const ms = Math.min(maxMs, before === undefined ? detectionMs : 2 * before);
    for (const [each, { untilMs }] of this.#pauses)
      if (untilMs + 2 * maxMs < nowMs) this.#pauses.delete(each);
    this.#pauses.set(nonce, { ms, untilMs: nowMs + ms });
  }

  /** Only a standby with a fresh grant, which the replies of `hold-replies` can't outlast. */
  #best(): ConnectedStandby | undefined {
    if (!this.#deps.mayName()) return undefined;
    const nowMs = this.#deps.clock.monotonicMs();
    return this.#pool.standbys
      .filter(
        ({ grantedMs }) => nowMs - grantedMs <= this.#config.detectionMs * ANSWER_OF_DETECTION,
      )
      .filter(({ hello }) => nowMs >= (this.#pauses.get(hello.nonce)?.untilMs ?? -Infinity))
      .toSorted((one, other) => this.#rankOf(other) - this.#rankOf(one))[0];
  }

  #rankOf(standby: ConnectedStandby): number {
    return (this.#tailsWith(standby) === undefined ? 0 : 3) + this.#distanceTo(standby);
  }

  #distanceTo({ hello }: ConnectedStandby): number {
    return distanceOf(this.#config.topology, hello);
  }

  #tailsWith(standby: ConnectedStandby): Successor["tails"] {
    const [primary, successor] = [this.#tailId, standby.hello.tail];
    if (primary === undefined || successor === undefined || this.#distanceTo(standby) === 0)
      return undefined;
    return { primary, successor, logged: 0, synced: 0 };
  }

  #sender(standby: ConnectedStandby): SendPiece {
    return (piece, logged) =>
      new Promise((resolve) => {
        const own = this.#deps.tail.append(standby.id, piece, logged);
        Promise.all([standby.sendPiece(piece, logged), own]).then(
          () => resolve(),
          (error: unknown) => this.#tailFailed(error),
        );
      });
  }

  async #prepareTail(): Promise<void> {
    if (this.#config.waitFor === "Bucket") return;
    try {
      this.#tailId = await this.#deps.tail.prepare(this.#deps.writer.epoch);
    } catch (error) {
      this.#tailFailed(error);
    }
  }

  /** For the rest of the term. */
  #tailFailed(error: unknown): void {
    if (this.#tailError !== undefined) return;
    this.#tailId = undefined;
    this.#tailError = error;
    this.#deps.logger.error({ err: error }, problem("TailFailed", messageOf(error)).message);
    this.#changed.notify();
  }

  #whyNone(): SuccessorProblem {
    if (!this.#deps.mayName()) return problem("MasterStarting");
    if (this.#named?.state === "Naming") return problem("Changing");
    const isConnected = this.#pool.standbys.length > 0;
    return problem(isConnected ? "Changing" : "NoStandbyConnected", this.#lastDrop);
  }

  #whyNoTails(standby: ConnectedStandby): SuccessorProblem | undefined {
    if (this.#config.waitFor === "Bucket") return undefined;
    if (this.#tailError !== undefined) return problem("TailFailed", messageOf(this.#tailError));
    return problem(this.#distanceTo(standby) === 0 ? "SameNode" : "SuccessorWithoutTail");
  }
}
