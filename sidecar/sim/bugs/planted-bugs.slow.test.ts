import { describe, expect, test } from "@jest/globals";
import { casesOfTurn } from "../../../e2e/tools/all-tests.ts";
import { plantedBugs } from "./planted-bugs.ts";
import { withoutBug } from "./planted-bug.ts";
import { simulate, type Outcome } from "../simulation.ts";

/** The rarest bugs show in one seed of a few hundred. */
const seedsMax = 1000;
/** If a search needs more seeds, the test prints the one to put into `startOf`. */
const seedsUsual = 12;
/**
 * The search for each bug starts at this seed, to save time. If a change has reordered events, it
 * continues with the next seeds.
 */
const startOf: Readonly<Record<string, number>> = {
  appendWithoutPutIfAbsent: 6,
  claimBeforeConformanceCheck: 5,
  assumeOwnPut: 174,
  claimWithoutFollowing: 3,
  shipBeforeCheckpointAfterReopen: 39,
  continueEveryFileSet: 39,
  staleExtraFileListing: 3,
  measureBinlogOnce: 61,
  trustListOfWrites: 2,
  measureDatabasesOnce: 33,
  trimClaims: 4,
  gracePeriodByWallClock: 5,
  retentionByWallClock: 6,
  followForeignLog: 35,
  adoptDespiteHistory: 3,
  completeGroupAcrossClaim: 19,
  leaseWithoutRenewal: 2,
  leaseByWallClock: 23,
  ignoreSuspensions: 4,
  believeCopiedLease: 10,
  countRenewalsOfCopies: 242,
  takeCloneForRestart: 10,
  trustRunsOfClone: 8,
  claimAfterHalfLease: 2,
  skipFsync: 11,
  shipPartialRecords: 24,
  updateLeaseUnconditionally: 3,
  trustLeaseTimestamps: 34,
  unreachableMeansDead: 35,
  claimInEmptyLog: 40,
  trustOpenedDatabase: 3,
  trustParsedManifest: 38,
  trustListedObjects: 5,
  dropPreparedTransactions: 27,
  ignoreEndHint: 2,
  waitForHungUploads: 3,
  acceptAnyDatabase: 4,
  shipAnyRemoval: 29,
  stayOnFailingDisk: 5,
  trustObjectNames: 2,
  forgetFailures: 13,
  ignorePrimarySettings: 12,
  claimDespiteLog: 3,
  neverAskForHandover: 3,
  trustSegments: 14,
  sendPiecesEarly: 22,
  countFirstPieces: 8,
  sendPiecesDuringDrop: 2,
  dropBeforePieces: 5,
  passEarlierEntry: 29,
  answerAfterRelease: 2,
  needGrantAfterNaming: 2,
  releaseWithoutRest: 5,
  keepTailInMemory: 5,
  clearTailOnConnect: 3,
  takeOldPieces: 3,
  dropPiecesEarly: 5,
  acknowledgePartOfGroup: 4,
  resumePastAnyEdit: 73,
  waitForDeletedTails: 24,
  leadByGrantDuringDrop: 30,
  ignoreLongerTail: 4,
  releaseWithoutBeingNamed: 143,
  ignoreDamagedTail: 9,
  raceOldPrimary: 43,
  keepDiskAfterUndo: 2,
  reuseBufferInFlight: 2,
  noWatchdog: 5,
  judgePausedMaster: 4,
  streamFromEmptyState: 2,
  releaseBeforeStop: 2,
  startEmptyDespiteData: 2,
};

async function firstFailure(name: string): Promise<Outcome | undefined> {
  const make = plantedBugs[name];
  if (make === undefined) throw new Error(`no bug ${name}`);
  const start = startOf[name] ?? 1;
  for (let seed = start; seed < start + seedsMax; seed++) {
    const outcome = await simulate({ seed, bug: make() });
    if (outcome.violation === undefined) continue;
    if (seed - start >= seedsUsual) {
      process.stderr.write(`To find this bug sooner, set \`${name}: ${seed}\` in \`startOf\`.\n`);
    }
    return outcome;
  }
  return undefined;
}

/** All of them take minutes, so each run of CI searches another sixth. */
const searched = casesOfTurn(Object.keys(plantedBugs), 6);

describe("the simulator finds the planted bug, and the same seed passes without it", () => {
  test.each(searched)(
    "%s",
    async (name) => {
      const found = await firstFailure(name);
      expect(found?.violation?.message).toMatch(/^[A-Z][A-Za-z]+: /);
      const { violation } = await simulate({
        seed: found?.seed ?? 0,
        bug: withoutBug(plantedBugs[name]?.() ?? {}),
      });
      expect(violation).toBeUndefined();
    },
    900_000,
  );
});
