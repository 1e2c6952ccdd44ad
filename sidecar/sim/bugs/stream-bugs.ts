import { DatabaseChanges } from "../../src/tools/changes/database-changes.ts";
import { FileSetLoader } from "../../src/tools/changes/load-file-set.ts";
import { patched } from "./patching.ts";
import type { PlantedBug } from "./planted-bug.ts";

/** The change stream is silent about rows that are only in tables. */
export function streamWithoutGaps(): PlantedBug {
  return {
    install: () =>
      patched(
        DatabaseChanges.prototype,
        "end",
        (end) =>
          function (this: DatabaseChanges, lastInLog) {
            end.call(this, lastInLog);
            return [];
          },
      ),
  };
}

/** A reader that starts at a cursor doesn't read the WALs and MANIFESTs before it. */
export function streamFromEmptyState(): PlantedBug {
  return { install: () => patched(FileSetLoader.prototype, "run", () => async () => undefined) };
}
