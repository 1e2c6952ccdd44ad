import type { Clock } from "../../base/clock.ts";
import { untilAborted } from "../../base/concurrency/scope.ts";
import type { Position } from "../../log/format/entry.ts";
import type { PositionFound } from "../../log/log-positions.ts";
import type { Replication } from "../member-deps.ts";

/** A result counts for this long. It outlasts the default detection time, in which it is made. */
const VALID_MS = 5000;

export interface PreflightDeps {
  readonly clock: Clock;
  readonly replication: Pick<Replication, "findEnd" | "checkStore">;
  readonly stop: AbortSignal;
}

/** The checks of one position. `endedMs` is monotonic, and Infinity while they run. */
interface Run {
  readonly end: Position;
  readonly result: Promise<PositionFound | "Failed">;
  readonly hasTestedPut: boolean;
  endedMs: number;
}

/**
 * The checks that must pass before a standby writes to the log: that the log really ends here, that
 * the cluster still exists, and that the store still fences. Clients wait for every request of a
 * takeover, so the checks run in parallel, and begin while the standby is still waiting or
 * polling.
 */
export class Preflight {
  readonly #deps: PreflightDeps;
  #run: Run | undefined;

  constructor(deps: PreflightDeps) {
    this.#deps = deps;
  }

  /**
   * Starts the checks for a write after `end` in the background, unless they are running or have
   * just passed. `testPut` is a further check.
   */
  start(end: Position, testPut?: () => Promise<void>): void {
    if (this.#covers(end, testPut)) return;
    const { clock, stop } = this.#deps;
    // `check` repeats a failed run, so that its caller gets the error.
    const result = this.#send(end, testPut, stop)
      .catch(() => "Failed" as const)
      .then((found) => {
        run.endedMs = found === "in" ? clock.monotonicMs() : -Infinity;
        return found;
      });
    const run: Run = { end, result, hasTestedPut: testPut !== undefined, endedMs: Infinity };
    this.#run = run;
  }

  /**
   * Returns `in` once the checks for a write after `end` have passed, or `trimmed` if the log was
   * trimmed there. Each result is used only once. Throws the errors of the checks.
   */
  async check(
    end: Position,
    signal: AbortSignal,
    testPut?: () => Promise<void>,
  ): Promise<PositionFound> {
    const started = this.#covers(end, testPut) ? this.#run : undefined;
    this.#run = undefined;
    if (started !== undefined && (await untilAborted(started.result, signal)) === "in") return "in";
    return await this.#send(end, testPut, signal);
  }

  /** Returns whether the last run is about these checks, and is still running or has just passed. */
  #covers({ slot, chain }: Position, testPut: unknown): boolean {
    const run = this.#run;
    if (run?.end.slot !== slot || run.end.chain !== chain) return false;
    const isRecent = this.#deps.clock.monotonicMs() - run.endedMs < VALID_MS;
    return isRecent && (run.hasTestedPut || testPut === undefined);
  }

  async #send(
    end: Position,
    testPut: (() => Promise<void>) | undefined,
    signal: AbortSignal,
  ): Promise<PositionFound> {
    const { replication } = this.#deps;
    const others = Promise.all([replication.checkStore(signal), testPut?.()]);
    // An error about the log says more than one about the store, so it is awaited first.
    others.catch(() => undefined);
    const found = await replication.findEnd(end, signal);
    if (found === "in") await others;
    return found;
  }
}
