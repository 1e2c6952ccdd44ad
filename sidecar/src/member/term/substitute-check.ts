/**
 * Stops a master that serves a substitute, which is a new, empty database that it uses instead of
 * the replicated one.
 *
 * When the shipper finds a substitute, it ships nothing more, so no barrier returns. That is only a
 * suspicion, because a correct master may add a shard first and open its older databases next. The
 * master is stopped once it has been ready for clients for some seconds without opening them. See
 * docs/decisions/0084-a-master-continues-with-the-data.md.
 */
import type { Failure } from "../../../../api/src/failure-causes.ts";
import { withDeadline } from "../../base/concurrency/deadline.ts";
import { runTask, type Task } from "../../base/concurrency/run-task.ts";
import { pause } from "../../base/concurrency/scope.ts";
import { messageWithHint } from "../../base/errors.ts";
import { SUBSTITUTE_GRACE_MS } from "../../replica/disk/database/substitute-rule.ts";
import type { Shipper } from "../../replica/ship/ship-types.ts";
import type { MemberConfig } from "../member-config.ts";
import type { MemberDeps } from "../member-deps.ts";

/** A master that has just created its database usually opens its port within this time. */
const LISTEN_MS = 2000;
const POLL_MS = 100;
const CLIENT_LOOKS = 5;

/** What the check needs from the member and its term. */
export interface SubstituteCheckDeps {
  readonly config: Pick<MemberConfig, "gate" | "health" | "failover" | "settings">;
  readonly deps: Pick<MemberDeps, "clock" | "logger" | "master" | "problems">;
  /** Returns the shipper's record of which databases the master has opened. */
  readonly use: () => Shipper["databaseUse"];
  /** Whether the master or one of its clients waits for a barrier. */
  readonly isBarrierWaiting: () => boolean;
  /** Makes the primary step down. */
  readonly fail: (failure: Failure) => void;
}

/** A substitute that has been found, but not yet accepted or rejected. Times are monotonic. */
interface Suspicion {
  readonly sinceMs: number;
  /** Since when clients may have reached the master. */
  reachableSinceMs: number | undefined;
}

/** Decides, for one term, whether a new database of the master is legitimate or a substitute. */
export class SubstituteCheck {
  /** The error `DatabaseIgnored`, once the master is stopped for it. */
  rejection: Error | undefined;
  readonly #context: SubstituteCheckDeps;
  #suspicion: Suspicion | undefined;
  /** When this run of the master began, monotonic. */
  #startMs = 0;

  constructor(context: SubstituteCheckDeps) {
    this.#context = context;
  }

  /**
   * Returns the error for the status if clients may have reached a master that uses a new database
   * instead of the replicated one. Otherwise returns undefined.
   */
  get problem(): Error | undefined {
    if (this.#suspicion?.reachableSinceMs === undefined) return undefined;
    return this.#context.use().substitute?.error;
  }

  /**
   * Checks regularly which databases a newly started master opens, and makes the primary step down
   * if it serves a new one instead of the replicated one. Resolves after that, once the master uses
   * all its databases, or when `life` aborts. Never rejects.
   */
  run(life: AbortSignal): Promise<void> {
    const { config, deps, use } = this.#context;
    const { clock } = deps;
    this.#startMs = clock.monotonicMs();
    this.#suspicion = undefined;

    const nextPauseMs = (): number => {
      if (use().substitute !== undefined) return POLL_MS;
      if (use().hasServed) return config.health.intervalMs;
      const runningMs = clock.monotonicMs() - this.#startMs;
      return Math.min(config.health.intervalMs, Math.max(POLL_MS, runningMs / 100));
    };
    const task: Task = {
      source: "Verification",
      name: "check which databases the master opens",
      work: async () => {
        await this.#check(life);
        return use().usesAll || this.rejection !== undefined ? "Done" : undefined;
      },
      pause: () => pause(clock, nextPauseMs(), life),
      beginsWithPause: true,
    };
    return runTask(task, deps, life);
  }

  /**
   * Records that the master has passed a health check, and searches for new databases if it has not
   * served before. Returns a failure if it uses one instead of the replicated database, and
   * otherwise undefined.
   */
  async recordHealthy(): Promise<Failure | undefined> {
    const use = this.#context.use();
    if (use.usesAll) return undefined;

    if (!use.hasServed) {
      // Ask before the search, so that any database that the search misses is newer than this
      // answer.
      const serves = this.#servesIfHealthy();
      await use.search();
      use.hasServed = serves && use.substitute === undefined;
    }
    return use.substitute && wrongDatabase(use.substitute.error);
  }

  /**
   * Waits while the master is suspected of using a new database instead of the replicated one, so
   * that its writes are not acknowledged. If no client can have caused the writes, it lets them
   * pass and records that. Rejects with `DatabaseIgnored` if they are discarded.
   */
  async untilWritesCount(signal: AbortSignal): Promise<void> {
    const { clock, master } = this.#context.deps;
    const use = this.#context.use();
    while (use.substitute !== undefined) {
      const isOver = this.rejection !== undefined || !master.running;
      if (isOver && use.mustDiscard) throw use.substitute.error;
      if (isOver || (await this.#isStartWaiting(signal))) {
        use.hasDurableWrites = true;
        return;
      }
      await clock.sleep(POLL_MS, signal);
    }
  }

  /**
   * Returns whether a client may be waiting for a barrier, although the master has not been seen to
   * serve yet. If in doubt, it returns true. It may watch the master's connections for half a
   * second.
   */
  async mayHaveClient(signal: AbortSignal): Promise<boolean> {
    const { config, deps, isBarrierWaiting } = this.#context;
    // Nothing will show when a master without a health check and without a port serves.
    const runningMs = deps.clock.monotonicMs() - this.#startMs;
    const isPastStart = runningMs >= config.failover.openTimeoutMs / 2;
    if (config.health.hasNoCheck === true && isPastStart) return true;

    // A master whose sockets are hidden may have a client at any time.
    if (deps.master.hasClient?.() === undefined) return true;
    if (!isBarrierWaiting()) return false;
    return config.settings.durability === "OnReply" || (await this.#hasLastingClient(signal));
  }

  /** Whether a passed health check shows that the master has finished its start. */
  #servesIfHealthy(): boolean {
    const { config, deps } = this.#context;
    // A hot standby is healthy before it has begun to open its databases.
    const runningMs = deps.clock.monotonicMs() - this.#startMs;
    if (config.gate === "RoleAware" && runningMs < SUBSTITUTE_GRACE_MS) return false;
    return config.health.hasNoCheck !== true || deps.master.isListening?.() !== false;
  }

  /**
   * Updates which databases the master uses. If it has a new one instead of the replicated one,
   * this advances the suspicion, which may fail the term. Otherwise it clears the suspicion.
   */
  async #check(life: AbortSignal): Promise<void> {
    const { config } = this.#context;
    const use = this.#context.use();
    if (!use.servesOlderData || use.substitute !== undefined || use.doubt !== undefined) {
      await use.review();
    }

    // The supervisor reports only the first passed check, which says too little about these masters.
    const passesEarly = config.health.hasNoCheck === true || config.gate === "RoleAware";
    if (passesEarly && !use.hasServed && !use.usesAll && (await this.#isHealthy(life))) {
      await this.recordHealthy();
    }

    if (use.substitute === undefined) this.#suspicion = undefined;
    else await this.#decide(use.substitute.evidence === "OwnName", life);
  }

  /**
   * Advances the suspicion against a new database by one step. It records when clients can first
   * reach the master, and rejects the database after a grace period from then. With `hasOwnName`,
   * that period begins at once. It accepts a database that the master has rebuilt, or whose master
   * has no health check and opens no port for a long time.
   */
  async #decide(hasOwnName: boolean, life: AbortSignal): Promise<void> {
    const { config, deps } = this.#context;
    const use = this.#context.use();
    const nowMs = deps.clock.monotonicMs();
    this.#suspicion ??= { sinceMs: nowMs, reachableSinceMs: undefined };
    const suspicion = this.#suspicion;

    if (suspicion.reachableSinceMs !== undefined) {
      if (nowMs - suspicion.reachableSinceMs >= SUBSTITUTE_GRACE_MS) this.#reject();
    } else if (hasOwnName) {
      suspicion.reachableSinceMs = nowMs;
    } else if (await this.#isReachable(life)) {
      if (!(await use.acceptIfRebuilt())) suspicion.reachableSinceMs = nowMs;
    } else if (config.health.hasNoCheck === true) {
      // Nothing will show when a master without a health check and without a port serves.
      if (nowMs - suspicion.sinceMs >= config.failover.openTimeoutMs / 2) use.accept();
    }
  }

  /**
   * Rejects the database that the master uses instead of the replicated one, and fails the term.
   */
  #reject(): void {
    const use = this.#context.use();
    use.reject();
    this.rejection = use.substitute?.error;
    if (this.rejection !== undefined) this.#context.fail(wrongDatabase(this.rejection));
  }

  /**
   * Whether the master waits for a barrier although no client can reach it yet. That barrier must
   * return, or the master would never get to its older databases.
   */
  async #isStartWaiting(signal: AbortSignal): Promise<boolean> {
    const { config, deps, isBarrierWaiting } = this.#context;
    const suspicion = this.#suspicion;
    if (suspicion === undefined || suspicion.reachableSinceMs !== undefined) return false;
    // With `OnReply`, it is a client that waits.
    if (config.settings.durability === "OnReply" || !isBarrierWaiting()) return false;
    if (deps.clock.monotonicMs() - suspicion.sinceMs < LISTEN_MS) return false;
    return !(await this.#isReachable(signal)) && deps.master.running;
  }

  /**
   * Whether the master serves clients now. It may do so without passing its health check, for
   * example because its only thread waits for the barrier of a client's write.
   */
  async #isReachable(signal: AbortSignal): Promise<boolean> {
    const { config, deps, isBarrierWaiting } = this.#context;
    if (config.health.hasNoCheck === true) return deps.master.isListening?.() !== false;
    if (await this.#isHealthy(signal)) return true;
    if (config.settings.durability === "OnReply" || !isBarrierWaiting()) return false;
    return await this.#hasLastingClient(signal);
  }

  /**
   * Returns whether the master has an open connection throughout half a second, or true if that
   * can't be seen. A client that waits for a barrier stays connected, and a refused health check
   * doesn't.
   */
  async #hasLastingClient(signal: AbortSignal): Promise<boolean> {
    const { clock, master } = this.#context.deps;
    for (let looks = 0; looks < CLIENT_LOOKS; looks++) {
      if (master.hasClient?.() === false) return false;
      await clock.sleep(POLL_MS, signal);
    }
    return true;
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
