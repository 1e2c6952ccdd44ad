import { describe, expect, test } from "@jest/globals";
import type { FileStat } from "../../../base/file-system.ts";
import { JumpingClock } from "../../../base/testing/test-clock.ts";
import { Seeded } from "../../../rocksdb/testing/seeded.ts";
import type { Cut, ManifestStat } from "./cut.ts";
import { CutTaker } from "./take-cut.ts";

const signal = new AbortController().signal;

/** Databases and extra files with one size each. The master may write before any measurement. */
class Master {
  readonly sizes: Map<string, number>;
  /** Every state that the files were in. */
  readonly states = new Set<string>();
  readonly cuts: CutTaker;
  readonly clock = new JumpingClock();
  manifest: ManifestStat = { name: "MANIFEST-000001", size: 10, inode: 1n };
  /** Overrides what a measurement shows of each extra file. */
  shown: Partial<FileStat> = {};
  measurements = 0;
  onMeasure: () => void = () => undefined;
  files: readonly string[];

  constructor(names: readonly string[], files: readonly string[] = [], order: string[] = []) {
    this.files = files;
    this.sizes = new Map([...names, ...files].map((name) => [name, 0]));
    this.states.add([...this.sizes.values()].join());
    const databases = names.map((name) => ({
      name,
      manifestStat: async () => this.manifest,
      walSizes: async () => [{ number: 4, size: this.#measure(name) }],
    }));
    this.cuts = new CutTaker({
      clock: this.clock,
      list: async () => this.files.map((path) => ({ path, local: path, stat: this.#stat(path) })),
      stat: async (path) => this.#stat(path),
      databases: () => databases,
      order,
    });
  }

  write(name: string): void {
    this.sizes.set(name, (this.sizes.get(name) ?? 0) + 1);
    this.states.add([...this.sizes.values()].join());
  }

  #measure(name: string): number {
    this.measurements++;
    this.onMeasure();
    return this.sizes.get(name) ?? 0;
  }

  #stat(name: string): FileStat {
    const same = { modifiedNs: 1n, inode: 1n, device: 1n, links: 1, permissions: 0o644 };
    const size = this.#measure(name);
    return { ...same, size, owner: { uid: 0, gid: 0 }, kind: "file", ...this.shown };
  }
}

function sizesOf({ databases, extraFiles }: Cut): number[] {
  const wals = [...databases.values()].map((each) => each.wals[0]?.size ?? 0);
  return [...wals, ...extraFiles.map(({ stat }) => stat.size)];
}

const named = (prefix: string, count: number): string[] =>
  Array.from({ length: count }, (_, index) => `${prefix}${index}`).toSorted();

describe("a cut", () => {
  const cells = [1, 2, 3, 40].flatMap((databases) =>
    [0, 1, 3].flatMap((files) => [2, 50, 95].map((percent) => [databases, files, percent])),
  );
  test.each(cells)(
    "of %i databases and %i extra files, with a write before %i %% of all measurements, is of one instant or says that it isn't",
    async (databases = 0, files = 0, percent = 0) => {
      const master = new Master(named("db", databases), named("file", files));
      const random = new Seeded(percent);
      const names = [...master.sizes.keys()];
      master.onMeasure = () => {
        if (random.below(100) < percent) master.write(names[random.below(names.length)] ?? "");
      };
      let unordered = 0;
      for (let count = 0; count < 70; count++) {
        const before = [...master.sizes.values()];
        const sizes = sizesOf(await master.cuts.take(signal));
        expect(sizes.filter((size, index) => size < (before[index] ?? 0))).toEqual([]);
        if (master.cuts.unordered.length > 0) unordered++;
        else expect(master.states.has(sizes.join())).toBe(true);
      }
      const isEasy = names.length <= 2 || (names.length <= 6 && percent <= 50);
      expect(isEasy ? unordered : 0).toBe(0);
    },
  );

  test("of databases in a known order needs no second measurement, and has no later write without an earlier one", async () => {
    const master = new Master(["state", "journal"], [], ["journal", "state"]);
    master.onMeasure = () => ["journal", "state"].map((name) => master.write(name));
    expect(sizesOf(await master.cuts.take(signal))).toEqual([1, 2]);
    expect(master.cuts.unordered).toEqual([]);
  });

  test("measures extra files once while they rest, and sees their next change", async () => {
    const master = new Master(["db"], named("file", 100));
    for (let count = 0; count < 3; count++) {
      master.measurements = 0;
      await master.cuts.take(signal);
    }
    expect(master.measurements).toBe(101);
    master.write("file0");
    expect(sizesOf(await master.cuts.take(signal))[1]).toBe(1);
    expect(master.cuts.unordered).toEqual([]);
  });

  test("is taken again if a file has come and gone since the last one", async () => {
    const master = new Master(["db"], ["directory"]);
    master.shown = { kind: "directory" };
    for (let count = 0; count < 3; count++) {
      await master.clock.sleep(1000, signal);
      master.measurements = 0;
      await master.cuts.take(signal);
    }
    expect(master.measurements).toBe(2);
    master.measurements = 0;
    // The file exists while the WAL is measured. Then the master writes, and removes the file.
    master.shown = { kind: "directory", modifiedNs: 2n };
    master.onMeasure = () => void (master.measurements === 2 && master.write("db"));
    expect(sizesOf(await master.cuts.take(signal))[0]).toBe(1);
  });

  test("misses no file that came and went without a new time of its directory", async () => {
    const master = new Master(["db"], ["directory"]);
    master.shown = { kind: "directory" };
    for (let count = 0; count < 3; count++) await master.cuts.take(signal);
    master.files = ["directory", "journal"];
    // After the first measurement, the master moves the journal's content into the WAL.
    master.onMeasure = () => {
      master.onMeasure = () => undefined;
      queueMicrotask(() => {
        master.write("db");
        master.files = ["directory"];
      });
    };
    expect(sizesOf(await master.cuts.take(signal))[0]).toBe(1);
  });

  test("names the databases that never stand still together", async () => {
    const master = new Master(["a", "b", "quiet"]);
    master.onMeasure = () => ["a", "b"].map((name) => master.write(name));
    await master.cuts.take(signal);
    expect(master.cuts.unordered).toEqual(["a/", "b/"]);
    master.onMeasure = () => undefined;
    await master.cuts.take(signal);
    expect(master.cuts.unordered).toEqual([]);
  });

  test.each<[string, Partial<ManifestStat>]>([
    ["grows", { size: 11 }],
    ["rolls over", { name: "MANIFEST-000009" }],
    ["is replaced", { inode: 2n }],
  ])("is taken again if a MANIFEST %s while WALs are measured", async (_, change) => {
    const master = new Master(["a"]);
    master.onMeasure = () => (master.manifest = { ...master.manifest, ...change });
    const cut = await master.cuts.take(signal);
    expect(master.measurements).toBe(2);
    expect(cut.databases.get("a")?.manifest).toEqual(master.manifest);
  });

  test("gives up, with a reason, what never comes to rest", async () => {
    const master = new Master(["a"]);
    master.onMeasure = () => (master.manifest = { ...master.manifest, size: master.measurements });
    await expect(master.cuts.take(signal)).rejects.toMatchObject({
      code: "CutUnsettled",
      kind: "transient",
      message: expect.stringContaining("the MANIFEST of a"),
    });
  });
});
