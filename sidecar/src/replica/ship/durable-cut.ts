import type { MetaMasterError } from "../../base/errors.ts";
import type { Cut } from "./source/cut.ts";

export interface DurableCut {
  readonly cut: Cut;
  /** The log lacked some of it. Then the master is probably writing. */
  readonly isNew: boolean;
  /** See `ShippedCut`. */
  readonly absent: MetaMasterError | undefined;
}

/**
 * The cut of the last round, once it is durable as a whole. While a later round is under way there
 * is none: extra files can return to an earlier state, and then the disk equals an old cut although
 * newer entries are in flight.
 */
export class LastDurableCut {
  #rounds = 0;
  value: DurableCut | undefined;

  /** Returns a function for the round's cut, to be called when that is durable. */
  roundBegins(): (durable: DurableCut) => void {
    const round = ++this.#rounds;
    this.value = undefined;
    return (durable) => {
      if (round === this.#rounds) this.value = durable;
    };
  }
}
