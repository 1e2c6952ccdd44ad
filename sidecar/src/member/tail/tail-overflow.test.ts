import { describe, expect, test } from "@jest/globals";
import type { Disk } from "../../../sim/environment/disk.ts";
import { codeOf } from "../../base/testing/error-code.ts";
import type { FileTail } from "./file-tail.ts";
import { PAGE_BYTES, PAIR_BYTES } from "./tail-sectors.ts";
import { costOf } from "./tail.ts";
import {
  BASE_BYTES,
  claimWith,
  lastOf,
  pieceOf,
  settled,
  TailVolume,
} from "./testing/tail-volume.ts";

const MEASURE_MS = 500;

async function appendRange(tail: FileTail, first: number, last: number, logged = 0): Promise<void> {
  for (let number = first; number <= last; number++) {
    await tail.append("a", pieceOf("a", number), logged);
  }
}

/** Returns a tail with 100 unlogged pieces, which are 17 times as much as its base holds. */
async function withBacklog(): Promise<{ volume: TailVolume; tail: FileTail }> {
  const volume = new TailVolume();
  const tail = await volume.prepared();
  await appendRange(tail, 1, 100);
  await settled();
  return { volume, tail };
}

describe("a long backlog", () => {
  test("is read from any piece, in parts that are as large as allowed", async () => {
    const { tail } = await withBacklog();
    for (let after = 0; after < 100; after++) {
      const { last, pieces } = await tail.read("a", after, 4000);
      const cost = pieces.reduce((sum, piece) => sum + costOf(piece), 0);
      const next = after + pieces.length + 1;
      expect([last, pieces[0]?.number]).toEqual([100, after + 1]);
      expect(pieces.length === 1 || cost <= 4000).toBe(true);
      expect(next > 100 || cost + costOf(pieceOf("a", next)) > 4000).toBe(true);
    }
    expect(await lastOf(tail, "a", 0, 0)).toBe(100);
  });

  test("of tiny pieces fills its pages", async () => {
    const volume = new TailVolume();
    const tail = await volume.prepared();
    for (let number = 1; number <= 2000; number++) {
      await tail.append("a", { number, bytes: Buffer.alloc(96) }, 0);
    }
    // Two copies, the sectors' labels, the base and the files that are not full yet.
    expect(volume.disk.usedBytes).toBeLessThan(2.2 * 200_000 + 130_000);
  });

  test("has no overflow file while it is far below the base", async () => {
    const volume = new TailVolume();
    const tail = await volume.prepared(20 * BASE_BYTES);
    for (let number = 1; number <= 300; number++) {
      await tail.append("a", pieceOf("a", number), Math.max(0, number - 10));
      expect(volume.overflowFiles).toEqual([]);
    }
  });

  test("gets its first overflow file ahead of need, and no append waits for that", async () => {
    const volume = new TailVolume();
    const tail = await volume.prepared(20 * BASE_BYTES);
    volume.wrap = (handle, path) =>
      path.includes("overflow") ? { ...handle, sync: () => new Promise(() => undefined) } : handle;
    await appendRange(tail, 1, 100);
    expect(volume.overflowFiles).toEqual([expect.stringContaining("overflow-1.tmp")]);
  });

  test("is read while appends continue, unless they drop the pieces", async () => {
    const { volume, tail } = await withBacklog();
    const gate = Promise.withResolvers<void>();
    volume.wrap = (handle, path) => ({
      ...handle,
      read: async (...args) => {
        if (path.includes("overflow")) await gate.promise;
        return await handle.read(...args);
      },
    });
    const read = lastOf(tail, "a", 0);
    await appendRange(tail, 101, 130);
    const dropping = appendRange(tail, 131, 160, 130);
    await settled();
    gate.resolve();
    await dropping;
    expect([await read, await lastOf(tail, "a", 130)]).toEqual([100, 160]);
  });

  test("is read from either copy of its overflow files, but not from neither", async () => {
    const { volume, tail } = await withBacklog();
    for (const [copy, outcome] of [100, "damaged"].entries()) {
      for (const path of volume.overflowFiles) {
        const bytes = volume.disk.file(path).data.view();
        for (let at = copy * PAGE_BYTES; at < bytes.length; at += PAIR_BYTES) {
          bytes.fill(0, at, at + PAGE_BYTES);
        }
      }
      expect(await lastOf(tail, "a", 0)).toBe(outcome);
    }
  });

  test.each<[string, (disk: Disk, path: string) => void]>([
    ["removed", (disk, path) => disk.unlink(path)],
    ["truncated", (disk, path) => disk.truncate(disk.file(path), PAIR_BYTES)],
    [
      "replaced",
      (disk, path) => {
        const { size } = disk.file(path).data;
        disk.unlink(path);
        disk.truncate(disk.create(path), size);
      },
    ],
  ])("is damaged, and soon grows no more, if an overflow file is %s", async (_, harm) => {
    const { volume, tail } = await withBacklog();
    const files = volume.overflowFiles;
    harm(volume.disk, files[0] ?? "");
    expect(await lastOf(tail, "a", 0)).toBe("damaged");
    expect(await codeOf(appendRange(tail, 101, 100 + files.length))).toBe("TailRefused");
  });
});

describe("overflow files are removed", () => {
  test("one by one as the log gets their pieces", async () => {
    const { volume, tail } = await withBacklog();
    const counts = [volume.overflowFiles.length];
    for (const logged of [30, 60, 90, 100]) {
      tail.trim("a", logged);
      expect(await lastOf(tail, "a", logged)).toBe(100);
      await settled();
      counts.push(volume.overflowFiles.length);
    }
    expect(counts).toEqual([11, 9, 6, 3, 0]);
  });

  test.each<[string, (tail: FileTail, volume: TailVolume) => unknown]>([
    ["by an append that reports them as logged", (tail) => appendRange(tail, 101, 101, 100)],
    ["by a trim in a later process", (_, volume) => volume.start().trim("a", 100)],
    ["by another connection", (tail) => tail.append("b", pieceOf("b", 1), 0)],
    ["after a later claim", (_, volume) => volume.start().quarantine(claimWith(undefined))],
  ])("%s", async (_, act) => {
    const { volume, tail } = await withBacklog();
    await act(tail, volume);
    await settled();
    expect(volume.overflowFiles).toEqual([]);
  });

  test("neither by a trim of another connection, nor while the epoch continues", async () => {
    const { volume, tail } = await withBacklog();
    for (const each of [tail, volume.start()]) {
      each.trim("b", 100);
      await each.quarantine(async () => undefined);
      await settled();
      expect(await lastOf(each, "a", 0)).toBe(100);
    }
  });
});

describe("the capacity", () => {
  test("follows the free space of the disk", async () => {
    const volume = new TailVolume();
    volume.disk.capacityBytes = 4_000_000;
    const tail = await volume.prepared();
    const measured = async (): Promise<number> => {
      volume.clock.advance(MEASURE_MS);
      await settled();
      return tail.capacityBytes;
    };
    const whenEmpty = await measured();
    expect(whenEmpty).toBeGreaterThan(1_300_000);
    volume.disk.truncate(volume.disk.create("/data/table"), 3_000_000);
    expect(await measured()).toBe(7776);
    volume.disk.unlink("/data/table");
    expect(await measured()).toBe(whenEmpty);
  });

  test.each([1, 2, 3])(
    "can be used in full, and leaves a quarter of the disk, seed %i",
    async (seed) => {
      const volume = new TailVolume(seed);
      const { disk, random } = volume;
      disk.capacityBytes = 1_000_000;
      const tail = await volume.prepared();
      let logged = 0;
      let cost = 0;
      for (let number = 1; number <= 1500; number++) {
        const piece = pieceOf("a", number);
        cost += costOf(piece);
        while (cost > tail.capacityBytes) {
          const through = Math.min(number - 1, logged + random.between(1, 60));
          while (logged < through) cost -= costOf(pieceOf("a", ++logged));
        }
        await tail.append("a", piece, logged);
        if (number % 100 === 0) volume.clock.advance(MEASURE_MS);
        await settled();
        expect(disk.freeBytes).toBeGreaterThanOrEqual(250_000);
      }
      expect(await lastOf(tail, "a", logged)).toBe(1500);
    },
  );

  test("is no reason to take the last free space if the caller ignores it", async () => {
    const volume = new TailVolume();
    volume.disk.capacityBytes = 1_000_000;
    expect(await codeOf(appendRange(await volume.prepared(), 1, 1000))).toBe("DiskFull");
    expect(volume.disk.freeBytes).toBeGreaterThanOrEqual(125_000);
  });
});

test.each(Array.from({ length: 12 }, (_, at) => at + 1))(
  "random appends, trims, reconnections, crashes and power failures lose no piece, seed %i",
  async (seed) => {
    const volume = new TailVolume(seed);
    const { random } = volume;
    const id = await volume.start().prepare(4);
    let stream = { connection: "c", sent: 0, synced: 0, logged: 0 };
    const work = async (tail: FileTail): Promise<void> => {
      expect(await tail.prepare(4)).toBe(id);
      const { connection } = stream;
      // The primary sends again what it doesn't know to be synced.
      let next = Math.max(0, stream.synced - random.between(0, 3)) + 1;
      for (let round = 0; round < 30; round++) {
        const numbers = Array.from({ length: random.pick([1, 1, 2, 12]) }, () => next++);
        stream.sent = Math.max(stream.sent, next - 1);
        await Promise.all(
          numbers.map((number) =>
            tail.append(connection, pieceOf(connection, number), stream.logged),
          ),
        );
        stream.synced = Math.max(stream.synced, next - 1);
        if (random.chance(0.15)) stream.logged = random.between(stream.logged, stream.sent + 1);
        if (random.chance(0.2)) tail.trim(connection, stream.logged);
      }
    };

    for (let run = 0; run < 60; run++) {
      if (random.chance(0.1)) stream = { connection: `c${run}`, sent: 0, synced: 0, logged: 0 };
      const operations = random.between(0, random.pick([60, 200, 600]));
      if (random.chance(0.7)) await volume.losePower(operations, work);
      else await volume.crash(operations, work);

      const after = random.pick([stream.logged, random.between(stream.logged, stream.sent + 1)]);
      const last = await lastOf(
        volume.start(),
        stream.connection,
        after,
        random.pick([9000, Infinity]),
      );
      expect(last).toBeGreaterThanOrEqual(stream.synced);
      expect(last).toBeLessThanOrEqual(stream.sent);
    }
  },
);
