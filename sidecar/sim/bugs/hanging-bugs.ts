import { ProgressWatch } from "../../src/bucket/progress-watch.ts";
import { patched } from "./patching.ts";
import { withoutSuccessor, type PlantedBug } from "./planted-bug.ts";

/** A request to the bucket that hangs is repeated only after its deadline. */
export function waitForHungRequests(): PlantedBug {
  return { scenario: "Hanging", hedges: false };
}

const unwatched: ProgressWatch["run"] = ({ signal }, work) =>
  work(signal ?? new AbortController().signal, () => undefined);

/** An upload that hangs is aborted only at its deadline, which grows with its size. */
export function waitForHungUploads(): PlantedBug {
  return {
    scenario: "Hanging",
    adjust: withoutSuccessor,
    install: () => patched(ProgressWatch.prototype, "run", () => unwatched),
  };
}
