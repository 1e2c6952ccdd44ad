import { Notify } from "../../base/concurrency/notify.ts";

/**
 * A flag that says whether the master may start. With `gate: HoldStart`, the sidecar's startup
 * probe waits for it at `/v1/gate` (docs/reference/pod.md). With `HoldProcess`, the master's
 * process waits for it.
 */
export class Gate {
  readonly #changes = new Notify();
  #open = false;
  #openings = 0;

  /** Returns whether the master may start now. */
  get isOpen(): boolean {
    return this.#open;
  }

  /**
   * Returns whether this process has ever opened the gate. With `HoldStart`, the kubelet from then
   * on restarts the master's container without asking again.
   */
  get wasOpened(): boolean {
    return this.#openings > 0;
  }

  /** Returns how often the gate has been opened, which is once for each start of the master. */
  get openings(): number {
    return this.#openings;
  }

  /** Lets the master start, and wakes the callers of `untilOpen`. */
  open(): void {
    this.#open = true;
    this.#openings += 1;
    this.#changes.notify();
  }

  /** Makes later callers of `untilOpen` wait. It doesn't stop a running master. */
  close(): void {
    this.#open = false;
  }

  /** Resolves once the gate is open; rejects with the signal's reason. */
  async untilOpen(signal: AbortSignal): Promise<void> {
    while (!this.#open) await this.#changes.wait(signal);
  }
}
