/**
 * Stops a master that serves a new, empty database instead of the replicated one.
 *
 * The shipper finds such a substitute, and then ships nothing, so no barrier returns. That is no
 * verdict yet, because a correct master may add a shard first and open its older databases next.
 * The verdict comes once the master has been ready for clients for some seconds without opening
 * them. See docs/decisions/0084-a-master-continues-with-the-data.md.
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

export interface SubstituteCheckDeps {
  readonly config: Pick<MemberConfig, "gate" | "health" | "failover" | "settings">;
  readonly deps: Pick<MemberDeps, "clock" | "logger" | "master" | "problems">;
  readonly use: () => Shipper["databaseUse"];
  /** Whether the master or one of its clients waits for a barrier. */
  readonly isBarrierWaiting: () => boolean;
  /** Makes the primary step down. */
  readonly fail: (failure: Failure) => void;
}

/** Times are monotonic. */
interface Suspicion {
  readonly sinceMs: number;
  /** Since when clients may have reached the master. */
  reachableSinceMs: number | undefined;
}

/** Decides what becomes of a substitute in one term. */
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

  /** Returns the error for the status, once clients may have reached a master with a substitute. */
  get problem(): Error | undefined {
    if (this.#suspicion?.reachableSinceMs === undefined) return undefined;
    return this.#context.use().substitute?.error;
  }

  /**
   * Watches one run of the master, until it uses all its databases or `life` aborts. Never rejects.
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
   * Records that the master has passed a health check. Returns why it must not count as serving all
   * the same, or undefined if it may.
   */
  async recordHealthy(): Promise<Failure | undefined> {
    const use = this.#context.use();
    if (use.usesAll) return undefined;

    if (!use.hasServed) {
      // Before the search, so that each database that it doesn't find is newer than this answer.
      const serves = this.#servesIfHealthy();
      await use.search();
      use.hasServed = serves && use.substitute === undefined;
    }
    return use.substitute && wrongDatabase(use.substitute.error);
  }

  /**
   * Resolves when the master's writes so far may be acknowledged: it has no substitute, or no
   * client can have caused them. Rejects with `DatabaseIgnored` if they are discarded.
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

  /** Whether a client of a master that was not seen to serve yet may be waiting for a barrier. */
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

  /** A client that waits for the barrier stays connected, and a refused health check doesn't. */
  async #hasLastingClient(signal: AbortSignal): Promise<boolean> {
    const { clock, master } = this.#context.deps;
    for (let looks = 0; looks < CLIENT_LOOKS; looks++) {
      if (master.hasClient?.() === false) return false;
      await clock.sleep(POLL_MS, signal);
    }
    return true;
  }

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
