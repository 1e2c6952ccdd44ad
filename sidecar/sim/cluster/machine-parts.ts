import type { SimulatedProcess } from "../environment/sim-process.ts";
import type { ModelMaster } from "../master/model-master.ts";
import type { SimulatedMember } from "./member-assembly.ts";

/** A copy of the blocks keeps the inodes. */
export const volumeCopies = ["Files", "Blocks", "BlocksOnSameMachine"] as const;
export type VolumeCopy = (typeof volumeCopies)[number];

export interface Sidecar {
  readonly process: SimulatedProcess;
  readonly master: ModelMaster;
  readonly stop: AbortController;
  readonly nonce: string;
  simulated: SimulatedMember | undefined;
}
