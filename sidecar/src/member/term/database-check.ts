/**
 * Stops a master that breaks the rule for new and deleted databases (inherited-databases.ts).
 *
 * A correct master may break the rule for a moment: it may create a database first and open its
 * older ones next, or delete a database to restore it from a snapshot. So it gets a grace period.
 * That begins only once somebody is kept waiting, because a start may take many minutes. With
 * `OnSync`, a master can't use it to open older databases, because creating one waits for a
 * barrier.
 */
import type { Failure } from "../../../../api/src/failure-causes.ts";
import { withDeadline } from "../../base/concurrency/deadline.ts";
import { runTask, type Task } from "../../base/concurrency/run-task.ts";
import { pause } from "../../base/concurrency/scope.ts";
import { messageWithHint } from "../../base/errors.ts";
import { OPEN_GRACE_MS } from "../../replica/disk/database/declared-databases.ts";
import type { Shipper } from "../../replica/ship/ship-types.ts";
import type { MemberConfig } from "../member-config.ts";
import type { MemberDeps } from "../member-deps.ts";

const POLL_MS = 100;
/** How long the path of a deleted database may go without a new file. */
const REFILL_GRACE_MS = 30_000;

/** What the check needs from the member and its term. */
export interface DatabaseCheckDeps {
  readonly config: Pick<MemberConfig, "health">;
  readonly deps: Pick<MemberDeps, "clock" | "logger" | "master" | "problems">;
  readonly inherited: () => Shipper["inherited"];
  /** Whether the master or one of its clients waits for a barrier. */
  readonly isBarrierWaiting: () => boolean;
  /** Makes the primary step down. */
  readonly fail: (failure: Failure) => void;
}

/** The grace period of a violation. */
interface Grace {
  /** Monotonic. */
  readonly sinceMs: number;
  /** The violation's `kind` and `refilledFiles` at that time. */
  readonly kind: string;
  readonly refilledFiles: number;
}

/** Watches for one term which databases the master opens, creates and deletes. */
export class DatabaseCheck {
  /** The error `DatabaseIgnored`, once the master is stopped for it. */
  rejection: Error | undefined;
  readonly #context: DatabaseCheckDeps;
  #grace: Grace | undefined;

  constructor(context: DatabaseCheckDeps) {
    this.#context = context;
  }

  /**
   * Returns the error for the status during the grace period, or undefined. A removal shows only
   * after some seconds, because many masters delete and restore a database at each start.
   */
  get problem(): Error | undefined {
    if (this.#grace === undefined) return undefined;
    const { deps, inherited } = this.#context;
    const { violation } = inherited();
    const isRecent = deps.clock.monotonicMs() - this.#grace.sinceMs < OPEN_GRACE_MS;
    return violation?.kind === "Removal" && isRecent ? undefined : violation?.error;
  }

  /**
   * Checks a newly started master regularly, and makes the primary step down if a violation
   * outlasts its grace period. Resolves after that, once the master has opened all its databases,
   * or when `life` aborts. Never rejects.
   */
  run(life: AbortSignal): Promise<void> {
    const { config, deps, inherited } = this.#context;
    const { clock } = deps;
    const startMs = clock.monotonicMs();
    this.#grace = undefined;

    const nextPauseMs = (): number => {
      const ageMs = clock.monotonicMs() - (this.#grace?.sinceMs ?? startMs);
      return Math.min(config.health.intervalMs, Math.max(POLL_MS, ageMs / 10));
    };
    const task: Task = {
      source: "Verification",
      name: "check which databases the master opens",
      work: async () => {
        await this.#check(life);
        return inherited().areAllOpened || this.rejection !== undefined ? "Done" : undefined;
      },
      pause: () => pause(clock, nextPauseMs(), life),
      beginsWithPause: true,
    };
    return runTask(task, deps, life);
  }

  /** Looks at the disk, and returns why a healthy master must not serve yet, or undefined. */
  async findFailure(): Promise<Failure | undefined> {
    const inherited = this.#context.inherited();
    await inherited.search();
    const { violation } = inherited;
    return violation && wrongDatabase(violation.error);
  }

  /** Looks at the disk, and begins, restarts or ends the grace period, which may fail the term. */
  async #check(life: AbortSignal): Promise<void> {
    const { deps, isBarrierWaiting } = this.#context;
    const inherited = this.#context.inherited();
    await inherited.search();
    const { violation } = inherited;
    if (violation === undefined) {
      this.#grace = undefined;
      return;
    }

    const { kind, refilledFiles, holdsShipping, error } = violation;
    const grace = this.#grace;
    if (grace?.kind !== kind || (kind === "Removal" && refilledFiles > grace.refilledFiles)) {
      const isWaitedFor = (holdsShipping && isBarrierWaiting()) || (await this.#isHealthy(life));
      const sinceMs = deps.clock.monotonicMs();
      this.#grace = isWaitedFor ? { sinceMs, kind, refilledFiles } : undefined;
      return;
    }

    const graceMs = kind === "NewPath" ? OPEN_GRACE_MS : REFILL_GRACE_MS;
    if (deps.clock.monotonicMs() - grace.sinceMs < graceMs) return;
    inherited.reject();
    this.rejection = error;
    this.#context.fail(wrongDatabase(error));
  }

  /** Runs one health check, and returns whether it passed in time. Rejects if `signal` aborts. */
  async #isHealthy(signal: AbortSignal): Promise<boolean> {
    const { config, deps } = this.#context;
    const limit = {
      clock: deps.clock,
      ms: config.health.timeoutMs,
      signal,
      what: "the health check",
    };
    const health = await withDeadline(limit, (inner) => deps.master.healthy(inner)).catch(
      () => undefined,
    );
    signal.throwIfAborted();
    return health?.ok === true;
  }
}

/** Builds the failure with which a primary steps down because of the error `DatabaseIgnored`. */
export function wrongDatabase(error: Error): Failure {
  return { cause: "WrongDatabase", reason: messageWithHint(error).replace(/\.$/, "") };
}
