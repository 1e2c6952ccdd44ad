import { Backoff } from "../../base/concurrency/backoff.ts";
import { MetaMasterError } from "../../base/errors.ts";
import type { Problems } from "../../base/problems.ts";
import type { MemberConfig } from "../member-config.ts";
import type { MemberDeps } from "../member-deps.ts";
import { PROGRESS_MS_MAX, StartLimit } from "../rules/start-limit.ts";
import type { LogTracker } from "./log-tracker.ts";

/** In a pod, only its silence shows that a standby's master has ended. */
export const SILENT_MS_MAX = 10_000;

interface Load {
  readonly sinceMs: number;
  readonly limit: StartLimit;
  /** A run of the master has ended before it had loaded. */
  hasEnded?: true;
  failure?: Error | undefined;
}

type RoleAwareDeps = Pick<MemberDeps, "master" | "clock" | "random" | "election">;

/**
 * With `gate: RoleAware` the master also runs on a standby, as a read-only secondary. Its requests
 * of /v1/role show whether it has loaded its state (docs/decisions/0058).
 */
export class RoleAwareRunner {
  readonly #config: MemberConfig;
  readonly #deps: RoleAwareDeps;
  readonly #tracker: LogTracker;
  readonly #backoff: Backoff;
  #notBeforeMs = -Infinity;
  /** This process has started the master. In a pod the kubelet does. */
  #isChild = false;
  /** The newest request of this run of the master. A long poll has no `answeredMs` yet. */
  #request: { readonly isLoading: boolean; answeredMs?: number } | undefined;
  /** Until the master has loaded. It outlasts a restart. */
  #load: Load | undefined;
  #vacantSinceMs: number | undefined;

  constructor(config: MemberConfig, deps: RoleAwareDeps, tracker: LogTracker) {
    this.#config = config;
    this.#deps = deps;
    this.#tracker = tracker;
    this.#backoff = new Backoff(config.retry, deps.random);
  }

  /** `MasterLoading` or `MasterLoadFailed`. Undefined: the master is no reason to wait. */
  get loadError(): Error | undefined {
    if (!this.#runsOnStandby || this.#isLoaded) return undefined;
    const failure = this.#load?.failure;
    if (failure === undefined) return new MetaMasterError("MasterLoading", "Its master loads.");
    // No other member has taken over, and as primary this master may do better.
    const vacantMs = this.#deps.clock.monotonicMs() - (this.#vacantSinceMs ?? Infinity);
    return vacantMs >= this.#config.leaseMs ? undefined : failure;
  }

  /** Monotonic. Undefined unless a load runs and has not failed. */
  get loadingSinceMs(): number | undefined {
    const isLoading = this.#runsOnStandby && !this.#isLoaded && this.#load?.failure === undefined;
    return isLoading ? this.#load?.sinceMs : undefined;
  }

  /** The master asks for its role. Call the result when the request has ended. */
  asked(isLoading: boolean): () => void {
    const wasLoaded = this.#isLoaded;
    this.#request = { isLoading };
    const request = this.#request;
    if (this.#runsOnStandby && this.#isLoaded && !wasLoaded) {
      this.#load = undefined;
      this.#deps.election.changed.notify();
    }
    return () => void (request.answeredMs = this.#deps.clock.monotonicMs());
  }

  /** Watches the load, and starts the master unless it runs already, with a backoff. */
  async keepRunning(problems: Problems): Promise<void> {
    const { master, clock } = this.#deps;
    if (!this.#runsOnStandby) return;
    if (!this.#isLoaded) this.#watchLoad();
    if (master.running || clock.monotonicMs() < this.#notBeforeMs) return;
    this.#notBeforeMs = clock.monotonicMs() + this.#backoff.nextMs();
    if (this.#isChild) this.#request = undefined;
    try {
      // A standby has no lease to lose. The watchdog only ends the master if this process dies.
      await master.start(this.#tracker.epoch, Infinity);
      this.#isChild = master.running;
      problems.clear("Master");
    } catch (error) {
      problems.set("Master", error, "Can't start the role-aware master, retrying");
    }
  }

  /** Otherwise there is nothing that it may read, and it loads as primary. */
  get #runsOnStandby(): boolean {
    const { image, reconciled } = this.#tracker;
    const isAhead = reconciled === "Ahead" || reconciled === "Adoptable";
    return this.#config.gate === "RoleAware" && image.files.size > 0 && !isAhead;
  }

  get #hasEnded(): boolean {
    return this.#isChild && !this.#deps.master.running;
  }

  get #isAsking(): boolean {
    if (this.#request === undefined || this.#hasEnded) return false;
    const nowMs = this.#deps.clock.monotonicMs();
    return nowMs - (this.#request.answeredMs ?? nowMs) < SILENT_MS_MAX;
  }

  get #isLoaded(): boolean {
    return this.#isAsking && this.#request?.isLoading === false;
  }

  /** A load has the limit of any start. To say that it loads is progress too. */
  #watchLoad(): void {
    const { master, clock, election } = this.#deps;
    const nowMs = clock.monotonicMs();
    this.#load ??= { sinceMs: nowMs, limit: new StartLimit(() => master.usage(), nowMs) };
    const load = this.#load;
    if (this.#hasEnded && this.#request?.isLoading !== false) load.hasEnded = true;
    if (this.#isAsking && nowMs - load.sinceMs < PROGRESS_MS_MAX) load.limit.excuse(nowMs);
    const why = load.hasEnded
      ? "has ended"
      : load.limit.exceeded(nowMs, this.#config.failover.openTimeoutMs);
    const message = `Its master ${why}, and has not said that it has loaded.`;
    load.failure = why === undefined ? undefined : new MetaMasterError("MasterLoadFailed", message);
    const isVacant = why !== undefined && election.isVacant(nowMs);
    this.#vacantSinceMs = isVacant ? (this.#vacantSinceMs ?? nowMs) : undefined;
  }
}
