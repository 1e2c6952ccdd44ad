import { copyFile, link, mkdir, readFile, rename, rm, writeFile } from "node:fs/promises";
import { afterAll, beforeAll, describe, expect, test } from "@jest/globals";
import { Disk } from "../../../sim/environment/disk.ts";
import { SimulatedFileSystem } from "../../../sim/environment/sim-file-system.ts";
import { SimulatedProcess } from "../../../sim/environment/sim-process.ts";
import { SeededRandom } from "../../../sim/environment/seeded-random.ts";
import { Scheduler } from "../../../sim/environment/scheduler.ts";
import type { FileSystem } from "../../base/file-system.ts";
import { NodeFileSystem } from "../../base/system/node-file-system.ts";
import type { Bucket } from "../../bucket/bucket.ts";
import { LOG_PREFIX, logKey, SNAPSHOT_PREFIX } from "../../log/format/entry.ts";
import { EMPTY_FILE_SET } from "../../log/format/file-set.ts";
import { listLocalFiles } from "../disk/local-files.ts";
import { StateStore } from "../disk/local-state.ts";
import type { Files } from "../ship/testing/recover.ts";
import {
  deadline,
  diskFiles,
  differences,
  rowCount,
  World,
  type Member,
} from "../testing/replica-world.ts";

const quick = { slowShare: 0, slowMsMax: 0, watchDelayMsMax: 0, watchLostShare: 0 };
/** Groups of seeds, one test each. A failed test names its seed. */
const BATCHES = Array.from({ length: 12 }, (_, batch) => batch);
const SEEDS_IN_BATCH = 10;

async function eachSeed(batch: number, work: (seed: number) => Promise<void>): Promise<void> {
  for (let seed = batch * SEEDS_IN_BATCH; seed < (batch + 1) * SEEDS_IN_BATCH; seed++) {
    try {
      await work(seed);
    } catch (error) {
      throw new Error(`seed ${seed}`, { cause: error });
    }
  }
}

/**
 * A simulated machine whose process dies at a given disk operation, with or without a power
 * failure.
 */
class Machine {
  readonly scheduler = new Scheduler();
  readonly disk = new Disk(1n, () => this.scheduler.nowMs);
  readonly random: SeededRandom;
  boot = 1;

  constructor(seed: number) {
    this.random = new SeededRandom(seed, "crash");
  }

  /** Runs `work` in a new process that dies at the given operation. Returns true if it survived. */
  async run(
    operations: number,
    power: boolean,
    work: (fs: FileSystem) => Promise<void>,
  ): Promise<boolean> {
    const process = new SimulatedProcess(this.scheduler, "x");
    const dead = Promise.withResolvers<false>();
    process.crashAtOperation(operations, () => {
      process.crash();
      dead.resolve(false);
    });
    const fs = new SimulatedFileSystem(this.disk, process, this.random, quick);
    const lived = await Promise.race([dead.promise, work(fs).then(() => true)]);
    if (!lived && power) {
      this.disk.powerFailure(this.random);
      this.boot++;
    }
    return lived;
  }

  /** Copies files from the real disk, and makes them durable. */
  async copy(from: string): Promise<void> {
    const real = new NodeFileSystem();
    const walk = async (directory: string): Promise<void> => {
      this.disk.makeDirectory(directory);
      for (const { name, kind } of await real.list(directory)) {
        const path = `${directory}/${name}`;
        if (kind === "directory") {
          await walk(path);
        } else {
          const file = this.disk.create(path);
          this.disk.write(file, await real.readFile(path, 1e9), 0);
          file.data.sync();
        }
      }
      for (
        let each = directory;
        each !== "/";
        each = each.slice(0, Math.max(1, each.lastIndexOf("/")))
      ) {
        this.disk.syncDirectory(each);
      }
      this.disk.syncDirectory("/");
    };
    await walk(from);
  }
}

/** The bucket at the time when the log ended at `slot`. */
function until(world: World, slot: number): Bucket {
  const { bucket } = world;
  const hidden = (key: string): boolean =>
    (key.startsWith(LOG_PREFIX) && key > logKey(slot)) ||
    (key.startsWith(SNAPSHOT_PREFIX) &&
      Number.parseInt(key.slice(SNAPSHOT_PREFIX.length), 10) > slot);
  return {
    url: bucket.url,
    putIfAbsent: (key, body, call) => bucket.putIfAbsent(key, body, call),
    put: (key, source, call) => bucket.put(key, source, call),
    get: async (key, call) => (hidden(key) ? undefined : await bucket.get(key, call)),
    head: async (key, call) => (hidden(key) ? undefined : await bucket.head(key, call)),
    list: async (prefix, call) => {
      const page = await bucket.list(prefix, call);
      return { ...page, objects: page.objects.filter(({ key }) => !hidden(key)) };
    },
    delete: (key, call) => bucket.delete(key, call),
    close: () => bucket.close(),
  };
}

describe("after a crash or power failure at any disk operation", () => {
  let world: World;
  let old: Member;
  let end: number;
  let files: Files;
  beforeAll(async () => {
    world = await World.open();
    old = world.member("a");
    // The database appears at once. Files that were shipped while it was created are replaced
    // later, and a crash at that moment costs a repair.
    const database = await old.create();
    await rename(database.path, `${world.root}/new`);
    await old.lead();
    await rename(`${world.root}/new`, database.path);
    await mkdir(`${old.directory}/meta/ck-1`, { recursive: true });
    await writeFile(`${old.directory}/meta/VERSION`, "1");
    for (let round = 0; round < 4; round++) {
      await database.put(10);
      await old.barrier();
      await database.flush();
      if (round === 1) await link(database.tableFiles[0]!, `${old.directory}/meta/ck-1/000001.sst`);
      if (round === 2) {
        await rm(`${old.directory}/meta/ck-1`, { recursive: true });
        await writeFile(`${old.directory}/meta/VERSION`, "2");
        await database.compact();
      }
      if (round === 3) await database.rollManifest();
      await old.checkpoint();
    }
    await database.put(10);
    await old.barrier();
    const standby = world.member("b");
    await standby.follow();
    await old.die();
    // A WAL tail and a table that never reach the bucket.
    await database.put(5);
    await database.flush();
    await database.put(2);
    await standby.lead();
    const next = world.member("c");
    await copyFile(`${old.directory}/meta/VERSION`, `${standby.directory}/meta/VERSION`);
    await next.follow();
    await standby.die();
    end = (await world.entries()).at(-1)!.position.slot;
    files = await world.files();
  });
  afterAll(() => world.close());

  const settled = async (machine: Machine, member: Member): Promise<void> => {
    await machine.run(Infinity, false, async (fs) => {
      const found = await diskFiles(fs, member.replica.layout);
      expect(differences(found, files)).toEqual([]);
      expect(rowCount(found)).toBe(50n);
    });
  };

  test.each(BATCHES)("a follower ends with the right files (batch %i)", (batch) =>
    eachSeed(batch, async (seed) => {
      const machine = new Machine(seed);
      const member = world.member(`follower-${seed}`);
      let slot = 0;
      for (let deaths = 0; ;) {
        const last = deaths >= 5;
        const operations = last ? Infinity : machine.random.between(1, 400);
        const lived = await machine.run(operations, machine.random.chance(0.5), async (fs) => {
          member.fs = fs;
          member.bootId = `boot-${machine.boot}`;
          for (;;) {
            member.bucket = until(world, slot);
            await member.restart();
            await member.follow();
            // The disk has everything that the saved state names.
            expect(member.reconciled).not.toMatchObject({ how: "Repaired" });
            if (slot === end) return;
            slot = Math.min(end, slot + machine.random.between(1, 6));
          }
        });
        if (lived) break;
        deaths++;
      }
      await settled(machine, member);
    }),
  );

  test.each(BATCHES)("a restore ends with the right files (batch %i)", (batch) =>
    eachSeed(batch, async (seed) => {
      const machine = new Machine(1000 + seed);
      const member = world.member(`restored-${seed}`);
      for (let deaths = 0; ; deaths++) {
        const operations = deaths >= 4 ? Infinity : machine.random.between(1, 200);
        const lived = await machine.run(operations, machine.random.chance(0.5), async (fs) => {
          member.fs = fs;
          member.bootId = `boot-${machine.boot}`;
          await member.restart();
          expect((await member.reconcile()).state).toBe("Following");
        });
        if (lived) break;
        await machine.run(Infinity, false, async (fs) => {
          const there = await diskFiles(fs, member.replica.layout);
          const state = await new StateStore(fs, member.replica.folders).read();
          const role = state.found === "state" ? state.state.role : state.found;
          // An incomplete directory is marked as `restoring`.
          if (there.size > 0 && differences(there, files).length > 0) {
            expect(role).toBe("restoring");
          }
        });
      }
      await settled(machine, member);
    }),
  );

  test.each(BATCHES)(
    "a diverged primary goes back to the log, and its other data is in quarantine (batch %i)",
    (batch) =>
      eachSeed(batch, async (seed) => {
        const machine = new Machine(2000 + seed);
        await machine.copy(old.directory);
        const member = world.member(`diverged-${seed}`, { directory: old.directory });
        for (let deaths = 0; ; deaths++) {
          const operations = deaths >= 4 ? Infinity : machine.random.between(1, 200);
          const lived = await machine.run(operations, machine.random.chance(0.5), async (fs) => {
            member.fs = fs;
            member.bootId = `boot-${machine.boot}`;
            await member.restart();
            expect((await member.reconcile()).state).toBe("Following");
          });
          if (lived) break;
        }
        await settled(machine, member);
        await machine.run(Infinity, false, async (fs) => {
          const root = `${old.directory}/.metamaster/quarantine`;
          const kept = await fs.list(root);
          const reports = [];
          for (const { name } of kept) {
            const directory = `${root}/${name}`;
            const report: unknown = JSON.parse(
              Buffer.from(await fs.readFile(`${directory}/report.json`, 1e6)).toString(),
            );
            expect(report).toMatchObject({
              epoch: 1,
              databases: [{ database: "db", records: 2, lastSequence: "57" }],
            });
            const { forkedAt } = report as { forkedAt: { slot: number } };
            const overlaid = await world.files(forkedAt.slot);
            for (const each of await fs.list(`${directory}/files/db`)) {
              overlaid.set(
                `db/${each.name}`,
                await fs.readFile(`${directory}/files/db/${each.name}`, 1e9),
              );
            }
            expect(rowCount(overlaid)).toBe(57n);
            reports.push(report);
          }
          expect(reports).toHaveLength(1);
        });
      }),
  );

  test("the log has entries, extra files and a saved state", async () => {
    expect((await world.entries()).length).toBeGreaterThan(10);
    expect([...files.keys()]).toContain("@extra/meta/VERSION");
    await readFile(`${old.directory}/.metamaster/state.json`);
  });
});

describe.each(["this run", "an earlier run"])("what %s has removed as a standby", (run) => {
  const removals: Readonly<Record<string, (primary: Member) => Promise<unknown>>> = {
    "a database": ({ directory }) => rm(`${directory}/shards/s`, { recursive: true }),
    "a database before the next one": async (primary) => {
      await rm(`${primary.directory}/shards/s`, { recursive: true });
      await (await primary.create("shards/s")).put(2);
    },
    "an extra file": ({ directory }) => rm(`${directory}/top`),
    "the last file of a directory": ({ directory }) => rm(`${directory}/meta/inner`),
  };

  test.each(Object.keys(removals))("stays away after its promotion: %s", (removal) =>
    eachSeed(0, async (seed) => {
      const world = await World.open();
      try {
        const { member: primary, database } = await world.primary();
        primary.shipper?.recordMasterStart();
        await database.reopen();
        const shard = await primary.create("shards/s");
        await shard.put(2);
        await shard.flush();
        await shard.put(1);
        await mkdir(`${primary.directory}/meta`);
        for (const name of ["top", "meta/inner"]) {
          await writeFile(`${primary.directory}/${name}`, "1");
        }
        await primary.checkpoint();
        const { disk, random, scheduler } = new Machine(seed);
        const fs = new SimulatedFileSystem(
          disk,
          new SimulatedProcess(scheduler, "x"),
          random,
          quick,
        );
        const standby = world.member("b", { fs, directory: "/data" });
        await standby.follow();
        disk.syncAll();
        await removals[removal]!(primary);
        await primary.checkpoint();
        await primary.die();
        await standby.catchUp();
        if (run === "an earlier run") {
          await standby.follower!.save();
          await standby.restart();
          await standby.follow();
        }
        const { position } = await standby.claim(standby.follower!.seen, 2);
        await standby.follower!.prepareForOpen(position, 2, deadline());
        const names = async (): Promise<string[]> =>
          (await listLocalFiles(standby.replica, EMPTY_FILE_SET))
            .map(({ local }) => local)
            .toSorted();
        const before = await names();
        disk.powerFailure(random);
        expect(await names()).toEqual(before);
      } finally {
        await world.close();
      }
    }),
  );
});
