/**
 * The rule: a primary that can't prove that it leads pauses its master, for however long. The same
 * process continues in the same epoch unless another member has taken over, and never if one has.
 * Scenario `Pause` runs one cell for each seed.
 */
import { cellsOf, type CellOf } from "../cells.ts";

const dimensions = {
  /** `CutOff`: the primary's requests are lost. `Mute`: they arrive, but their answers are lost. */
  cause: ["FrozenSidecar", "FrozenMachine", "CutOff", "Mute"],
  /** `Away`: they are off for as long as the cause lasts, so that none can take over. */
  standbys: ["Away", "Ready"],
  length: ["Short", "Long"],
  /** What the master is doing when the pause begins. */
  moment: ["Serving", "Starting"],
  durability: ["OnReply", "OnSync"],
  successor: ["None", "Bucket", "Standby"],
  election: ["Log", "Lease"],
} as const;

export type PauseCell = CellOf<typeof dimensions>;

export const pauseCells: readonly PauseCell[] = cellsOf(dimensions);

/** How long the cause lasts. `Long` exceeds every limit that applies to a silent master. */
export const causeMs = { Short: 12_000, Long: 660_000 } as const;
