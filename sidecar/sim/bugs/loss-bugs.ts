import { splitEntries } from "../../src/log/format/entry-codec.ts";
import { END_HINT_KEY, SEGMENT_PREFIX, logKey } from "../../src/log/format/entry.ts";
import { BucketRepair } from "../../src/replica/verify/bucket-repair.ts";
import { SIMULATED_SEGMENT_SLOTS } from "../cluster/simulated-config.ts";
import { overriding, patched } from "./patching.ts";
import { withoutSuccessor, type PlantedBug } from "./planted-bug.ts";

/** Only a listing finds the entries after a long hole. */
export function ignoreEndHint(): PlantedBug {
  return {
    scenario: "Loss",
    adjust: (profile) => ({
      ...withoutSuccessor(profile),
      election: "Log",
      listingDelayMsMax: 20_000,
    }),
    bucket: (bucket) =>
      overriding(bucket, {
        get: async (key, call) => (key === END_HINT_KEY ? undefined : await bucket.get(key, call)),
      }),
  };
}

/** A reader uses a segment without asking whether the log has its last entry. */
export function trustSegments(): PlantedBug {
  return {
    scenario: "Loss",
    bucket: (bucket) => {
      const lastEntries = new Map<string, Uint8Array | undefined>();
      return overriding(bucket, {
        get: async (key, call) => {
          const copy = lastEntries.get(key);
          lastEntries.delete(key);
          const bytes = copy ?? (await bucket.get(key, call));
          if (bytes === undefined || !key.startsWith(SEGMENT_PREFIX)) return bytes;
          const last = Number(key.slice(SEGMENT_PREFIX.length)) + SIMULATED_SEGMENT_SLOTS - 1;
          lastEntries.set(logKey(last), splitEntries(bytes, key, SIMULATED_SEGMENT_SLOTS).at(-1));
          return bytes;
        },
      });
    },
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
