import type { Timer } from "../../base/clock.ts";
import { messageOf, MetaMasterError } from "../../base/errors.ts";
import type { Problems } from "../../base/problems.ts";
import type { MemberDeps } from "../member-deps.ts";
import type { StatusRecord } from "../status/status-record.ts";

/** A sidecar that notices its deadline later than this was not running itself. */
const STALLED_MS = 250;

interface PauseReportDeps extends Pick<MemberDeps, "clock" | "logger" | "master" | "hooks"> {
  readonly status: Pick<StatusRecord, "pauses">;
  /** The term's registry. */
  readonly problems: Problems;
  /** Returns whether the primary needs the answers of a successor to lead. */
  readonly hasSuccessor: () => boolean;
  /** Returns the error that delays the log's next entry, if there is one. */
  readonly logError: () => unknown;
}

/** A pause that has not ended yet. */
interface Pause {
  /** When the deadline passed, monotonic. */
  readonly sinceMs: number;
  /** The status text, without the log's current error. */
  readonly message: string;
  /** Turns the clients away. */
  readonly timer: Timer;
}

/**
 * Tells the rest of the member about the pauses of one term's master: the status, the logger, work
 * that must not wait for a paused master, and the proxy. The watchdog does the pausing itself.
 */
export class PauseReport {
  readonly #leaseMs: number;
  readonly #deps: PauseReportDeps;
  readonly #problems: Problems;
  #begun = new AbortController();
  #pause: Pause | undefined;

  constructor(leaseMs: number, deps: PauseReportDeps) {
    this.#leaseMs = leaseMs;
    this.#deps = deps;
    this.#problems = deps.problems.childUntil();
    this.#problems.watch("Master", () => this.#problem);
  }

  /** Returns a signal that has aborted if the master is paused, or aborts at its next pause. */
  get signal(): AbortSignal {
    return this.#begun.signal;
  }

  /** Records that leadership ran out at `sinceMs` (monotonic). Does nothing during a pause. */
  recordPaused(sinceMs: number): void {
    if (this.#pause !== undefined) return;
    const { clock, hooks, master, status } = this.#deps;
    if (master.running) status.pauses += 1;
    const agoMs = clock.monotonicMs() - sinceMs;
    const since = new Date(clock.wallMs() - agoMs).toISOString();
    const message = `The master has been paused since ${since}, because ${this.#reason(agoMs)}`;

    // An isolated primary never learns that it was replaced, so its clients must look elsewhere.
    const timer = clock.after(this.#leaseMs, () => hooks?.turnClientsAway?.(true));
    this.#pause = { sinceMs, message, timer };
    this.#begun.abort(new MetaMasterError("MasterPaused", `${message}.`));
    this.#problems.update();
  }

  /** Records that the primary leads again. Does nothing unless the master was paused. */
  recordContinued(): void {
    if (this.#pause === undefined) return;
    const { clock, logger, master } = this.#deps;
    const pausedMs = Math.round(clock.monotonicMs() - this.#pause.sinceMs);
    if (master.running) {
      logger.info({ pausedMs }, `The master continues after a pause of ${pausedMs} ms`);
    }
    this.close();
    this.#begun = new AbortController();
    this.#problems.update();
  }

  /** Forgets the current pause, and admits clients again. Call it when the term ends. */
  close(): void {
    if (this.#pause === undefined) return;
    this.#pause.timer.cancel();
    this.#pause = undefined;
    this.#deps.hooks?.turnClientsAway?.(false);
  }

  /** Returns why leadership ran out, `agoMs` before this process noticed it. */
  #reason(agoMs: number): string {
    if (agoMs > STALLED_MS) return "its sidecar has stalled";
    return this.#deps.hasSuccessor()
      ? "the primary could neither renew its leadership nor drop its successor in time"
      : "the primary could not renew its lease in time";
  }

  /** Returns `MasterPaused` while a master is paused. */
  get #problem(): Error | undefined {
    const { master, logError } = this.#deps;
    if (this.#pause === undefined || !master.running) return undefined;
    const cause = logError();
    const { message } = this.#pause;
    const text = cause === undefined ? `${message}.` : `${message}: ${messageOf(cause)}`;
    return new MetaMasterError("MasterPaused", text, { cause });
  }
}
