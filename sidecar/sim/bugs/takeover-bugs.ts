import { SharedOutage } from "../../src/member/standby/shared-outage.ts";
import { ColdPrimary } from "../../src/member/switchover/cold-primary.ts";
import { never } from "../environment/sim-process.ts";
import { patched, patchedGetter } from "./patching.ts";
import type { PlantedBug } from "./planted-bug.ts";

/** A restarted primary starts its master without asking the hot standbys. */
function startColdMaster(): PlantedBug {
  return {
    scenario: "Handover",
    values: ["SidecarCrash", "Hot"],
    install: () => patched(ColdPrimary.prototype, "findHotStandby", () => async () => false),
  };
}

/** A primary whose master must load its state again keeps the role. */
function loadBesideHotStandby(): PlantedBug {
  return {
    scenario: "Handover",
    values: ["ReloadAtPromotion"],
    install: () => patched(ColdPrimary.prototype, "untilOvertaken", () => never),
  };
}

/** The successor of a protected master gives the old primary a head start. */
function alwaysGiveHeadStart(): PlantedBug {
  return {
    scenario: "StalledStore",
    values: ["Protected", "Standby", "During", "Machine"],
    install: () => patchedGetter(SharedOutage.prototype, "hasAcknowledgedWrites", () => false),
  };
}

/** The successor takes every master for protected, and gives no head start. */
function trustEveryMaster(): PlantedBug {
  return {
    scenario: "SharedOutage",
    values: ["Async", "Standby", "Power", "Survives", "Following"],
    install: () => patchedGetter(SharedOutage.prototype, "hasAcknowledgedWrites", () => true),
  };
}

export const takeoverBugs = {
  startColdMaster,
  loadBesideHotStandby,
  alwaysGiveHeadStart,
  trustEveryMaster,
};
