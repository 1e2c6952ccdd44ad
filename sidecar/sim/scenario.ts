import { Scheduler } from "./environment/scheduler.ts";
import type { Cluster, Environment } from "./cluster/cluster.ts";
import type { BootstrapSource } from "./cluster/machine-deps.ts";
import type { Profile } from "./profile.ts";

/** What a scenario script needs from the simulation. */
export interface ScenarioContext {
  readonly environment: Environment;
  readonly profile: Profile;
  /** Time limit for everything that must happen without help after the last fault. */
  readonly recoveryMs: number;
  /** `bootstrapFrom`: the new cluster starts with the state of that one. */
  addCluster(prefix: string, letter: string, bootstrapFrom?: BootstrapSource): Cluster;
  /** Runs events until `reached`. After `forMs` it throws a violation, or returns if `mayEnd`. */
  until(what: string, forMs: number, reached: () => boolean, mayEnd?: boolean): Promise<void>;
  /**
   * Ends all faults, then waits until the cluster acknowledges rows again and all members agree.
   */
  recover(cluster: Cluster): Promise<void>;
}

/** Evaluates an expensive condition only once in `ms`. */
export function every(scheduler: Scheduler, ms: number, isReached: () => boolean): () => boolean {
  let nextMs = 0;
  return () => {
    if (scheduler.nowMs < nextMs) return false;
    nextMs = scheduler.nowMs + ms;
    return isReached();
  };
}
