import { MetaMasterError } from "../../src/base/errors.ts";
import type { PlantedBug } from "../bugs/planted-bug.ts";

/** The member claims like any other, but can never open its epoch, and no resync helps. */
export function failingToOpen(bug: PlantedBug): PlantedBug {
  const error = new MetaMasterError("FileChanged", "This member is broken.");
  return {
    ...bug,
    replication: (deps) => ({
      ...(bug.replication?.(deps) ?? deps),
      makeShipper: () => Promise.reject(error),
    }),
  };
}
