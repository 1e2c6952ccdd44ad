import { describe, expect, test } from "@jest/globals";
import { Disk } from "../environment/disk.ts";
import { RowChecker } from "../checks/row-checker.ts";
import { SeededRandom } from "../environment/seeded-random.ts";
import { Violation } from "../checks/violation.ts";
import type { Step } from "./model-files.ts";
import { masterProfile, withTwoPhaseCommit, type MasterProfile } from "./model-profile.ts";
import { Workload } from "./workload.ts";

interface Setup {
  readonly disk: Disk;
  readonly random: SeededRandom;
  readonly rowChecker: RowChecker;
  readonly open: (epoch: number, reopens?: boolean) => Workload;
}

function setup(seed: number, adjust = (profile: MasterProfile): MasterProfile => profile): Setup {
  const random = new SeededRandom(seed, "test");
  const disk = new Disk(1n, () => 0);
  const rowChecker = new RowChecker();
  const { workload } = adjust(masterProfile(random.stream("profile"), "/data"));
  disk.makeDirectory("/data");
  const open = (epoch: number, reopens = false): Workload =>
    new Workload(workload, {
      disk,
      random: random.stream(`epoch ${epoch}`),
      rowChecker,
      who: "a",
      epoch,
      reopens,
    });
  return { disk, random, rowChecker, open };
}

function finish(work: Step): void {
  for (const _ of work);
}

/** Runs writes and jobs concurrently for `steps` steps, then drops them, as a kill would. */
function churn(workload: Workload, random: SeededRandom, steps: number): void {
  let writing = workload.write();
  let working = workload.job();
  for (let step = 0; step < steps; step++) {
    if (random.chance(0.6)) {
      if (writing.next().done === true) writing = workload.write();
    } else if (working.next().done === true) {
      working = workload.job();
    }
  }
}

describe("the model master", () => {
  test("finds all its rows after any number of kills", () => {
    let rows = 0;
    for (let seed = 0; seed < 60; seed++) {
      const { random, rowChecker, open } = setup(seed);
      for (let round = 0; round < 6; round++) {
        const workload = open(1, round > 0);
        if (random.chance(0.2)) {
          const opening = workload.open();
          for (let step = random.between(0, 6); step > 0; step--) opening.next();
          continue;
        }
        finish(workload.open());
        churn(workload, random, random.between(0, 150));
        // A kill loses nothing that was written.
        rowChecker.acknowledges("a", 1, workload.written);
      }
      finish(open(1, true).open());
      rows += rowChecker.acknowledgedRows;
    }
    expect(rows).toBeGreaterThan(2000);
  });

  test.each([
    ["a state", (profile: MasterProfile) => profile],
    ["two-phase commit", withTwoPhaseCommit],
  ])("keeps its rows if a profile adds ingestions to %s", (_name, adjust) => {
    for (let seed = 0; seed < 30; seed++) {
      const { random, rowChecker, open } = setup(seed, (profile) => {
        const { workload, process } = adjust(profile);
        return { workload: { ...workload, ingests: true, losesTailOnReopen: false }, process };
      });
      for (let round = 0; round < 4; round++) {
        const workload = open(1, round > 0);
        finish(workload.open());
        churn(workload, random, 150);
        rowChecker.acknowledges("a", 1, workload.written);
      }
      expect(open(1, true).readRows().length).toBeGreaterThanOrEqual(rowChecker.acknowledgedRows);
    }
  });

  test("detects missing tables, gaps in WALs, lost rows and extra files that don't match", () => {
    const seen = new Set<string>();
    for (let seed = 0; seed < 200; seed++) {
      const { disk, random, rowChecker, open } = setup(seed);
      const workload = open(1);
      finish(workload.open());
      churn(workload, random, 120);
      rowChecker.acknowledges("a", 1, workload.written);
      const directory = random.pick(
        ["/data/db0", "/data/db0/wal"].filter((path) => disk.exists(path)),
      );
      const victims = disk.list(directory).filter(({ name }) => /\.(sst|log)$/.test(name));
      if (victims.length === 0) continue;
      const victim = `${directory}/${random.pick(victims).name}`;
      const { data } = disk.file(victim);
      if (data.size === 0) continue;
      if (random.chance(0.5)) disk.unlink(victim);
      else data.truncate(random.between(0, data.size - 1));
      try {
        finish(open(2).open());
      } catch (error) {
        if (!(error instanceof Violation)) throw error;
        seen.add(error.invariant);
      }
    }
    expect([...seen]).toEqual(
      expect.arrayContaining([
        "AcknowledgedRowsAreKept",
        "DatabaseOpens",
        "ExtraFilesMatch",
        "RowsHaveNoGap",
      ]),
    );
  });

  test("misses a prepared transaction whose WAL is gone", () => {
    const seen = new Set<string>();
    for (let seed = 0; seed < 60; seed++) {
      const { disk, random, rowChecker, open } = setup(seed, withTwoPhaseCommit);
      for (const reopens of [false, true]) {
        const workload = open(1, reopens);
        finish(workload.open());
        churn(workload, random, 60);
        rowChecker.acknowledges("a", 1, workload.written);
      }
      const directory = disk.exists("/data/db0/wal") ? "/data/db0/wal" : "/data/db0";
      const wals = disk.list(directory).filter(({ name }) => name.endsWith(".log"));
      disk.unlink(`${directory}/${wals[0]?.name ?? ""}`);
      try {
        finish(open(2).open());
      } catch (error) {
        if (!(error instanceof Violation)) throw error;
        seen.add(error.invariant);
      }
    }
    expect([...seen]).toContain("PreparedTransactionsAreKept");
  });
});
