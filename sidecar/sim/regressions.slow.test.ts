/**
 * Situations in which the simulator has once found a bug. Any change may turn a seed into another
 * run, so each test watches for its situation. If the pinned seed has lost it, the test goes on
 * with the next seeds, and prints the one to pin. Every run on the way must pass.
 */
import { expect, jest, test } from "@jest/globals";
import { LocalFolders } from "../src/replica/disk/files/local-folders.ts";
import { CloneFolders } from "../src/replica/restore/clone.ts";
import { dying } from "./bugs/bootstrap-bugs.ts";
import { overriding } from "./bugs/patching.ts";
import { onlyFaults } from "./bugs/planted-bug.ts";
import { withShards } from "./bugs/shard-bugs.ts";
import { noFaults } from "./environment/network.ts";
import { LARGE_NOTE } from "./hanging-profile.ts";
import { dataDirectory, type Profile } from "./profile.ts";
import { simulate, type SimulationOptions } from "./simulation.ts";

const SEEDS_MAX = 300;

/** Returns the options of a run that calls `occur` when it meets the situation. */
type Situation = (occur: () => void) => Omit<SimulationOptions, "seed">;

const powerFailureInMove: Situation = (occur) => {
  const { data } = new CloneFolders(new LocalFolders(dataDirectory));
  let isMoving = false;
  return {
    bug: {
      scenario: "Bootstrap",
      adjust: (profile) => dying(profile, { powerLossShare: 1 }),
      copyState: (copy) => async (deps, signal) => {
        const { fs } = deps.replica;
        const rename: typeof fs.rename = async (from, to) => {
          await fs.rename(from, to);
          isMoving ||= from.startsWith(data) && !to.startsWith(data);
        };
        await copy(
          { ...deps, replica: { ...deps.replica, fs: overriding(fs, { rename }) } },
          signal,
        );
        if (deps.member === "n1") isMoving = false;
      },
    },
    print: (line) => {
      if (isMoving && / n1 +POWER FAILURE/.test(line)) occur();
    },
  };
};

const slowFirstCheckpoint: Situation = (occur) => {
  const leaseMs = 1000;
  const adjust = ({ master, ...profile }: Profile): Profile => ({
    ...onlyFaults(
      { ...profile, master: { ...master, workload: { ...master.workload, ...LARGE_NOTE } } },
      {},
    ),
    leaseMs,
    adoption: { steps: 300, second: "None", crashesAt: undefined },
    brokenMember: false,
    network: noFaults,
    linkBytesPerSecond: 150_000,
  });
  let claimMs: number | undefined;
  let hasCheckpoint = false;
  return {
    bug: { adjust },
    print: (line) => {
      const [, ms, kind] = /^ *([\d.]+) log +\d+ (\w+) epoch 1 /.exec(line) ?? [];
      if (kind === "claim") claimMs = Number(ms);
      if (kind !== "checkpoint" || hasCheckpoint) return;
      hasCheckpoint = true;
      if (Number(ms) - (claimMs ?? Infinity) > leaseMs) occur();
    },
  };
};

const replacedInFirstCut: Situation = (occur) => ({
  bug: { adjust: withShards },
  print: (line) => {
    if (line.includes("may have been replaced before it was read")) occur();
  },
});

/** Returns the first seed from `first` on that meets the situation. Throws if a run fails. */
async function findSeed(first: number, situation: Situation): Promise<number | undefined> {
  for (let seed = first; seed < first + SEEDS_MAX; seed++) {
    const occur = jest.fn();
    const { violation, recent } = await simulate({ seed, ...situation(occur) });
    if (violation !== undefined) {
      throw new Error(`seed ${seed}\n${recent.join("\n")}`, { cause: violation });
    }
    if (occur.mock.calls.length > 0) return seed;
  }
  return undefined;
}

test.each<[string, number, Situation]>([
  [
    "a power failure while the copied state is moved into place loses nothing",
    5,
    powerFailureInMove,
  ],
  [
    "a first checkpoint that takes longer than a lease on its link completes",
    5,
    slowFirstCheckpoint,
  ],
  [
    "a database that is removed and created again during its first cut is no damage",
    3,
    replacedInFirstCut,
  ],
])(
  "%s",
  async (name, pinned, situation) => {
    const found = await findSeed(pinned, situation);
    expect(found).toBeDefined();
    if (found !== pinned) process.stderr.write(`Pin seed ${found} for "${name}".\n`);
  },
  900_000,
);
