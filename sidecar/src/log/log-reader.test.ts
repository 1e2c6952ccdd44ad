import { describe, expect, test } from "@jest/globals";
import type { MetaMasterError } from "../base/errors.ts";
import { untilAborted } from "../base/concurrency/scope.ts";
import { ManualClock } from "../base/testing/test-clock.ts";
import { MemoryBucket } from "../bucket/testing/memory-bucket.ts";
import { ENTRY_OBJECT_BYTES_MAX } from "./format/entry-codec.ts";
import { CLUSTER_KEY, logKey, snapshotKey, type Position } from "./format/entry.ts";
import { encodeCluster } from "./cluster-identity.ts";
import { readLastEntry } from "./log-positions.ts";
import { BucketLogReader } from "./log-reader.ts";
import {
  CLUSTER,
  FaultyBucket,
  START,
  compression,
  header,
  readAll,
  never,
  poke,
  settle,
} from "./testing/log-harness.ts";

interface Setup {
  readonly store: MemoryBucket;
  readonly bucket: FaultyBucket;
  readonly reader: BucketLogReader;
  readonly corrupt: MetaMasterError[];
  /** By slot. */
  readonly positions: Position[];
}

const cluster = {
  formatVersion: 1,
  name: "test",
  uid: CLUSTER,
  createdAt: "2026-01-01T00:00:00.000Z",
};

/** A log with `count` entries: a claim, then heartbeats. */
async function setUp(count: number): Promise<Setup> {
  const store = new MemoryBucket();
  const bucket = new FaultyBucket(store);
  const corrupt: MetaMasterError[] = [];
  const reader = new BucketLogReader({
    cluster,
    bucket,
    compression,
    onCorrupt: (error) => corrupt.push(error),
  });
  const positions: Position[] = [];
  for (let slot = 0; slot < count; slot++) await extend({ store, positions });
  return { store, bucket, reader, corrupt, positions };
}

async function extend({ store, positions }: Pick<Setup, "store" | "positions">): Promise<void> {
  const slot = positions.length;
  const fields = {
    slot,
    kind: slot === 0 ? ("claim" as const) : ("heartbeat" as const),
    previous: positions.at(-1)?.chain ?? "",
  };
  positions.push(await poke(store, { header: header(fields), operations: [] }));
}

/** Returns how many requests have run at the same time so far. */
function mostInFlight({ bucket }: Pick<Setup, "bucket">): () => number {
  let inFlight = 0;
  let most = 0;
  bucket.gate = async () => {
    most = Math.max(most, ++inFlight);
    await settle();
    inFlight--;
  };
  return () => most;
}

function flipOnce(store: MemoryBucket, key: string, times = 1): void {
  const get = store.get.bind(store);
  let left = times;
  store.get = async (asked, call) => {
    const bytes = await get(asked, call);
    if (asked === key && bytes !== undefined && left-- > 0) bytes[50] = (bytes[50] ?? 0) ^ 4;
    return bytes;
  };
}

describe("reading on", () => {
  test("returns every entry in order, then nothing, then new entries", async () => {
    const log = await setUp(30);
    const entries = await readAll(log.reader);
    expect(entries.map((entry) => entry.header.slot)).toEqual(
      log.positions.map(({ slot }) => slot),
    );
    const end = log.positions.at(-1) ?? START;
    expect(await log.reader.next(end, never)).toBeUndefined();
    await extend(log);
    expect((await log.reader.next(end, never))?.position).toEqual(log.positions.at(-1));
  });

  test("fetches a slot again that was empty when it was prefetched", async () => {
    const log = await setUp(3);
    let end = START;
    for (let slot = 0; slot < 3; slot++) end = (await log.reader.next(end, never))?.position ?? end;
    // Slots 3 and 4 were prefetched and are empty. Now they are written.
    expect(log.bucket.calls).toContain(`get ${logKey(3)}`);
    await settle();
    await extend(log);
    await extend(log);
    expect((await log.reader.next(end, never))?.header.slot).toBe(3);
    expect((await readAll(log.reader)).length).toBe(5);
  });

  test("prefetches several slots while catching up, and none at the end", async () => {
    const log = await setUp(40);
    const most = mostInFlight(log);
    await readAll(log.reader);
    expect(most()).toBeGreaterThan(4);
    expect(most()).toBeLessThanOrEqual(9);
    const counts = new Map<string, number>();
    for (const call of log.bucket.calls) counts.set(call, (counts.get(call) ?? 0) + 1);
    for (let slot = 0; slot < 40; slot++) expect(counts.get(`get ${logKey(slot)}`)).toBe(1);
    // Entries that were returned are not cached.
    await log.reader.next(log.positions[20] ?? START, never);
    expect(log.bucket.calls.filter((call) => call === `get ${logKey(21)}`)).toHaveLength(2);
    // At the end no request is wasted.
    let end = log.positions.at(-1) ?? START;
    await log.reader.next(end, never);
    log.bucket.calls.length = 0;
    for (let step = 0; step < 5; step++) {
      await extend(log);
      end = (await log.reader.next(end, never))?.position ?? end;
      await log.reader.next(end, never);
    }
    expect(log.bucket.calls).toHaveLength(10);
  });

  test("wastes few requests while it follows a busy log, and still catches up in parallel", async () => {
    const log = await setUp(1);
    const most = mostInFlight(log);
    let end = START;
    const getsAfter = async (entries: number): Promise<number> => {
      for (let count = 0; count < entries; count++) await extend(log);
      log.bucket.calls.length = 0;
      for (let entry; (entry = await log.reader.next(end, never));) end = entry.position;
      return log.bucket.calls.length;
    };
    await getsAfter(0);
    expect([await getsAfter(16), await getsAfter(36)]).toEqual([17, 42]);
    expect(most()).toBeGreaterThan(4);
  });

  test("doesn't take a failed prefetch for the end of the log", async () => {
    const log = await setUp(40);
    const get = log.store.get.bind(log.store);
    const failing = new Set([logKey(10)]);
    log.store.get = (key, call) =>
      failing.delete(key) ? Promise.reject(new Error("timeout")) : get(key, call);
    for (let slot = 0; slot <= 11; slot++) await log.reader.read(slot, never);
    await settle();
    expect(log.bucket.calls).toContain(`get ${logKey(19)}`);
  });

  test("prefetches for a caller that reads slot after slot by number", async () => {
    const log = await setUp(40);
    const most = mostInFlight(log);
    for (let slot = 0; slot < 40; slot++) {
      expect((await log.reader.read(slot, never))?.position).toEqual(log.positions[slot]);
    }
    expect(most()).toBeGreaterThan(4);
    log.bucket.calls.length = 0;
    for (const slot of [7, 20, 3]) await log.reader.read(slot, never);
    expect(log.bucket.calls).toHaveLength(3);
  });

  test("recovers from prefetches that failed or were aborted", async () => {
    const log = await setUp(20);
    let calls = 0;
    log.bucket.fate = () => (++calls % 3 === 0 ? "failed" : "right");
    let end = START;
    for (let slot = 0; slot < 20;) {
      const controller = new AbortController();
      const entry = await log.reader.next(end, controller.signal).catch(() => undefined);
      controller.abort(new Error("done"));
      if (entry === undefined) continue;
      expect(entry.header.slot).toBe(slot++);
      end = entry.position;
    }
  });

  test("ignores prefetched slots after a jump to another position", async () => {
    const log = await setUp(20);
    let end = START;
    for (let slot = 0; slot < 6; slot++) end = (await log.reader.next(end, never))?.position ?? end;
    expect((await log.reader.next(log.positions[1] ?? START, never))?.header.slot).toBe(2);
    expect((await log.reader.next(end, never))?.header.slot).toBe(6);
  });

  test("rejects with the reason of an aborted signal", async () => {
    const log = await setUp(2);
    await expect(log.reader.next(START, AbortSignal.abort(new Error("no")))).rejects.toThrow("no");
  });
});

describe("an invalid object", () => {
  test("is fetched again and reported if it was corrupted in transit", async () => {
    const log = await setUp(3);
    flipOnce(log.store, logKey(1));
    expect(await readAll(log.reader)).toHaveLength(3);
    expect(log.corrupt).toMatchObject([{ code: "EntryCorrupt" }]);
  });

  test("is refused with its key if it stays corrupt", async () => {
    const log = await setUp(3);
    flipOnce(log.store, logKey(1), 1000);
    await expect(log.reader.next(log.positions[0] ?? START, never)).rejects.toMatchObject({
      code: "EntryCorrupt",
      kind: "corrupt",
      details: { key: logKey(1) },
    });
    expect(log.bucket.calls.filter((call) => call === `get ${logKey(1)}`)).toHaveLength(2);
  });

  test("is refused if it is larger than any entry", async () => {
    const log = await setUp(1);
    log.store.poke(logKey(0), new Uint8Array(ENTRY_OBJECT_BYTES_MAX + 1));
    await expect(log.reader.next(START, never)).rejects.toMatchObject({
      code: "ObjectTooLarge",
      kind: "corrupt",
    });
  });

  test("is refused if it belongs to another chain", async () => {
    const log = await setUp(2);
    const wrong = { slot: 0, chain: "00".repeat(32) };
    await expect(log.reader.next(wrong, never)).rejects.toMatchObject({
      code: "ChainBroken",
      kind: "corrupt",
    });
    // By slot alone it is readable.
    expect((await log.reader.read(1, never))?.position).toEqual(log.positions[1]);
  });

  test("is refused if it belongs to another slot", async () => {
    const log = await setUp(3);
    const other = await log.store.get(logKey(2), { maxBytes: 10_000 });
    log.store.poke(logKey(1), other ?? new Uint8Array());
    await expect(log.reader.next(log.positions[0] ?? START, never)).rejects.toMatchObject({
      code: "EntryCorrupt",
    });
  });

  test("is refused if it belongs to another cluster", async () => {
    const log = await setUp(0);
    await poke(log.store, { header: header({ cluster: "other" }), operations: [] });
    await expect(log.reader.next(START, never)).rejects.toMatchObject({
      code: "EntryCorrupt",
      message: `${logKey(0)} holds an entry of the cluster other, not ${CLUSTER}.`,
    });
    log.store.poke(CLUSTER_KEY, encodeCluster({ ...log.reader.cluster, uid: "other" }));
    await expect(log.reader.next(START, never)).rejects.toMatchObject({ code: "ForeignCluster" });
  });

  test("passes on the bucket's error if it can't be read", async () => {
    const log = await setUp(1);
    log.bucket.fate = () => "failed";
    await expect(log.reader.next(START, never)).rejects.toMatchObject({ kind: "transient" });
  });
});

describe("a slot without an entry", () => {
  test("is the end of the log if nothing follows", async () => {
    const log = await setUp(3);
    expect(await log.reader.findGap(3, never)).toBeUndefined();
    expect(await (await setUp(0)).reader.findGap(0, never)).toBeUndefined();
  });

  test("is no gap if it was written in the meantime", async () => {
    const log = await setUp(5);
    expect(await log.reader.findGap(3, never)).toBeUndefined();
  });

  test("is trimmed if a snapshot exists at or after it", async () => {
    const log = await setUp(6);
    log.store.poke(CLUSTER_KEY, encodeCluster(log.reader.cluster));
    await log.store.delete(logKey(2), {});
    log.store.poke(snapshotKey(1), Buffer.from("old"));
    await expect(log.reader.findGap(2, never)).rejects.toMatchObject({ code: "LogGap" });
    log.store.poke(snapshotKey(2), Buffer.from("at it"));
    expect(await log.reader.findGap(2, never)).toBe("trimmed");
    await log.store.delete(logKey(0), {});
    expect(await log.reader.findGap(0, never)).toBe("trimmed");
  });

  test("is trimmed without a listing across the delete markers", async () => {
    const { store } = await setUp(8);
    for (const slot of [1, 2, 3, 4]) await store.delete(logKey(slot), {});
    store.poke(snapshotKey(6), Buffer.from("newest"));
    const list = store.list.bind(store);
    let endless: AbortSignal | undefined;
    store.list = (prefix, call) =>
      call.startAfter === logKey(1)
        ? untilAborted(new Promise(() => {}), (endless = call.signal!))
        : list(prefix, call);
    const clock = new ManualClock();
    const reader = new BucketLogReader({ cluster, bucket: store, clock, compression });
    const found = reader.findGap(1, never);
    clock.advance(2000);
    expect(await found).toBe("trimmed");
    expect(endless?.aborted).toBe(true);
  });

  test("is a gap if entries follow and no snapshot covers it", async () => {
    const log = await setUp(6);
    log.store.poke(CLUSTER_KEY, encodeCluster(log.reader.cluster));
    await log.store.delete(logKey(2), {});
    await expect(log.reader.findGap(2, never)).rejects.toMatchObject({
      code: "LogGap",
      kind: "corrupt",
      details: { slot: 2, behind: logKey(3) },
    });
    // Without the identity the prefix is being emptied, so the gap is not damage.
    await log.store.delete(CLUSTER_KEY, {});
    await expect(log.reader.findGap(2, never)).rejects.toMatchObject({ code: "ClusterDeleted" });
  });
});

test("a gap below the identity of another cluster is reported as ForeignCluster", async () => {
  const log = await setUp(6);
  await log.store.delete(logKey(2), {});
  // The cluster was deleted, and a frozen member repeated its last entry.
  log.store.poke(CLUSTER_KEY, encodeCluster({ ...log.reader.cluster, uid: "new" }));
  await expect(log.reader.findGap(2, never)).rejects.toMatchObject({
    code: "ForeignCluster",
    details: { found: "new" },
  });
});

const snapshotsAt = (...slots: number[]) => ({ list: async () => slots });

describe("readLastEntry", () => {
  test.each([1, 2, 3, 4, 7, 8, 9, 100])("finds the last of %i entries", async (count) => {
    const { reader, positions } = await setUp(count);
    expect((await readLastEntry(reader, snapshotsAt(), never))?.position).toEqual(positions.at(-1));
  });

  test("finds nothing in an empty log", async () => {
    const { reader } = await setUp(0);
    expect(await readLastEntry(reader, snapshotsAt(), never)).toBeUndefined();
  });

  test("starts at the newest snapshot, because earlier entries may be trimmed", async () => {
    const { store, reader, positions } = await setUp(20);
    for (let slot = 1; slot <= 12; slot++) await store.delete(logKey(slot), {});
    const last = await readLastEntry(reader, snapshotsAt(3, 12), never);
    expect(last?.position).toEqual(positions.at(-1));
  });

  test("doesn't take the entry before a gap for the last one", async () => {
    const { store, reader } = await setUp(20);
    store.poke(CLUSTER_KEY, encodeCluster(cluster));
    await store.delete(logKey(7), {});
    await expect(readLastEntry(reader, snapshotsAt(), never)).rejects.toMatchObject({
      code: "LogGap",
    });
  });
});
