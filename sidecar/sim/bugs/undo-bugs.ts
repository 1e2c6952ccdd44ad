import { StateStore } from "../../src/replica/disk/local-state.ts";
import { patched } from "./patching.ts";
import type { PlantedBug } from "./planted-bug.ts";

/** The primary appends an undo, but its state still says that its disk is ahead of the log. */
export function keepDiskAfterUndo(): PlantedBug {
  let isCommitting = false;
  return {
    scenario: "Undo",
    install: () =>
      patched(
        StateStore.prototype,
        "write",
        (write) =>
          async function (this: StateStore, state) {
            if (!isCommitting || state.role !== "restoring") await write.call(this, state);
          },
      ),
    replication: (real) => ({
      ...real,
      prepareUndo: async (...given) => {
        const prepared = await real.prepareUndo(...given);
        const commit: typeof prepared.commit = async (...parts) => {
          isCommitting = true;
          await prepared.commit(...parts).finally(() => (isCommitting = false));
        };
        return { ...prepared, commit };
      },
    }),
  };
}
