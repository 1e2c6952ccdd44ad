import { END_HINT_KEY } from "../../src/log/format/entry.ts";
import { BucketRepair } from "../../src/replica/verify/bucket-repair.ts";
import { overriding, patched } from "./patching.ts";
import type { PlantedBug } from "./planted-bug.ts";

/** Only a listing finds the entries after a long hole. */
export function ignoreEndHint(): PlantedBug {
  return {
    scenario: "Loss",
    adjust: (profile) => ({ ...profile, election: "Log", listingDelayMsMax: 20_000 }),
    bucket: (bucket) =>
      overriding(bucket, {
        get: async (key, call) => (key === END_HINT_KEY ? undefined : await bucket.get(key, call)),
      }),
  };
}

/** The primary continues although the bucket has lost what a restore needs. */
export function ignoreLostObjects(): PlantedBug {
  return {
    scenario: "Loss",
    install: () =>
      patched(BucketRepair.prototype, "of", () => () => ({
        run: () => Promise.resolve(),
        problem: undefined,
      })),
  };
}
