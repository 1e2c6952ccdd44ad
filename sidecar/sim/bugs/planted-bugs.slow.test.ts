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
  appendWithoutPutIfAbsent: 2,
  claimBeforeConformanceCheck: 4,
  assumeOwnPut: 170,
  continueEveryFileSet: 1356,
  measureDatabasesOnce: 348,
  measureBinlogOnce: 43,
  trimClaims: 2,
  gracePeriodByWallClock: 2,
  retentionByWallClock: 6,
  followForeignLog: 35,
  claimInEmptyLog: 39,
  adoptDespiteHistory: 3,
  completeGroupAcrossClaim: 8,
  compareOnlyWals: 75,
  leaseByWallClock: 21,
  ignoreSuspensions: 4,
  skipFsync: 11,
  shipPartialRecords: 13,
  trustLeaseTimestamps: 34,
  unreachableMeansDead: 192,
  dropPreparedTransactions: 27,
  shipBeforeCheckpointAfterReopen: 518,
  trustObjectNames: 2,
  trustSegments: 10,
  ignorePrimarySettings: 12,
  believeCopiedLease: 3,
  countRenewalsOfCopies: 36,
  takeCloneForRestart: 10,
  trustRunsOfClone: 8,
  waitForHungUploads: 29,
  neverAskForHandover: 3,
  releaseWithoutRest: 2,
  keepTailInMemory: 2,
  clearTailOnConnect: 3,
  takeOldPieces: 3,
  dropPiecesEarly: 4,
  sendPiecesEarly: 22,
  countFirstPieces: 8,
  passEarlierEntry: 3,
  answerAfterRelease: 2,
  needGrantAfterNaming: 2,
  trustParsedManifest: 25,
  shipAnyRemoval: 29,
  resumePastAnyEdit: 45,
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

/** All of them take minutes, so each run of CI searches another quarter. */
const searched = casesOfTurn(Object.keys(plantedBugs), 4);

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
