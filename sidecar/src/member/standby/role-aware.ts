import { Backoff } from "../../base/concurrency/backoff.ts";
import { MetaMasterError } from "../../base/errors.ts";
import type { Problems } from "../../base/problems.ts";
import type { MemberConfig } from "../member-config.ts";
import type { MemberDeps } from "../member-deps.ts";
import { SILENT_MS_MAX } from "../rules/hot-standby-times.ts";
import { PROGRESS_MS_MAX, StartLimit } from "../rules/start-limit.ts";
import type { LogTracker } from "../log-tracker.ts";

/** A master's attempt to load its state. */
interface Load {
  readonly sinceMs: number;
  readonly limit: StartLimit;
  /** A master process has exited before it had loaded. */
  hasEnded?: true;
  failure?: Error | undefined;
}

type RoleAwareDeps = Pick<MemberDeps, "master" | "clock" | "random" | "election">;

/**
 * Runs and watches the master of a hot standby (`gate: RoleAware`), which is a read-only secondary.
 * The master's requests to /v1/role show whether it has loaded its state. Only a recent request
 * counts, because in a pod the sidecar can't see that a standby's master has restarted and is
 * loading again.
 */
export class RoleAwareRunner {
  readonly #config: MemberConfig;
  readonly #deps: RoleAwareDeps;
  readonly #tracker: LogTracker;
  readonly #backoff: Backoff;
  #notBeforeMs = -Infinity;
  /** This process has started the master. In a pod the kubelet does. */
  #isChild = false;
  /**
   * The newest role request of the current master process. An open long poll has no `answeredMs`.
   */
  #request: { readonly isLoading: boolean; answeredMs?: number } | undefined;
  /**
   * The current load. It stays set until the master has loaded, even across restarts of the master.
   */
  #load: Load | undefined;
  #vacantSinceMs: number | undefined;

  constructor(config: MemberConfig, deps: RoleAwareDeps, tracker: LogTracker) {
    this.#config = config;
    this.#deps = deps;
    this.#tracker = tracker;
    this.#backoff = new Backoff(config.retry, deps.random);
  }

  /**
   * Returns `MasterLoading` or `MasterLoadFailed` if this standby should not take over because its
   * master has not loaded, and undefined otherwise. A failed load stops counting once the cluster
   * has had no primary for a lease.
   */
  get loadError(): Error | undefined {
    if (!this.#runsOnStandby || this.isLoaded) return undefined;
    const failure = this.#load?.failure;
    if (failure === undefined) {
      return new MetaMasterError("MasterLoading", "Its master is still loading its state.");
    }
    // No other member has taken over, and as primary this master may do better.
    const vacantMs = this.#deps.clock.monotonicMs() - (this.#vacantSinceMs ?? Infinity);
    return vacantMs >= this.#config.leaseMs ? undefined : failure;
  }

  /**
   * Returns the monotonic time at which the master began to load its state, or undefined if it is
   * not loading or the load has failed.
   */
  get loadingSinceMs(): number | undefined {
    const isLoading = this.#runsOnStandby && !this.isLoaded && this.#load?.failure === undefined;
    return isLoading ? this.#load?.sinceMs : undefined;
  }

  /**
   * Records that the master asks for its role, and whether it is still loading. If it has just
   * finished, this wakes the standby's loop. Returns a function to call when the request has
   * ended.
   */
  recordRoleRequest(isLoading: boolean): () => void {
    const wasLoaded = this.isLoaded;
    this.#request = { isLoading };
    const request = this.#request;
    if (this.#runsOnStandby && this.isLoaded && !wasLoaded) {
      this.#load = undefined;
      this.#deps.election.changed.notify();
    }
    return () => {
      request.answeredMs = this.#deps.clock.monotonicMs();
    };
  }

  /**
   * Checks the progress of the master's load, and starts the master with a backoff unless it runs
   * already. Reports a failed start to `problems`. Does nothing if no master should run on this
   * standby.
   */
  async keepRunning(problems: Problems): Promise<void> {
    const { master, clock } = this.#deps;
    if (!this.#runsOnStandby) return;
    if (!this.isLoaded) this.#watchLoad();
    if (master.running || clock.monotonicMs() < this.#notBeforeMs) return;

    this.#notBeforeMs = clock.monotonicMs() + this.#backoff.nextMs();
    if (this.#isChild) this.#request = undefined;
    try {
      // A standby has no lease to lose. The watchdog only kills the master if this process dies.
      await master.start(this.#tracker.epoch, Infinity);
      this.#isChild = master.running;
      problems.clear("Master");
    } catch (error) {
      problems.set("Master", error, "Can't start the role-aware master, retrying");
    }
  }

  /**
   * Returns whether the master should run on this standby. That needs `gate: RoleAware`, and a disk
   * that has replicated files and is not ahead of the log. Without such a disk the master has
   * nothing that it may read, and loads as primary.
   */
  get #runsOnStandby(): boolean {
    const { fileSet, reconciled } = this.#tracker;
    const isAhead = reconciled === "Ahead" || reconciled === "Adoptable";
    return this.#config.gate === "RoleAware" && fileSet.files.size > 0 && !isAhead;
  }

  /** Returns whether a master that this process started has exited. */
  get #hasEnded(): boolean {
    return this.#isChild && !this.#deps.master.running;
  }

  /**
   * Returns whether the master is alive and has a request for its role open, or had one recently.
   */
  get #isAsking(): boolean {
    if (this.#request === undefined || this.#hasEnded) return false;
    const nowMs = this.#deps.clock.monotonicMs();
    return nowMs - (this.#request.answeredMs ?? nowMs) < SILENT_MS_MAX;
  }

  /** Returns whether the master keeps asking for its role, and last said that it is not loading. */
  get isLoaded(): boolean {
    return this.#isAsking && this.#request?.isLoading === false;
  }

  /**
   * Updates whether the master's load has failed, and since when there has been no primary after
   * that failure. A load fails if the master exits or makes no progress, like any start. A request
   * in which the master says that it is loading also counts as progress.
   */
  #watchLoad(): void {
    const { master, clock, election } = this.#deps;
    const nowMs = clock.monotonicMs();
    this.#load ??= { sinceMs: nowMs, limit: new StartLimit(() => master.usage(), nowMs) };
    const load = this.#load;
    if (this.#hasEnded && this.#request?.isLoading !== false) load.hasEnded = true;
    if (this.#isAsking && nowMs - load.sinceMs < PROGRESS_MS_MAX) load.limit.excuse(nowMs);

    const why = load.hasEnded
      ? "has exited"
      : load.limit.checkTimeout(nowMs, this.#config.failover.openTimeoutMs);
    const message = `Its master ${why}, and has not said that it has loaded.`;
    load.failure = why === undefined ? undefined : new MetaMasterError("MasterLoadFailed", message);

    const isVacant = why !== undefined && election.isVacant(nowMs);
    this.#vacantSinceMs = isVacant ? (this.#vacantSinceMs ?? nowMs) : undefined;
  }
}
