import { describe, expect, test } from "@jest/globals";
import { MetaMasterError } from "../base/errors.ts";
import { MemoryBucket } from "../bucket/testing/memory-bucket.ts";
import { logKey, snapshotKey } from "./format/entry.ts";
import { objectKeysOf } from "./format/mutable-file-set.ts";
import { EMPTY_FILE_SET, type ReplicatedFile } from "./format/file-set.ts";
import { STAGED_KEPT_MS, STAGED_PREFIX } from "./staged.ts";
import { SmallRandom, draft, never, testMember, won } from "./testing/log-harness.ts";

import {
  Primary,
  digest,
  expectWhole,
  graceMs,
  grow,
  keys,
  setUp,
} from "./testing/collector-harness.ts";
describe("a round", () => {
  test("trims through the log and deletes only after the grace period", async () => {
    const { store, clock, primary } = setUp();
    await primary.claim();
    await grow(primary);
    const collector = primary.collector();
    const before = keys(store, "");
    expect(collector.oldestKeptWallMs).toBeUndefined();
    expect(await collector.runRound(never)).toEqual({ trimmed: true, deleted: 0 });
    expect(collector.oldestKeptWallMs).toBeLessThanOrEqual(clock.wallMs());
    for (const key of before) expect(keys(store, "")).toContain(key);
    clock.spend(graceMs - 1);
    expect((await collector.runRound(never)).deleted).toBe(0);
    clock.spend(1);
    const { deleted } = await collector.runRound(never);
    expect(deleted).toBeGreaterThan(5);
    await expectWhole(store, primary, 2);
    expect(keys(store, "log/")[0]).toBe(logKey(0));
    expect(keys(store, "log/")[1]).toBe(logKey(10));
    expect(keys(store, "snapshots/")).toEqual([snapshotKey(9), snapshotKey(12)]);
    expect(keys(store, "tables/")).toHaveLength(2);
    expect(await primary.collector().runRound(never)).toEqual({ trimmed: false, deleted: 0 });
  });

  test("does nothing if there is no new garbage, and reports executed trims with the next one", async () => {
    const { clock, primary } = setUp();
    await primary.claim();
    await grow(primary);
    const collector = primary.collector();
    await collector.runRound(never);
    clock.spend(graceMs);
    await collector.runRound(never);
    expect(primary.fileSet.state().trims).toHaveLength(1);
    expect(await collector.runRound(never)).toEqual({ trimmed: false, deleted: 0 });
    await grow(primary, 2);
    await collector.runRound(never);
    const { trims } = primary.fileSet.state();
    expect(trims).toHaveLength(1);
    expect(trims[0]?.slot).toBeGreaterThan(15);
  });

  test("trims nothing without a snapshot", async () => {
    const { primary } = setUp();
    await primary.claim();
    await primary.checkpoint(primary.wal());
    expect(await primary.collector().runRound(never)).toEqual({ trimmed: false, deleted: 0 });
  });

  test("keeps all claims, even if everything around them is deleted", async () => {
    const { store, clock, primary } = setUp();
    await primary.claim();
    let last = primary;
    for (let epoch = 2; epoch <= 6; epoch++) {
      await grow(last, 1);
      last = await new Primary(store, clock, `m${epoch}`, epoch).claim(last.fileSet.state());
    }
    await grow(last, 3);
    const collector = last.collector();
    await collector.runRound(never);
    clock.spend(graceMs);
    await collector.runRound(never);
    const { claims, trimmedThrough } = last.fileSet.state();
    expect(claims).toHaveLength(6);
    expect(trimmedThrough).toBeGreaterThan(claims[5] ?? Infinity);
    expect(keys(store, "log/").slice(0, 6)).toEqual(claims.map(logKey));
    await expectWhole(store, last, 2);
  });

  test("executes the previous primary's trims after a grace period of its own", async () => {
    const { store, clock, primary } = setUp();
    await primary.claim();
    await grow(primary);
    await primary.collector().runRound(never);
    clock.spend(graceMs);
    const next = await new Primary(store, clock, "b", 2).claim(primary.fileSet.state());
    const collector = next.collector();
    expect((await collector.runRound(never)).deleted).toBe(0);
    clock.spend(graceMs);
    expect((await collector.runRound(never)).deleted).toBeGreaterThan(5);
    await expectWhole(store, next, 2);
  });

  test("deletes a limited number of objects, and continues in the next round, also after an error", async () => {
    const { store, clock, primary } = setUp();
    await primary.claim();
    await grow(primary, 6);
    const collector = primary.collector({ deletesPerRound: 3, parallelDeletes: 2 });
    await collector.runRound(never);
    clock.spend(graceMs);
    expect((await collector.runRound(never)).deleted).toBe(3);
    let calls = 0;
    primary.side.bucket.fate = (call) => (call === "delete" && ++calls === 2 ? "failed" : "right");
    await expect(collector.runRound(never)).rejects.toMatchObject({ kind: "transient" });
    primary.side.bucket.fate = () => "right";
    for (let round = 0; round < 20; round++) {
      expect((await collector.runRound(never)).deleted).toBeLessThanOrEqual(3);
    }
    expect(keys(store, "snapshots/")).toHaveLength(2);
    await expectWhole(store, primary, 2);
    await grow(primary, 1);
    await collector.runRound(never);
    expect(primary.fileSet.state().trims.at(-1)?.slot).toBe(primary.fileSet.position.slot);
  });

  test("deletes the snapshots and tables of all trims before the entries of the first", async () => {
    const { store, clock, primary } = setUp();
    await primary.claim();
    for (let count = 0; count < 50; count++) await primary.append(draft("heartbeat"));
    const collector = primary.collector({ deletesPerRound: 20 });
    for (let trim = 0; trim < 2; trim++) {
      await grow(primary, 3);
      expect((await collector.runRound(never)).trimmed).toBe(true);
    }
    clock.spend(graceMs);
    await collector.runRound(never);
    expect(keys(store, "snapshots/")).toHaveLength(2);
    // Each `grow` leaves its last table.
    expect(keys(store, "tables/")).toHaveLength(3);
    expect(keys(store, "log/")).toContain(logKey(50));
    await expectWhole(store, primary, 2);
  });

  test("executes the trims before a refused one, and none after it", async () => {
    const { store, clock, primary } = setUp();
    await primary.claim();
    await grow(primary);
    const collector = primary.collector();
    await collector.runRound(never);
    const state = primary.fileSet.state();
    const { trimmedThrough, position } = state;
    const wrong = { slot: position.slot + 1, throughSlot: 0, keys: [...objectKeysOf(state)] };
    const later = { slot: position.slot + 2, throughSlot: 0, keys: ["tables/1/later"] };
    store.poke("tables/1/later", Buffer.from("table"));
    primary.fileSet.state = () => ({ ...state, trims: [...state.trims, wrong, later] });
    await collector.runRound(never);
    clock.spend(graceMs);
    await expect(collector.runRound(never)).rejects.toMatchObject({ code: "TrimRefused" });
    expect(keys(store, "log/")[1]).toBe(logKey(trimmedThrough + 1));
    expect(keys(store, "tables/")).toEqual(expect.arrayContaining([...wrong.keys, ...later.keys]));
  });

  test("keeps the entries of a trim that is refused after its deletes have failed", async () => {
    const { store, clock, primary } = setUp();
    await primary.claim();
    const collector = primary.collector();
    for (let trim = 0; trim < 2; trim++) {
      await grow(primary, 3);
      await collector.runRound(never);
    }
    clock.spend(graceMs);
    primary.side.bucket.fate = (call) => (call === "delete" ? "denied" : "right");
    await expect(collector.runRound(never)).rejects.toMatchObject({ code: "BucketAccessDenied" });
    primary.side.bucket.fate = () => "right";
    const state = primary.fileSet.state();
    const [first, second] = state.trims;
    const trims = [first!, { ...second!, keys: [...objectKeysOf(state)] }];
    primary.fileSet.state = () => ({ ...state, trims });
    await expect(collector.runRound(never)).rejects.toMatchObject({ code: "TrimRefused" });
    expect(keys(store, "log/")[1]).toBe(logKey(first!.throughSlot + 1));
  });

  test("an object that can't be deleted does not keep the others", async () => {
    const { store, clock, primary } = setUp();
    await primary.claim();
    await grow(primary, 6);
    const collector = primary.collector({ parallelDeletes: 2 });
    await collector.runRound(never);
    clock.spend(graceMs);
    const [, held] = keys(store, "log/");
    primary.side.bucket.fate = (call, key) =>
      call === "delete" && key === held ? "denied" : "right";
    await expect(collector.runRound(never)).rejects.toMatchObject({ code: "BucketAccessDenied" });
    expect(keys(store, "log/").slice(0, 2)).toEqual([logKey(0), held]);
    expect(keys(store, "snapshots/")).toHaveLength(2);
    await expectWhole(store, primary, 2);
    // Each repeated delete would add a marker to a versioned bucket.
    primary.side.bucket.fate = () => "right";
    expect((await collector.runRound(never)).deleted).toBe(1);
    expect(keys(store, "log/")).not.toContain(held);
  });

  test("reports a corrupt snapshot and does not count it as kept", async () => {
    const { store, clock, primary } = setUp();
    await primary.claim();
    await grow(primary, 3);
    store.poke(snapshotKey(9), Buffer.from("damaged"));
    const collector = primary.collector();
    await collector.runRound(never);
    clock.spend(graceMs);
    await collector.runRound(never);
    expect(primary.warnings.some((message) => message.includes("can't be restored"))).toBe(true);
    for (const slot of [3, 6]) expect(await primary.snapshots.read(slot, never)).toBeDefined();
    const oldest = await primary.snapshots.read(3, never);
    const present = keys(store, "");
    for (const key of objectKeysOf(oldest ?? EMPTY_FILE_SET)) expect(present).toContain(key);
  });

  test("deletes nothing while a snapshot that the store refuses may be kept", async () => {
    const { store, clock, primary } = setUp();
    await primary.claim();
    await grow(primary, 3);
    const get = store.get.bind(store);
    store.get = async (key, call) => {
      if (key === snapshotKey(9)) throw new MetaMasterError("BucketAccessDenied", "Denied.");
      return await get(key, call);
    };
    const collector = primary.collector();
    await expect(collector.runRound(never)).rejects.toThrow(snapshotKey(9));
    await grow(primary, 2);
    expect(await collector.runRound(never)).toMatchObject({ trimmed: true });
    clock.spend(graceMs);
    await collector.runRound(never);
    expect(keys(store, "snapshots/")).toEqual([snapshotKey(12), snapshotKey(15)]);
  });

  test("does not count a snapshot ahead of the log as kept", async () => {
    const { store, clock, primary } = setUp();
    await primary.claim();
    await grow(primary, 3);
    await primary.snapshots.put(
      { ...EMPTY_FILE_SET, position: { slot: 99, chain: digest } },
      never,
    );
    const collector = primary.collector();
    await collector.runRound(never);
    clock.spend(graceMs);
    await collector.runRound(never);
    expect(keys(store, "snapshots/")).toEqual([6, 9, 99].map((slot) => snapshotKey(slot)));
  });

  test("deletes a snapshot that a former primary wrote after it slept", async () => {
    const { clock, primary, store } = setUp();
    await primary.claim();
    await primary.checkpoint(primary.wal());
    const old = primary.fileSet.state();
    await grow(primary, 4);
    const collector = primary.collector();
    await collector.runRound(never);
    clock.spend(graceMs);
    await collector.runRound(never);
    await primary.snapshots.put(old, never);
    expect(keys(store, "snapshots/")).toHaveLength(3);
    await grow(primary, 1);
    await collector.runRound(never);
    clock.spend(graceMs);
    await collector.runRound(never);
    expect(keys(store, "snapshots/")).toHaveLength(2);
    await expectWhole(store, primary, 2);
  });

  test("a late claim in a deleted slot stays, and is void", async () => {
    const { clock, primary, store } = setUp();
    await primary.claim();
    await grow(primary, 4);
    const collector = primary.collector();
    await collector.runRound(never);
    clock.spend(graceMs);
    await collector.runRound(never);
    const sleeper = testMember(store, clock, "sleeper", 9);
    expect((await sleeper.claim({ slot: 1, chain: digest }, 2, never)).outcome).toBe("won");
    await grow(primary, 1);
    await collector.runRound(never);
    clock.spend(graceMs);
    await collector.runRound(never);
    expect(await sleeper.reader.findGap(3, never)).toBe("trimmed");
    await expectWhole(store, primary, 2);
  });

  const handovers = [0, 1, 3, 20].flatMap((rounds) => [1, 3].map((trims) => ({ rounds, trims })));
  test.each(handovers)(
    "the next primary finishes $trims trims after $rounds rounds, without a listing of the log",
    async ({ rounds, trims }) => {
      const { store, clock, primary } = setUp();
      await primary.claim();
      await grow(primary);
      const collector = primary.collector({ deletesPerRound: 5 });
      const run = async (which: typeof collector, count: number): Promise<void> => {
        await which.runRound(never);
        clock.spend(graceMs);
        for (let round = 0; round < count; round++) await which.runRound(never);
      };
      await run(collector, 20);
      const longGone = logKey(primary.fileSet.state().trimmedThrough);
      for (let trim = 0; trim < trims; trim++) {
        await grow(primary, 3);
        await collector.runRound(never);
      }
      await run(collector, rounds);
      const next = await new Primary(store, clock, "b", 2).claim(primary.fileSet.state());
      const calls: string[] = [];
      next.side.bucket.fate = (call, key) => (calls.push(`${call} ${key}`), "right");
      await run(next.collector(), 1);
      const { trimmedThrough } = next.fileSet.state();
      expect(keys(store, "log/").slice(0, 2)).toEqual([logKey(0), logKey(trimmedThrough + 1)]);
      expect(calls).toContain("list snapshots/");
      for (const needless of ["list log/", "list segments/", `delete ${longGone}`]) {
        expect(calls).not.toContain(needless);
      }
      await expectWhole(store, next, 2);
    },
  );

  test("keeps a base whose snapshot came late without stalling, and deletes it once that has expired", async () => {
    const { store, clock, primary } = setUp();
    await primary.claim();
    await grow(primary, 1);
    await primary.checkpoint(primary.wal());
    const state = primary.fileSet.state();
    const key = "tables/1/db/base";
    store.poke(key, Buffer.from("0123456789"));
    const base = { size: 10, parts: [{ key, size: 10, sha256: digest }] };
    const wal = { ...state.files.get("db/1.log"), base } as ReplicatedFile;
    const next = await new Primary(store, clock, "b", 2).claim(state);
    const collector = next.collector();
    await collector.runRound(never);
    await primary.snapshots.put(
      { ...state, files: new Map(state.files).set("db/1.log", wal) },
      never,
    );
    clock.spend(graceMs);
    await collector.runRound(never);
    expect(keys(store, "tables/")).toContain(key);
    await grow(next, 2);
    for (let round = 0; round < 3; round++) {
      await collector.runRound(never);
      clock.spend(graceMs);
    }
    expect(keys(store, "tables/")).not.toContain(key);
    await expectWhole(store, next, 2);
  });

  test("deletes unused uploads of earlier epochs, but not of this one", async () => {
    const { store, clock, primary } = setUp();
    await primary.claim();
    await primary.upload("orphan.sst");
    await grow(primary, 1);
    const next = await new Primary(store, clock, "b", 2).claim(primary.fileSet.state());
    await next.upload("fresh.sst");
    await grow(next, 3);
    const collector = next.collector();
    await collector.runRound(never);
    clock.spend(graceMs);
    await collector.runRound(never);
    const left = keys(store, "tables/");
    expect(left.some((key) => key.includes("orphan"))).toBe(false);
    expect(left.some((key) => key.includes("fresh"))).toBe(true);
  });

  test("deletes the copy of a backup a week after its newest object, in any epoch", async () => {
    const { clock } = setUp();
    const store = new MemoryBucket("memory://staged", () => clock.wallMs());
    const primary = new Primary(store, clock, "a");
    const stage = (name: string) => store.putIfAbsent(STAGED_PREFIX + name, Uint8Array.of(1), {});
    await primary.claim();
    await stage("abandoned/a");
    await stage("slow/a");
    clock.spend(STAGED_KEPT_MS + 1);
    await stage("slow/b");
    const next = await new Primary(store, clock, "b", 2).claim(primary.fileSet.state());
    await grow(next, 3);
    const collector = next.collector();
    await collector.runRound(never);
    clock.spend(graceMs);
    await collector.runRound(never);
    expect(keys(store, STAGED_PREFIX)).toEqual(["slow/a", "slow/b"].map((k) => STAGED_PREFIX + k));
  });
});

test("run makes no pause while objects are left to delete", async () => {
  const { store, clock, primary } = setUp();
  await primary.claim();
  await grow(primary, 6);
  const stop = new AbortController();
  const deletedMs: number[] = [];
  primary.side.bucket.fate = (call) => {
    if (call === "delete") deletedMs.push(clock.monotonicMs());
    else if (clock.monotonicMs() - (deletedMs[0] ?? Infinity) >= graceMs) stop.abort();
    return "right";
  };
  await primary.collector({ deletesPerRound: 3, intervalMs: graceMs }).run(stop.signal);
  expect(keys(store, "log/")[1]).toBe(logKey(16));
});

test("run retries after errors, and ends when aborted or fenced", async () => {
  const { store, clock, primary } = setUp();
  await primary.claim();
  await grow(primary);
  const listed: string[] = [];
  const sinceMs = clock.monotonicMs();
  primary.side.bucket.fate = (call) => {
    if (call !== "list" || clock.monotonicMs() - sinceMs > 5000) return "right";
    listed.push(
      primary.problems
        .list()
        .map(({ source, code }) => `${source} ${code}`)
        .join(),
    );
    return "failed";
  };
  const other = testMember(store, clock, "b", 5);
  await won(other.claim, primary.fileSet.position, 2);
  await expect(primary.collector().run(never)).rejects.toMatchObject({ code: "Fenced" });
  expect([listed[1], listed.at(-1)]).toEqual(["", "Retention BucketUnavailable"]);
  expect(primary.warnings).toEqual([expect.stringContaining("Can't delete old history, retrying")]);
  expect(primary.problems.list()).toEqual([]);
  await expect(
    primary.collector().run(AbortSignal.abort(new Error("stop"))),
  ).resolves.toBeUndefined();
});

test("with random writes and failovers kept snapshots stay complete, and only trimmed objects are deleted", async () => {
  for (let seed = 1; seed <= 25; seed++) {
    const { store, clock, primary } = setUp();
    const random = new SmallRandom(seed);
    const newest = random.between(1, 3);
    const retention = { snapshots: newest, windowMs: 0, gracePeriodMs: graceMs };
    const changes = { retention, deletesPerRound: random.between(1, 50) };
    let current = await primary.claim();
    let collector = current.collector(changes);
    await current.checkpoint(current.wal());
    await current.snapshot();
    const everTrimmed = new Set<string>();
    let present = new Set(keys(store, ""));
    for (let step = 0; step < 60; step++) {
      const dice = random.between(0, 11);
      const tables = [...current.fileSet.files].filter(([, file]) => file.kind === "table");
      if (dice <= 2) {
        await current.append(draft("heartbeat"));
      } else if (dice <= 4) {
        await current.checkpoint(current.wal(), await current.upload(`${step}.sst`));
      } else if (dice === 5) {
        const [known] = tables;
        const reuse = known?.[1] as Extract<ReplicatedFile, { kind: "table" }> | undefined;
        if (reuse !== undefined) {
          await current.checkpoint({ ...reuse, type: "table", file: `@extra/${step}` });
        }
      } else if (dice === 6 && tables.length > 0) {
        await current.checkpoint({
          type: "remove",
          file: tables[random.between(0, tables.length - 1)]?.[0] ?? "",
        });
      } else if (dice === 7 && current.fileSet.files.has("db/1.log")) {
        await current.checkpoint({ type: "remove", file: "db/1.log" });
      } else if (dice <= 9) {
        await current.snapshot();
      } else if (dice === 10) {
        clock.spend(random.between(0, graceMs));
      } else {
        current = await new Primary(store, clock, `m${step}`, seed * 100 + step).claim(
          current.fileSet.state(),
        );
        collector = current.collector(changes);
      }
      await collector.runRound(never);
      const { trims, trimmedThrough, claims } = current.fileSet.state();
      for (const trim of trims) for (const key of trim.keys) everTrimmed.add(key);
      const now = new Set(keys(store, ""));
      for (const key of present) {
        if (now.has(key)) continue;
        const slot = key.startsWith("log/") ? Number(key.slice(4)) : undefined;
        if (slot === undefined) expect(everTrimmed).toContain(key);
        else expect(slot <= trimmedThrough && !claims.includes(slot)).toBe(true);
      }
      present = now;
      await expectWhole(store, current, newest);
    }
  }
});
