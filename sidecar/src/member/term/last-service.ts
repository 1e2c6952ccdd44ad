import type { Clock } from "../../base/clock.ts";

/** A master that leaves its clients waiting counts as hung within this time. */
const HANG_NOTICED_MS = 15_000;

/** What a primary knows about its master and its standbys at one moment. */
export interface ServiceFacts {
  /** The master has exited, or fails its health checks. */
  readonly isDown: boolean;
  /** The master passes its health checks, but leaves its clients waiting. */
  readonly isHung: boolean;
  /** A standby has agreed to take over. */
  readonly isSwitchingOver: boolean;
  /** When a connected standby last answered a ping, or undefined if none is connected. */
  readonly grantedMs: number | undefined;
}

/** Finds out when a term's master last served its clients. All times are monotonic. */
export class LastService {
  readonly #clock: Clock;
  readonly #detectionMs: number;
  readonly #facts: () => ServiceFacts;
  #passedChecks = 0;
  #healthyMs = -Infinity;
  #notHungMs = -Infinity;
  #acknowledgedMs = -Infinity;
  #grantedMs = -Infinity;

  constructor(clock: Clock, detectionMs: number, facts: () => ServiceFacts) {
    this.#clock = clock;
    this.#detectionMs = detectionMs;
    this.#facts = facts;
  }

  recordPassedCheck(): void {
    this.#passedChecks += 1;
    this.#healthyMs = this.#clock.monotonicMs();
    const { grantedMs, isHung } = this.#facts();
    this.#grantedMs = grantedMs ?? this.#grantedMs;
    if (!isHung) this.#notHungMs = this.#healthyMs;
  }

  /** Records that a write or a reply has become durable. */
  recordAcknowledged(): void {
    this.#acknowledgedMs = this.#clock.monotonicMs();
  }

  /**
   * Returns when clients were last served, which is now if nothing speaks against that. Returns
   * undefined if they never were: a master that fails right after one health check doesn't count.
   */
  get servedMs(): number | undefined {
    const hasClients = this.#passedChecks > 0 && this.#acknowledgedMs > -Infinity;
    if (this.#passedChecks < 2 && !hasClients) return undefined;

    const { isDown, isHung, isSwitchingOver, grantedMs } = this.#facts();
    if (isHung && hasClients) {
      return Math.max(this.#acknowledgedMs, this.#notHungMs - HANG_NOTICED_MS);
    }
    if (isDown || isHung) return Math.max(this.#healthyMs, this.#acknowledgedMs);

    // If the clients fell silent together with the standbys, this primary has lost its network. The
    // last barrier may have waited until the successor was dropped.
    const apartMs = Math.abs(this.#acknowledgedMs - this.#grantedMs);
    const isCutOff = isSwitchingOver && grantedMs === undefined && apartMs < 2 * this.#detectionMs;
    const silentMs = this.#clock.monotonicMs() - this.#acknowledgedMs;
    if (isCutOff && silentMs > this.#detectionMs) return this.#grantedMs;
    return this.#clock.monotonicMs();
  }
}
