import { Failure } from "./failure.ts";

/**
 * Decides what SIGINT, SIGTERM and SIGHUP do to a command. They normally end the program at once. A
 * command that stops the service holds them instead, and names the steps that they may abort. An
 * aborted step throws like one that has failed, so the same way back runs.
 */
export class Interruption {
  readonly #printNote: (text: string) => void;
  #isHeld = false;
  #mayAbort = false;
  #isRequested = false;

  constructor(printNote: (text: string) => void) {
    this.#printNote = printNote;
  }

  /** Whether a signal has arrived while signals were held. */
  get isRequested(): boolean {
    return this.#isRequested;
  }

  /**
   * Records a signal, and returns whether the program must exit now. Only Ctrl-C overrides the
   * holding when it is repeated, because a closing terminal may send its signal twice.
   */
  receive(signal: NodeJS.Signals): boolean {
    if (!this.#isHeld) return true;
    if (this.#isRequested) return signal === "SIGINT";

    this.#isRequested = true;
    const next = this.#mayAbort ? "Going back" : "This step can't be undone, so it continues";
    this.#printNote(
      `Interrupted. ${next}. Another Ctrl-C quits at once, and may leave the service down.`,
    );
    return false;
  }

  /** Runs `work`, during which a signal doesn't end the program. */
  async hold<T>(work: () => Promise<T>): Promise<T> {
    this.#isHeld = true;
    try {
      return await work();
    } finally {
      this.#isHeld = false;
    }
  }

  /**
   * Runs a step within `hold`. After a signal, it throws a `Failure` before the step, as soon as
   * the step waits for something, or after it.
   */
  async abortable<T>(step: () => Promise<T>): Promise<T> {
    this.#mayAbort = true;
    try {
      this.throwIfAborted();
      const result = await step();
      this.throwIfAborted();
      return result;
    } finally {
      this.#mayAbort = false;
    }
  }

  /** Throws a `Failure` if a signal has arrived and the current step is `abortable`. */
  throwIfAborted(): void {
    if (this.#isRequested && this.#mayAbort) throw new Failure("The command was interrupted.");
  }
}
