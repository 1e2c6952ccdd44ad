import { DiskCheck } from "../../src/member/failures/disk-check.ts";
import { StartLimit } from "../../src/member/rules/start-limit.ts";
import { HeadStart } from "../../src/member/standby/head-start.ts";
import { SharedOutage } from "../../src/member/standby/shared-outage.ts";
import { Term } from "../../src/member/term/term.ts";
import { patched, patchedGetter } from "./patching.ts";
import type { PlantedBug } from "./planted-bug.ts";

/** A primary takes its disk for fine while its master runs. */
export function stayOnFailingDisk(): PlantedBug {
  return {
    scenario: "Outage",
    outage: (cell) => ({ ...cell, fault: "DiskReadOnly", place: "Primary" }),
    install: () => patchedGetter(DiskCheck.prototype, "fault", () => undefined),
  };
}

/** A start has a constant time limit. */
export function ignoreProgress(): PlantedBug {
  return {
    scenario: "Outage",
    adjust: ({ master, ...profile }) => ({
      ...profile,
      master: { ...master, process: { ...master.process, loadMs: 130_000 } },
    }),
    outage: (cell) => ({ ...cell, health: "Check" }),
    install: () => {
      const starts = new WeakMap<StartLimit, number>();
      return patched(
        StartLimit.prototype,
        "checkTimeout",
        () =>
          function (this: StartLimit, nowMs, timeoutMs) {
            starts.set(this, starts.get(this) ?? nowMs);
            return nowMs - (starts.get(this) ?? nowMs) < timeoutMs ? undefined : "took too long";
          },
      );
    },
  };
}

/** A master that waits for the bucket counts as hung. */
export function restartHeldMaster(): PlantedBug {
  return {
    scenario: "Outage",
    outage: () => ({
      fault: "NoBucket",
      place: "All",
      health: "Check",
      durability: "OnSync",
      waitFor: "Standby",
      platform: "Kubernetes",
    }),
    install: () => {
      const undoLongWaits = patched(Term.prototype, "isHeld", () => () => false);
      const undoAllWaits = patchedGetter(Term.prototype, "heldMs", () => 0);
      return () => {
        undoAllWaits();
        undoLongWaits();
      };
    },
  };
}

/** A standby takes the primary's silence during a shared outage for a failure. */
export function raceOldPrimary(): PlantedBug {
  return {
    scenario: "SharedOutage",
    values: ["BucketRefuses", "Log", "Survives", "Async"],
    install: () => patched(HeadStart.prototype, "leftMs", () => () => 0),
  };
}

/** A standby that can read the log takes the bucket for fine. */
export function overlookRefusedPuts(): PlantedBug {
  return {
    scenario: "SharedOutage",
    values: ["PutsDenied", "Log", "None", "Survives", "Async"],
    install: () => patched(SharedOutage.prototype, "checkPuts", () => async () => undefined),
  };
}
