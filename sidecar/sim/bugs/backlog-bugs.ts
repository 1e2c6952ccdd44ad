import { BucketStandbyAnswers } from "../../src/log/standby-answers.ts";
import type { Grant } from "../../src/member/election/deadlines.ts";
import { CutOffWatch } from "../../src/member/successor/cut-off-watch.ts";
import { TailComparison } from "../../src/member/standby/tail-comparison.ts";
import { BacklogLimit } from "../../src/member/successor/backlog-limit.ts";
import { ConnectedPrimary } from "../../src/member/successor/connected-primary.ts";
import { PrimaryLink } from "../../src/member/successor/primary-link.ts";
import { StandbyPool } from "../../src/member/successor/standby-pool.ts";
import { Term } from "../../src/member/term/term.ts";
import { PieceQueue } from "../../src/member/successor/piece-queue.ts";
import { overriding, patched, patchedGetter, undoAll } from "./patching.ts";
import type { PlantedBug } from "./planted-bug.ts";

// Mistakes that show while the bucket is unavailable. The comments name the broken rules of the
// model checkers in models/.

function inCell(values: readonly string[], install: () => () => void): PlantedBug {
  return { scenario: "LongOutage", values, install };
}

/** A successor whose connection has broken needs the bucket to connect again. */
function neverResume(): PlantedBug {
  return inCell(["ConnectionIsReset"], () =>
    patchedGetter(ConnectedPrimary.prototype, "mayResume", () => false),
  );
}

/** A drop doesn't wait for another entry, whose success is only pretended. */
function dropWithoutBucket(): PlantedBug {
  return inCell(["SuccessorFreezes"], () => {
    const undoAppend = patched(
      PieceQueue.prototype,
      "appendAnything",
      (append) =>
        function (this: PieceQueue, ...given) {
          return this.isBehind ? Promise.resolve() : append.apply(this, given);
        },
    );
    // With a large backlog the drop would ask again at once, and the run would never end.
    const undoBacklog = patchedGetter(PieceQueue.prototype, "hasLargeBacklog", () => false);
    return undoAll(undoBacklog, undoAppend);
  });
}

/** The successor seals its tail although the bucket takes no PUT request. */
function sealWithoutBucket(): PlantedBug {
  return {
    ...inCell(["PairIsPartitioned", "ReadOnly", "Lease"], () =>
      patched(BucketStandbyAnswers.prototype, "tryPut", () => async () => undefined),
    ),
    // The test of the store's fence sends a PUT request too.
    replication: (replication) => ({ ...replication, checkStore: async () => undefined }),
  };
}

function ignoreBacklogLimit(): PlantedBug {
  return inCell(["AgeLimit"], () => patched(BacklogLimit.prototype, "hasRoom", () => () => true));
}

/** `leads-while-dropping`: the grant stays a lease although the drop may have landed. */
function leadByGrantDuringDrop(): PlantedBug {
  return {
    scenario: "LongOutage",
    values: ["DropIsUnanswered", "Log"],
    election: (election) =>
      overriding(election, {
        lead: (term, signal) => {
          const grant = (): Grant | undefined => {
            const given = term.grant?.();
            return given && { ...given, isLease: true };
          };
          return election.lead({ ...term, grant }, signal);
        },
      }),
  };
}

/** `releases-while-granting`: the successor takes a quiet log for the primary's end. */
function releaseWhileGranting(): PlantedBug {
  return inCell(["OnlyPrimaryIsCutOff", "Log"], () =>
    patched(PrimaryLink.prototype, "mayBeLeading", () => () => false),
  );
}

/** `accepts-loss-early`: a clone doesn't ask whether the primary is alive. */
function neverProbe(): PlantedBug {
  return inCell(["CloneOfPrimary", "Log"], () =>
    patched(PrimaryLink.prototype, "probe", () => async () => undefined),
  );
}

function keepCutOffPrimary(): PlantedBug {
  return inCell(["OnlyPrimaryIsCutOff"], () =>
    patchedGetter(CutOffWatch.prototype, "isDue", () => false),
  );
}

/** The primary never says that its clients wait, so a successor that is unfit leaves it in place. */
function keepBlockedPrimary(): PlantedBug {
  return inCell(["SuccessorHasNoMaster"], () =>
    patchedGetter(Term.prototype, "isBarrierSlow", () => false),
  );
}

function leadBesideOldStandby(): PlantedBug {
  return inCell(["ThirdIsOld"], () =>
    patched(StandbyPool.prototype, "hadOldStandbySince", () => () => false),
  );
}

/** A primary that lacks the bucket never learns that its successor has rebooted. */
function waitForRebootedSuccessor(): PlantedBug {
  return inCell(["RebootedSuccessorSeesBucket"], () =>
    patched(Term.prototype, "lose", () => () => undefined),
  );
}

/** `shorter-tail-goes` */
function ignoreLongerTail(): PlantedBug {
  return inCell(["PrimaryIsOlderCopy"], () =>
    patched(TailComparison.prototype, "yields", () => () => false),
  );
}

export const backlogBugs: Readonly<Record<string, () => PlantedBug>> = {
  neverResume,
  dropWithoutBucket,
  sealWithoutBucket,
  ignoreBacklogLimit,
  leadByGrantDuringDrop,
  releaseWhileGranting,
  neverProbe,
  keepCutOffPrimary,
  keepBlockedPrimary,
  leadBesideOldStandby,
  waitForRebootedSuccessor,
  ignoreLongerTail,
};
