import type { Clock } from "../../base/clock.ts";
import { pause, Scope } from "../../base/concurrency/scope.ts";
import type { Logger } from "../../base/logger.ts";
import type { Problems } from "../../base/problems.ts";
import { messageWithHint, MetaMasterError } from "../../base/errors.ts";
import { formatAddress, type Address } from "../config/address.ts";
import { healthProbe } from "../master/health-probes.ts";
import type { ClientFailure } from "./native-replies.ts";

const CHECK_MS = 1000;
/** How long a failure that no probe can repeat stays in the status after its last report. */
const SHOWN_MS = 10_000;

export interface ClientFailuresDeps {
  readonly clock: Clock;
  readonly logger: Logger;
  readonly problems: Problems;
}

/**
 * Shows in the status why the proxy can't connect clients to the master.
 *
 * If the master refuses a connection, this class tries the master's address itself. So a refusal
 * shows in the status only if it lasts a second, and the error ends even if no client comes back.
 * Failures of the proxy itself show at once, and end when no client has met them for ten seconds.
 */
export class ClientFailures {
  readonly #master: Address;
  readonly #deps: ClientFailuresDeps;
  readonly #signal: AbortSignal;
  #isChecking = false;
  /** The proxy's own last failure of each kind, and when it was reported. */
  readonly #recent = new Map<ClientFailure["kind"], { error: Error; atMs: number }>();

  /** `signal` ends the checks. */
  constructor(master: Address, deps: ClientFailuresDeps, signal: AbortSignal) {
    this.#master = master;
    this.#deps = { ...deps, problems: deps.problems.childUntil(signal) };
    this.#signal = signal;

    for (const kind of ["exhausted", "no source"] as const) {
      this.#deps.problems.childUntil().watch("Proxy", () => {
        const { error, atMs = -Infinity } = this.#recent.get(kind) ?? {};
        return deps.clock.monotonicMs() - atMs < SHOWN_MS ? error : undefined;
      });
    }
  }

  /** Logs a failure of the proxy program, and shows it in the status. Never rejects. */
  async report({ kind, detail }: ClientFailure): Promise<void> {
    if (kind === "refused") {
      this.#reportRefusal(detail);
    } else if (kind === "exhausted") {
      this.#showForAWhile(kind, exhaustedError(this.#master, detail));
    } else if (await this.#accepts()) {
      this.#showForAWhile(kind, noSourceError(this.#master, detail));
    } else {
      // A master that is down explains more, because it may listen in both families once it is up.
      this.#reportRefusal("it accepts no connection");
    }
  }

  #showForAWhile(kind: ClientFailure["kind"], error: Error): void {
    this.#recent.set(kind, { error, atMs: this.#deps.clock.monotonicMs() });
    this.#deps.problems.update();
  }

  /**
   * Logs that the proxy could not connect to the master, and starts probing the master's port in
   * the background. Does nothing while such probes are already running.
   */
  #reportRefusal(reason: string): void {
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

/** Builds the error `ProxyExhausted`. `reason` is the system's error message. */
function exhaustedError(master: Address, reason: string): MetaMasterError {
  return new MetaMasterError(
    "ProxyExhausted",
    `The proxy can't connect more clients to the master at ${formatAddress(master)} (${reason}).`,
  );
}

/** Builds the error `ProxySourceMissing`. `family` is that of the master's address. */
function noSourceError(master: Address, family: string): MetaMasterError {
  return new MetaMasterError(
    "ProxySourceMissing",
    `The proxy refuses remote clients of the master at ${formatAddress(master)}. This machine or pod has no ${family} address but loopback, so the master would take them for local clients.`,
  );
}
