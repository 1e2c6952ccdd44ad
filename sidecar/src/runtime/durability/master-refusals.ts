import type { Clock } from "../../base/clock.ts";
import { pause, Scope } from "../../base/concurrency/scope.ts";
import type { Logger } from "../../base/logger.ts";
import type { Problems } from "../../base/problems.ts";
import { messageWithHint, MetaMasterError } from "../../base/errors.ts";
import { formatAddress, type Address } from "../config/address.ts";
import { healthProbe } from "../master/health-probes.ts";

const CHECK_MS = 1000;

export interface MasterRefusalsDeps {
  readonly clock: Clock;
  readonly logger: Logger;
  readonly problems: Problems;
}

/**
 * Reports that the proxy can't connect clients to the master. After a refusal it tries the master's
 * address itself. So a refusal shows in the status only if it lasts a second, and the error ends
 * even if no client comes back.
 */
export class MasterRefusals {
  readonly #master: Address;
  readonly #deps: MasterRefusalsDeps;
  readonly #signal: AbortSignal;
  #isChecking = false;

  /** `signal` ends the checks. */
  constructor(master: Address, deps: MasterRefusalsDeps, signal: AbortSignal) {
    this.#master = master;
    this.#deps = { ...deps, problems: deps.problems.childUntil(signal) };
    this.#signal = signal;
  }

  /**
   * Logs that the proxy could not connect to the master, and starts probing the master's port in
   * the background. Does nothing while such probes are already running.
   */
  reportRefusal(reason: string): void {
    if (this.#isChecking) return;
    const message = `Clients can't reach the master at ${formatAddress(this.#master)} (${reason}).`;
    const error = new MetaMasterError("MasterUnreachable", message);
    this.#deps.logger.warn({ err: error }, messageWithHint(error));
    void this.#showUntilAccepted(error);
  }

  /** Probes the master every second, and reports `error` as a problem until a probe succeeds. */
  async #showUntilAccepted(error: Error): Promise<void> {
    const { clock, problems } = this.#deps;
    this.#isChecking = true;
    while ((await pause(clock, CHECK_MS, this.#signal)) && !(await this.#accepts())) {
      problems.set("Proxy", error);
    }
    problems.clear("Proxy");
    this.#isChecking = false;
  }

  /** Returns whether the master's port passes a TCP health check within a second. */
  async #accepts(): Promise<boolean> {
    const probe = healthProbe({ type: "Tcp", ...this.#master }, { env: {}, cwd: undefined });
    const scope = new Scope(this.#signal);
    scope.abortAfter(this.#deps.clock, CHECK_MS, () => new Error("timed out"));
    const { ok } = await probe(scope.signal);
    scope.close();
    return ok;
  }
}
