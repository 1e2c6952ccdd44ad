/** Mistakes that a short round, its permit or the tail's single write could make. */
import { TailJournal } from "../../src/member/tail/tail-journal.ts";
import { Barriers } from "../../src/replica/ship/rounds/barriers.ts";
import { ShortRounds } from "../../src/replica/ship/rounds/short-rounds.ts";
import { CutTaker } from "../../src/replica/ship/source/take-cut.ts";
import { WalFile } from "../../src/replica/ship/source/wal-file.ts";
import { WalSet } from "../../src/replica/ship/source/wal-set.ts";
import { Witnesses } from "../../src/replica/ship/rounds/witnesses.ts";
import type { ProcessConfig } from "../master/master-process.ts";
import type { Profile } from "../profile.ts";
import { inScript } from "./in-script.ts";
import { overriding, patched, patchedGetter, undoAll } from "./patching.ts";
import { checkingEveryBarrier, onlyFaults, type PlantedBug } from "./planted-bug.ts";
import { withIngestedRows, withMaster } from "./ship-bugs.ts";

/** Returns a short run with one database, whose master calls the barrier after each write. */
function withManyBarriers(profile: Profile, pace: Partial<ProcessConfig>): Profile {
  const ingesting = withMaster(withIngestedRows(profile), { tornShare: 0.5 });
  const { workload, process } = ingesting.master;
  const busy = { writeEveryMs: 20, stepMsMax: 2, jobEveryMs: 300, barrierShare: 1, ...pace };
  return {
    ...checkingEveryBarrier(onlyFaults(ingesting, { wipe: 1 })),
    ship: { ...ingesting.ship, maxDelayMs: 500 },
    // Each change of an extra file would need a survey.
    master: {
      process: { ...process, ...busy },
      workload: { ...workload, note: false, shards: false },
    },
  };
}

function inShortRounds(install: () => () => void, pace: Partial<ProcessConfig> = {}): PlantedBug {
  return { adjust: (profile) => withManyBarriers(profile, pace), install };
}

/** Only the known WALs are measured, whatever else the master has written. */
function measureOnlyWals(): PlantedBug {
  return inShortRounds(() => patched(Witnesses.prototype, "areOthersUnchanged", () => () => true));
}

/** The WALs are measured last, so their records can overtake an edit of the MANIFEST. */
function measureWalsLast(): PlantedBug {
  return inShortRounds(
    () =>
      patched(
        Witnesses.prototype,
        "takeCut",
        () =>
          function (this: Witnesses) {
            return this.areOthersUnchanged() ? this.measureWals() : undefined;
          },
      ),
    { hurriedJobShare: 1 },
  );
}

/** A directory counts as a witness although its next change may keep its modification time. */
function trustUnsettledWitnesses(): PlantedBug {
  return inShortRounds(() => patchedGetter(CutTaker.prototype, "wasAtRest", () => true), {
    jobEveryMs: 10,
    stepMsMax: 1,
    writeEveryMs: 3,
  });
}

/** The first half of a record, which an earlier round has read, is not kept for the second. */
function forgetHalfRecord(): PlantedBug {
  return inShortRounds(() =>
    patched(
      WalFile.prototype,
      "checkNow",
      (checkNow) =>
        function (this: WalFile, limit) {
          const halfBytes = this.cursor.nextOffset - this.shipped;
          const isRead = checkNow.call(this, limit);
          this.checkedChunk?.kept?.bytes.fill(0, 0, halfBytes);
          return isRead;
        },
    ),
  );
}

/** A size from before the last short round is taken for a truncation. */
function compareOutdatedSize(): PlantedBug {
  return {
    // The pacer measures the WALs in each pause of an eighth of `wal.maxDelay` between two rounds.
    adjust: (profile) => {
      const busy = withManyBarriers(profile, { writeEveryMs: 30, jobEveryMs: 5000 });
      return {
        ...busy,
        // The false alarm must last for some seconds, and a fault would end it.
        faultEveryMs: 6000,
        chaosMs: 8000,
        ship: { ...busy.ship, maxDelayMs: 80 },
        files: { ...busy.files, slowShare: 0, slowWalStatShare: 0.2, slowMsMax: 30 },
      };
    },
    install: () =>
      patched(
        WalSet.prototype,
        "recordSize",
        (recordSize) =>
          function (this: WalSet, file, size) {
            if (size < file.shipped) this.replaced = file.file;
            recordSize.call(this, file, size);
          },
      ),
  };
}

/** Short rounds go on during a survey, and after a doubt. */
function keepPermit(): PlantedBug {
  return inShortRounds(() => patched(ShortRounds.prototype, "revoke", () => () => undefined));
}

/** A barrier that finds nothing new doesn't wait for the round in flight. */
function passRoundInFlight(): PlantedBug {
  return inShortRounds(() => {
    let witnesses: Witnesses | undefined;
    const undoPermit = patched(
      ShortRounds.prototype,
      "permit",
      (permit) =>
        function (this: ShortRounds, ...given) {
          permit.apply(this, given);
          ({ witnesses } = this);
        },
    );
    const undoAdd = patched(
      Barriers.prototype,
      "add",
      (add) =>
        function (this: Barriers, waiter) {
          if (witnesses?.areUnchanged() !== true) return add.call(this, waiter);
          waiter.resolve(this.answerOf({ absent: undefined, unprotectedFiles: [] }));
        },
    );
    return undoAll(undoAdd, undoPermit);
  });
}

/** The tail's single write doesn't sync. */
function writeTailWithoutSync(): PlantedBug {
  return {
    ...inScript("LostBoth"),
    fs: (fs) =>
      overriding(fs, {
        open: (path, mode, permissions) =>
          fs.open(path, mode === "writeThrough" ? "readWrite" : mode, permissions),
      }),
  };
}

/** A record of the tail is written over the synced one before it. */
function rewriteSyncedPage(): PlantedBug {
  return {
    ...inScript("LostPrimary"),
    install: () =>
      patched(
        TailJournal.prototype,
        "append",
        (append) =>
          function (this: TailJournal, before, head, bytes) {
            const pages = before.rest.length % 2 === 0 ? 0 : before.place.pages;
            return append.call(this, { ...before, place: { ...before.place, pages } }, head, bytes);
          },
      ),
  };
}

export const shortRoundBugs: Readonly<Record<string, () => PlantedBug>> = {
  measureOnlyWals,
  measureWalsLast,
  trustUnsettledWitnesses,
  forgetHalfRecord,
  compareOutdatedSize,
  keepPermit,
  passRoundInFlight,
  writeTailWithoutSync,
  rewriteSyncedPage,
};
