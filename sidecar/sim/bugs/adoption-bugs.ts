import { hasCode } from "../../src/base/errors.ts";
import { EMPTY_FILE_SET, type FileSet } from "../../src/log/format/file-set.ts";
import type { LogReader } from "../../src/log/log-types.ts";
import type { Replication } from "../../src/member/member-deps.ts";
import { onlyFaults, type PlantedBug } from "./planted-bug.ts";
import type { Profile } from "../profile.ts";

/** Databases that are not in the log are adopted although there is a log. */
export function adoptDespiteHistory(): PlantedBug {
  return {
    adjust: adopting,
    replication: (deps) => ({
      ...deps,
      reconcile: async (signal) => {
        try {
          return await deps.reconcile(signal);
        } catch (error) {
          if (!hasCode(error, "ForeignDatabase") && !hasCode(error, "NotInHistory")) throw error;
          return { state: "Adoptable", fileSet: await endOf(deps.reader, signal) };
        }
      },
    }),
  };
}

async function endOf(reader: LogReader, signal: AbortSignal): Promise<FileSet> {
  let fileSet = EMPTY_FILE_SET;
  for (;;) {
    const entry = await reader.next(fileSet.position, signal);
    if (entry === undefined) return fileSet;
    const claims =
      entry.header.kind === "claim" ? [...fileSet.claims, entry.header.slot] : fileSet.claims;
    fileSet = { ...fileSet, position: entry.position, epoch: entry.header.epoch, claims };
  }
}

/** A member without databases starts the log instead of waiting for one that has them. */
export function startEmptyDespiteData(): PlantedBug {
  return { adjust: adopting, replication: beginningEmpty };
}

/** Lets a member begin the history without data. */
export function beginningEmpty(replication: Replication): Replication {
  return { ...replication, beginning: { ...replication.beginning, mayBeEmpty: true } };
}

function adopting(profile: Profile): Profile {
  const plain = onlyFaults(profile, { crash: 3, freeze: 1 });
  return { ...plain, adoption: { steps: 150, second: "Others", crashesAt: undefined } };
}
