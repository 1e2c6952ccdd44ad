import { expect, test } from "@jest/globals";
import { MetaMasterError } from "../src/base/errors.ts";
import type { PlantedBug } from "./bugs/planted-bug.ts";
import { overriding } from "./bugs/patching.ts";
import { simulate } from "./simulation.ts";

test("clusters survive faults", async () => {
  const total = { epochs: 0, acknowledged: 0, faults: new Set<string>() };
  for (let seed = 1; seed <= 15; seed++) {
    const { violation, epochs, acknowledged, faults, recent } = await simulate({ seed });
    if (violation !== undefined) {
      throw new Error(`seed ${seed}\n${recent.join("\n")}`, { cause: violation });
    }
    total.epochs += epochs;
    total.acknowledged += acknowledged;
    for (const fault of faults.keys()) total.faults.add(fault);
  }
  // The seeds cover enough.
  expect(total.epochs).toBeGreaterThan(25);
  expect(total.acknowledged).toBeGreaterThan(200);
  expect(total.faults.size).toBeGreaterThan(10);
}, 120_000);

test.each(["Deletion", "Bootstrap"] as const)(
  "clusters survive faults in scenario %s",
  async (scenario) => {
    for (let seed = 1; seed <= 10; seed++) {
      const { violation, recent } = await simulate({ seed, scenario });
      if (violation !== undefined) {
        throw new Error(`seed ${seed}\n${recent.join("\n")}`, { cause: violation });
      }
    }
  },
  120_000,
);

test("a power failure while the copied state is moved into place loses nothing", async () => {
  // These seeds found a bug: files were moved into directories whose own names were not durable, so
  // the cluster started empty or with other rows.
  for (const seed of [122, 131, 170]) {
    const { violation } = await simulate({ seed, scenario: "Bootstrap" });
    if (violation !== undefined) throw new Error(`seed ${seed}`, { cause: violation });
  }
}, 120_000);

test("a standby that waits for tails notices that its cluster was deleted", async () => {
  // In the last two, the standby has read entries that were put after the deletion.
  for (const seed of [35, 60, 158]) {
    const { violation } = await simulate({ seed, scenario: "Deletion", successor: true });
    if (violation !== undefined) throw new Error(`seed ${seed}`, { cause: violation });
  }
}, 120_000);

test("an owner behind a hole in the log doesn't report its tail as damaged", async () => {
  for (const seed of [33, 116]) {
    const { violation } = await simulate({
      seed,
      scenario: "Loss",
      successor: true,
      layout: "Apart",
    });
    if (violation !== undefined) throw new Error(`seed ${seed}`, { cause: violation });
  }
}, 120_000);

test("WALs that wait to be recycled don't hold deleted ones in the file set", async () => {
  const { violation } = await simulate({ seed: 3104 });
  expect(violation).toBeUndefined();
}, 120_000);

test("a MANIFEST without the log's rows is not shipped after a power failure brings their WAL back", async () => {
  for (const seed of [110_001, 114_871]) {
    const { violation } = await simulate({ seed, scenario: "Successor", layout: "Apart" });
    if (violation !== undefined) throw new Error(`seed ${seed}`, { cause: violation });
  }
}, 120_000);

test("writes continue while the tables of a large compaction are uploaded", async () => {
  const cell = ["Nothing", "AtOnce"];
  const { violation } = await simulate({ seed: 1, scenario: "Compaction", cell });
  expect(violation).toBeUndefined();
}, 60_000);

const goneMs = 4000;

/**
 * Every member loses its watchdog a third of the time, at different times. The second member never
 * gets it back.
 */
function unreliableWatchdogs(): PlantedBug {
  const names: string[] = [];
  let last = "";
  return {
    config: (config) => {
      last = config.member;
      if (!names.includes(last)) names.push(last);
      return config;
    },
    master: (master, { clock }) => {
      const place = names.indexOf(last);
      const sinceMs = clock.monotonicMs();
      const isGone = (): boolean =>
        place === 1
          ? clock.monotonicMs() - sinceMs > goneMs
          : Math.floor((clock.monotonicMs() + 1500 * place) / goneMs) % 3 === 0;
      const changes = {
        get ineligibleReason(): Error | undefined {
          return isGone()
            ? new MetaMasterError("WatchdogUnavailable", "there is no watchdog")
            : undefined;
        },
      };
      return overriding(master, changes);
    },
  };
}

test("a cluster has a primary although some members can't lead", async () => {
  for (let seed = 1; seed <= 6; seed++) {
    const { violation, recent } = await simulate({ seed, bug: unreliableWatchdogs() });
    if (violation !== undefined) {
      throw new Error(`seed ${seed}\n${recent.join("\n")}`, { cause: violation });
    }
  }
}, 120_000);

test("a WAL with a prepared transaction that a power failure has removed is repaired", async () => {
  const { violation } = await simulate({ seed: 4401, scenario: "Successor" });
  expect(violation).toBeUndefined();
});

test("a new standby that a power failure has left only an old WAL in its own directory follows", async () => {
  const { violation } = await simulate({ seed: 21_598, scenario: "Successor" });
  expect(violation).toBeUndefined();
});

test("a standby that joins the election again without the API server still refuses a switchover", async () => {
  const { violation } = await simulate({ seed: 3077, scenario: "ApiOutage" });
  expect(violation).toBeUndefined();
});

test("a first checkpoint that takes longer than a lease on its link completes", async () => {
  const { violation } = await simulate({ seed: 6169 });
  expect(violation).toBeUndefined();
});

test("a database that is removed and created again during its first cut is no damage", async () => {
  const { violation } = await simulate({ seed: 5043 });
  expect(violation).toBeUndefined();
});

test("a table that goes first when the master removes its database is no damage", async () => {
  const { violation } = await simulate({ seed: 8637 });
  expect(violation).toBeUndefined();
});

test("a seed produces the same run every time, with and without a printed trace", async () => {
  const lines: string[] = [];
  const first = await simulate({ seed: 7 });
  const second = await simulate({ seed: 7, print: (line) => lines.push(line) });
  const other = await simulate({ seed: 8 });
  expect(second.traceHash).toBe(first.traceHash);
  expect(second.steps).toBe(first.steps);
  expect(other.traceHash).not.toBe(first.traceHash);
  expect(lines.length).toBeGreaterThan(100);
}, 60_000);
