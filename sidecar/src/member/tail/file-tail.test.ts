import { describe, expect, jest, test } from "@jest/globals";
import type { Disk } from "../../../sim/environment/disk.ts";
import { codeOf } from "../../base/testing/error-code.ts";
import type { FileTail } from "./file-tail.ts";
import { PAGE_BYTES, PAIR_BYTES, SECTOR_BYTES } from "./tail-sectors.ts";
import { PIECE_OVERHEAD_BYTES } from "./tail.ts";
import { BASE, lastOf, pieceOf, settled, TailVolume } from "./testing/tail-volume.ts";

const LOGGED_BEHIND = 3;
/** The ring follows here. Its pages are synced before a record refers to them. */
const JOURNAL_END = 7 * PAIR_BYTES;

const loggedAt = (number: number): number => Math.max(0, number - LOGGED_BEHIND);

function append(tail: FileTail, connection: string, number: number): Promise<void> {
  return tail.append(connection, pieceOf(connection, number), loggedAt(number));
}

async function appendAll(tail: FileTail, connection: string, last: number): Promise<void> {
  for (let number = 1; number <= last; number++) await append(tail, connection, number);
}

/** Makes the next pieces wait for a moment, so that they share one write. */
function keepBusy(tail: FileTail): void {
  tail.trim("another connection", 0);
}

describe("the base of a tail", () => {
  test("keeps its ID and its pieces over many laps, for this process and a later one", async () => {
    const volume = new TailVolume();
    const tail = volume.start();
    expect(await tail.id()).toBeUndefined();
    const id = await tail.prepare(1);
    expect(id).toMatch(/^[0-9a-f]{32}$/);
    const { size, permissions } = volume.disk.stat(BASE) ?? {};
    expect(permissions).toBe(0o600);
    for (let number = 1; number <= 50; number++) {
      await append(tail, "a", number);
      expect(await lastOf(tail, "a", loggedAt(number))).toBe(number);
    }
    await tail.close();
    const later = volume.start();
    expect([await later.prepare(1), await later.id()]).toEqual([id, id]);
    expect(await lastOf(later, "a", 47)).toBe(50);
    expect(await lastOf(later, "a", 50)).toBe(50);
    expect(await lastOf(later, "a", 0)).toBe("damaged");
    expect(await lastOf(later, "b", 0)).toBe(0);
    expect(volume.bytes.length).toBe(size);
  });

  test("holds its capacity at every offset on a full disk, and refuses much more", async () => {
    const volume = new TailVolume();
    volume.disk.capacityBytes = 100_000;
    const tail = volume.start();
    expect(tail.capacityBytes).toBe(0);
    await tail.prepare(1);
    volume.disk.capacityBytes = 0;
    const full = tail.capacityBytes - PIECE_OVERHEAD_BYTES;
    for (let number = 1; number <= 70; number++) {
      const piece = { number, bytes: Buffer.alloc(full, number) };
      await tail.append("a", piece, number - 1);
      const { last, pieces } = await tail.read("a", number - 1);
      expect([last, pieces.map(({ bytes }) => piece.bytes.equals(bytes))]).toEqual([
        number,
        [true],
      ]);
    }
    const large = { number: 71, bytes: Buffer.alloc(2 * full) };
    expect(await codeOf(tail.append("a", large, 69))).toBe("DiskFull");
    expect(await codeOf(tail.append("a", pieceOf("a", 71), 70))).toBe("DiskFull");
  });

  test("stores nearly every small piece with one synced write of a page and its copy", async () => {
    const volume = new TailVolume();
    const calls: string[] = [];
    volume.wrap = (handle, _path, mode) => ({
      ...handle,
      write: (bytes, at) => {
        calls.push(`${mode} ${bytes.length} at ${at % PAIR_BYTES}`);
        return handle.write(bytes, at);
      },
      sync: async () => void calls.push("sync"),
    });
    const tail = await volume.prepared(8 << 20);
    const costs: string[] = [];
    for (let number = 1; number <= 200; number++) {
      await tail.append("a", { number, bytes: Buffer.alloc(200) }, number - 1);
      costs.push(calls.splice(0).join(", "));
    }
    expect(costs.filter((cost) => cost === "writeThrough 8192 at 0")).toHaveLength(196);
  });

  test("shares a sync among waiting pieces, also if they fill the ring twice", async () => {
    const volume = new TailVolume();
    const tail = volume.start();
    await tail.prepare(1);
    let syncs = 0;
    volume.wrap = (handle, _path, mode) => ({
      ...handle,
      write: (...args) => {
        if (mode === "writeThrough") syncs++;
        return handle.write(...args);
      },
      sync: () => handle.sync().then(() => void syncs++),
    });
    await append(tail, "a", 1);
    syncs = 0;
    keepBusy(tail);
    const appends = Array.from({ length: 29 }, (_, at) => append(tail, "a", at + 2));
    const read = lastOf(tail, "a", 28);
    await Promise.all([...appends, append(tail, "a", 31)]);
    // The ring and the journal are synced for the batch, and the journal again for the last piece.
    expect([await read, syncs]).toEqual([30, 3]);
  });

  test("refuses a gap, and a connection that has ended", async () => {
    const volume = new TailVolume();
    const tail = volume.start();
    await tail.prepare(1);
    await appendAll(tail, "a", 2);
    await appendAll(tail, "b", 1);
    expect(await codeOf(append(tail, "a", 3))).toBe("TailRefused");
    await append(tail, "b", 2);
    expect(await codeOf(append(tail, "b", 4))).toBe("TailRefused");
    expect(await codeOf(append(tail, "b", 3))).toBe("TailRefused");
    expect(await codeOf(append(volume.start(), "b", 3))).toBe("TailRefused");
    expect(await codeOf(append(await volume.prepared(), "b", 4))).toBe("TailRefused");
    expect(await lastOf(tail, "b", 0)).toBe(2);
  });

  test("continues its connection in a later process, and stores no piece twice", async () => {
    const volume = new TailVolume();
    await appendAll(await volume.prepared(), "a", 3);
    const later = await volume.prepared();
    expect(await codeOf(append(later, "b", 2))).toBe("TailRefused");
    await Promise.all([1, 2, 3, 4, 3, 4, 5].map((number) => append(later, "a", number)));
    expect(await lastOf(later, "a", 2)).toBe(5);
  });

  test("writes a piece again before it confirms it, in case an earlier sync has failed", async () => {
    const volume = new TailVolume();
    let isFailing = false;
    volume.wrap = (handle) => ({
      ...handle,
      write: async (...args) => {
        await handle.write(...args);
        if (isFailing) throw new Error("EIO");
      },
    });
    const tail = await volume.prepared();
    await append(tail, "a", 1);
    const onDisk = volume.bytes.slice();
    isFailing = true;
    expect(await codeOf(append(tail, "a", 2))).toBe("Error: EIO");

    // The kernel keeps the pages of the failed sync in its cache, but never writes them.
    volume.wrap = (handle) => ({
      ...handle,
      write: (bytes, at) => {
        onDisk.set(bytes, at);
        return handle.write(bytes, at);
      },
    });
    await append(await volume.prepared(), "a", 2);
    volume.bytes.set(onDisk);
    expect(await lastOf(volume.start(), "a", 0)).toBe(2);
  });

  test("leaves nothing on a full disk, and needs no space once it exists", async () => {
    const volume = new TailVolume();
    const tail = volume.start();
    volume.disk.capacityBytes = 30_000;
    const write = jest.spyOn(volume.disk, "write");
    expect(await codeOf(tail.prepare(1))).toBe("DiskFull");
    expect(write).not.toHaveBeenCalled();
    expect(volume.disk.usedBytes).toBe(0);
    volume.disk.capacityBytes = Infinity;
    await tail.prepare(1);
    volume.disk.capacityBytes = 0;
    await appendAll(tail, "a", 20);
    expect(await lastOf(tail, "a", 17)).toBe(20);
  });

  test.each(["write", "sync"])("ends a connection after a failed %s", async (call) => {
    const volume = new TailVolume();
    const tail = volume.start();
    await tail.prepare(1);
    let queued: Promise<string> | undefined;
    let isFailing = false;
    const fail = async (): Promise<void> => {
      queued ??= codeOf(append(tail, "a", 4));
      isFailing = false;
      throw new Error("EIO");
    };
    volume.wrap = (handle) => ({
      ...handle,
      write: async (...args) => {
        // A write whose sync fails has changed the kernel's cache.
        await (isFailing && call === "write" ? settled() : handle.write(...args));
        if (isFailing) await fail();
      },
    });
    await appendAll(tail, "a", 2);
    isFailing = true;
    const codes = [
      await codeOf(append(tail, "a", 3)),
      await queued,
      await codeOf(append(tail, "a", 5)),
    ];
    expect(codes).toEqual(["Error: EIO", "Error: EIO", "Error: EIO"]);
    expect(await lastOf(tail, "a", 0)).toBeGreaterThanOrEqual(2);
    await tail.prepare(1);
    expect(await codeOf(append(tail, "a", 3))).toBe("Error: EIO");
    await appendAll(tail, "b", 2);
    expect(await lastOf(tail, "b", 0)).toBe(2);
  });

  const harms = {
    removed: ({ disk }: TailVolume) => disk.unlink(BASE),
    truncated: ({ disk, bytes }: TailVolume) => disk.truncate(disk.file(BASE), bytes.length - 1),
    replaced: ({ disk, bytes }: TailVolume) => {
      disk.write(disk.create(`${BASE}.new`), bytes.slice(), 0, BASE);
      disk.rename(`${BASE}.new`, BASE);
    },
  };
  test.each(Object.entries(harms).flatMap((harm) => [0, 3000].map((ms) => [...harm, ms] as const)))(
    "confirms no piece after its file was %s (%#)",
    async (_, harm, restMs) => {
      const volume = new TailVolume();
      const tail = await volume.prepared();
      await append(tail, "a", 1);
      volume.clock.advance(restMs);
      await append(tail, "a", 2);
      await append(tail, "a", 3);
      harm(volume);
      expect(await codeOf(append(tail, "a", 4))).toBe("TailRefused");
    },
  );

  test.each([
    ["one copy", PAGE_BYTES, undefined],
    ["both copies", PAIR_BYTES, "TailRefused"],
  ])("notices within a second whether it has an ID after losing %s", async (_, length, code) => {
    const volume = new TailVolume();
    const tail = await volume.prepared();
    await append(tail, "a", 1);
    volume.disk.write(volume.disk.file(BASE), Buffer.alloc(length), 0, BASE);
    volume.clock.advance(1000);
    const error = await append(tail, "a", 2).catch((thrown: { code: string }) => thrown);
    expect(error?.code).toBe(code);
  });

  test("reads the other copy if the disk can't read one", async () => {
    const volume = new TailVolume();
    const tail = volume.start();
    await tail.prepare(1);
    await appendAll(tail, "a", 6);
    let unreadableBelow = PAGE_BYTES;
    volume.wrap = (handle) => ({
      ...handle,
      read: (target, at) =>
        at % PAIR_BYTES < unreadableBelow
          ? Promise.reject(new Error("EIO"))
          : handle.read(target, at),
    });
    expect(await lastOf(tail, "a", 3)).toBe(6);
    unreadableBelow = Infinity;
    expect(await codeOf(tail.prepare(1))).toBe("Error: EIO");
  });

  test.each<[string, (disk: Disk) => void]>([
    ["removed", (disk) => disk.unlink(BASE)],
    ["emptied", (disk) => disk.truncate(disk.file(BASE), 0)],
  ])("confirms no piece once it is %s, and returns with another ID", async (_, harm) => {
    const volume = new TailVolume();
    const tail = volume.start();
    const id = await tail.prepare(1);
    await appendAll(tail, "a", 2);
    harm(volume.disk);
    expect(await lastOf(tail, "a", 0)).toBe("damaged");
    expect(await volume.start().prepare(1)).not.toBe(id);
    expect(await codeOf(append(tail, "a", 3))).toBe("TailRefused");
  });
});

describe("a power failure", () => {
  const LAST = 14;

  test.each([1, 2, 3, 4])(
    "at any operation loses nothing and is no damage, seed %i",
    async (seed) => {
      // One volume for all, so that the remains of the failures add up.
      const volume = new TailVolume(seed);
      let id: string | undefined;
      for (let operations = 0, wasEarly = true; wasEarly; operations++) {
        const connection = `c${operations}`;
        let sent = 0;
        let synced = 0;
        wasEarly = await volume.losePower(operations, async (tail) => {
          const prepared = await tail.prepare(1);
          expect(prepared).toBe((id ??= prepared));
          while (sent < LAST) {
            const batch = Array.from(
              { length: volume.random.between(1, 2) },
              (_, at) => sent + at + 1,
            );
            sent += batch.length;
            if (batch.length > 1) keepBusy(tail);
            await Promise.all(batch.map((number) => append(tail, connection, number)));
            synced = sent;
          }
        });
        if (id === undefined) continue;
        const later = volume.start();
        expect(await later.id()).toBe(id);
        expect([synced, sent]).toContain(await lastOf(later, connection, loggedAt(sent)));
      }
    },
  );

  test.each([2, 3, 4, 6, 15])("may keep any sectors of the record of piece %i", async (number) => {
    const { volume, before, after } = await written(number);
    const changed = sectorsOf(after).filter((at) => !isSame(before, after, at) && at < JOURNAL_END);
    for (let round = 0; round < 60; round++) {
      volume.bytes.set(after);
      const share = volume.random.float();
      for (const at of changed) {
        if (volume.random.chance(share)) HARMS.stale(volume.bytes, at, before);
      }
      // The sector that the disk was writing.
      HARMS.flip(volume.bytes, volume.random.pick(changed));
      const last = await lastOf(volume.start(), "a", loggedAt(number));
      expect([number - 1, number]).toContain(last);
    }
  });

  test("leaves nothing that a later record of another length could be mixed with", async () => {
    const { volume, before, after } = await written(3);
    const [, second = 0] = sectorsOf(after).filter((at) => !isSame(before, after, at));
    for (const at of [second, second + PAGE_BYTES]) HARMS.stale(volume.bytes, at, before);
    const tail = await volume.prepared();
    await append(tail, "a", 1);
    const resumed = volume.bytes.slice();
    keepBusy(tail);
    await Promise.all([append(tail, "a", 3), append(tail, "a", 4)]);

    const first = second - SECTOR_BYTES;
    for (const at of [first, first + PAGE_BYTES]) HARMS.stale(volume.bytes, at, resumed);
    expect(await lastOf(volume.start(), "a", 0)).toBe(2);
  });
});

test("a synced record that both copies lack is damage if another one follows it", async () => {
  const volume = new TailVolume();
  const tail = await volume.prepared();
  const before = volume.bytes.slice();
  await appendAll(tail, "a", 2);
  // The second half of the journal has an empty record, and then one page for each piece.
  volume.bytes.set(before.subarray(5 * PAIR_BYTES, 6 * PAIR_BYTES), 5 * PAIR_BYTES);
  expect(await lastOf(tail, "a", 0)).toBe("damaged");
});

type Harm = (bytes: Uint8Array, at: number, before?: Uint8Array) => void;
const HARMS = {
  flip: (bytes, at) => {
    const byte = at + (((at / SECTOR_BYTES) * 37) % SECTOR_BYTES);
    bytes[byte] = (bytes[byte] ?? 0) ^ 4;
  },
  zero: (bytes, at) => void bytes.fill(0, at, at + SECTOR_BYTES),
  misplace: (bytes, at) => {
    const from = (at + PAIR_BYTES) % bytes.length;
    bytes.copyWithin(at, from, from + SECTOR_BYTES);
  },
  stale: (bytes, at, before) => bytes.set(before?.subarray(at, at + SECTOR_BYTES) ?? [], at),
} satisfies Record<string, Harm>;

/** The file before and after the write of piece `last`, which follows another connection. */
async function written(
  last: number,
): Promise<{ volume: TailVolume; before: Uint8Array; after: Uint8Array }> {
  const volume = new TailVolume(last);
  const tail = volume.start();
  await tail.prepare(1);
  await appendAll(tail, "earlier", 9);
  await appendAll(tail, "a", last - 1);
  const before = volume.bytes.slice();
  await append(tail, "a", last);
  return { volume, before, after: volume.bytes.slice() };
}

function sectorsOf(bytes: Uint8Array): number[] {
  return Array.from({ length: bytes.length / SECTOR_BYTES }, (_, index) => index * SECTOR_BYTES);
}

function isSame(one: Uint8Array, other: Uint8Array, at: number): boolean {
  const end = at + SECTOR_BYTES;
  return Buffer.compare(one.subarray(at, end), other.subarray(at, end)) === 0;
}

describe.each([1, 3, 6, 21])("damage after piece %i", (last) => {
  const logged = loggedAt(last);

  test.each(Object.entries<Harm>(HARMS))(
    "to one copy of any sector is harmless: %s",
    async (_, harm) => {
      const { volume, before, after } = await written(last);
      for (const at of sectorsOf(after)) {
        volume.bytes.set(after);
        harm(volume.bytes, at, before);
        expect(await lastOf(volume.start(), "a", logged)).toBe(last);
      }
    },
  );

  // Two copies that both lack a synced write look like a torn one. Only the log can tell.
  test.each(["flip", "zero", "misplace"] as const)(
    "to both is never a shorter tail: %s",
    async (harm) => {
      const { volume, after } = await written(last);
      const outcomes = new Set<unknown>();
      for (const at of sectorsOf(after).filter((each) => each % PAIR_BYTES < PAGE_BYTES)) {
        volume.bytes.set(after);
        for (const copy of [at, at + PAGE_BYTES]) HARMS[harm](volume.bytes, copy);
        outcomes.add(await lastOf(volume.start(), "a", logged));
        await volume.start().prepare(1);
        outcomes.add(await lastOf(volume.start(), "a", logged));
      }
      expect(outcomes).toEqual(new Set([last, "damaged"]));
    },
  );

  test("by truncation is never a shorter tail", async () => {
    const { volume, after } = await written(last);
    const file = volume.disk.file(BASE);
    const outcomes = new Set<unknown>();
    for (const size of sectorsOf(after)) {
      volume.disk.write(file, after, 0);
      volume.disk.truncate(file, size + 100);
      outcomes.add(await lastOf(volume.start(), "a", logged));
    }
    expect(outcomes).toEqual(new Set([last, "damaged"]));
  });

  test.each([0, 1])("to copy %i of all pages is repaired at the next start", async (copy) => {
    const { volume, after } = await written(last);
    for (let at = copy * PAGE_BYTES; at < after.length; at += PAIR_BYTES) {
      volume.bytes.fill(0, at, at + PAGE_BYTES);
    }
    await volume.start().prepare(1);
    expect(Buffer.compare(volume.bytes, after)).toBe(0);
  });

  test("to the whole journal refuses no new connection", async () => {
    const { volume } = await written(last);
    volume.bytes.fill(0, PAIR_BYTES);
    const tail = await volume.prepared();
    expect(await lastOf(tail, "a", logged)).toBe("damaged");
    await appendAll(tail, "b", 9);
    expect(await lastOf(volume.start(), "b", 6)).toBe(9);
  });
});
