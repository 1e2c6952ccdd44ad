import { Backoff } from "../../base/concurrency/backoff.ts";
import type { MemberConfig } from "../member-config.ts";
import type { MemberDeps } from "../member-deps.ts";
import type { LogTracker } from "./log-tracker.ts";

/**
 * With `gate: RoleAware` the master also runs on a standby, as a read-only secondary. It learns its
 * role from /v1/role.
 */
export class RoleAwareRunner {
  readonly #config: MemberConfig;
  readonly #deps: Pick<MemberDeps, "master" | "clock" | "random" | "problems">;
  readonly #backoff: Backoff;
  #notBeforeMs = -Infinity;

  constructor(
    config: MemberConfig,
    deps: Pick<MemberDeps, "master" | "clock" | "random" | "problems">,
  ) {
    this.#config = config;
    this.#deps = deps;
    this.#backoff = new Backoff(config.retry, deps.random);
  }

  /** Starts the master unless it runs already, with a backoff between starts. */
  async keepRunning(tracker: LogTracker): Promise<void> {
    const { master, clock, problems } = this.#deps;
    if (this.#config.gate !== "RoleAware" || master.running || tracker.image.files.size === 0)
      return;
    if (tracker.reconciled === "Ahead" || tracker.reconciled === "Adoptable") return;
    if (clock.monotonicMs() < this.#notBeforeMs) return;
    this.#notBeforeMs = clock.monotonicMs() + this.#backoff.nextMs();
    try {
      // A standby has no lease to lose. The watchdog only ends the master if this process dies.
      await master.start(tracker.epoch, Infinity);
      problems.clear("Master");
    } catch (error) {
      problems.set("Master", error, "Can't start the role-aware master, retrying");
    }
  }
}
