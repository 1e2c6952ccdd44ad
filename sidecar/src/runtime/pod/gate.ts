import { Notify } from "../../base/concurrency/notify.ts";

/**
 * Closed while the master must not start. With `gate: HoldStart` the sidecar's startup probe waits
 * for it at `/v1/gate` (docs/reference/pod.md), with `HoldProcess` the master's process waits
 * (docs/decisions/0020).
 */
export class Gate {
  readonly #changes = new Notify();
  #open = false;
  #openings = 0;

  get isOpen(): boolean {
    return this.#open;
  }

  /** After the first opening the kubelet restarts the master's container without asking again. */
  get wasOpened(): boolean {
    return this.#openings > 0;
  }

  /** How often the master has been started. */
  get openings(): number {
    return this.#openings;
  }

  open(): void {
    this.#open = true;
    this.#openings += 1;
    this.#changes.notify();
  }

  close(): void {
    this.#open = false;
  }

  /** Resolves once the gate is open; rejects with the signal's reason. */
  async opened(signal: AbortSignal): Promise<void> {
    while (!this.#open) await this.#changes.wait(signal);
  }
}
