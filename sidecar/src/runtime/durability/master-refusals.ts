import type { Clock } from "../../base/clock.ts";
import { pause, Scope } from "../../base/concurrency/scope.ts";
import type { Logger } from "../../base/logger.ts";
import { formatAddress, type Address } from "../config/address.ts";
import { healthProbe } from "../master/health-probes.ts";

const CHECK_MS = 1000;

export interface MasterRefusalsDeps {
  readonly clock: Clock;
  readonly logger: Logger;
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
  /** Set while the master refuses connections. */
  lastError: string | undefined;

  /** `signal` ends the checks. */
  constructor(master: Address, deps: MasterRefusalsDeps, signal: AbortSignal) {
    this.#master = master;
    this.#deps = deps;
    this.#signal = signal;
  }

  refused(reason: string): void {
    if (this.#isChecking) return;
    const message = `Clients can't reach the master at ${formatAddress(this.#master)} (${reason}). Check that the master has started, and that it listens on \`proxy[0].master\` (--master-port).`;
    this.#deps.logger.warn({}, message);
    void this.#showUntilAccepted(message);
  }

  async #showUntilAccepted(message: string): Promise<void> {
    this.#isChecking = true;
    while ((await pause(this.#deps.clock, CHECK_MS, this.#signal)) && !(await this.#accepts()))
      this.lastError = message;
    this.lastError = undefined;
    this.#isChecking = false;
  }

  async #accepts(): Promise<boolean> {
    const probe = healthProbe({ type: "Tcp", ...this.#master }, { env: {}, cwd: undefined });
    const scope = new Scope(this.#signal);
    scope.abortAfter(this.#deps.clock, CHECK_MS, () => new Error("timed out"));
    const { ok } = await probe(scope.signal);
    scope.close();
    return ok;
  }
}
