import { describe, expect, jest, test } from "@jest/globals";
import { Disk } from "../../../sim/environment/disk.ts";
import { Scheduler } from "../../../sim/environment/scheduler.ts";
import { SeededRandom } from "../../../sim/environment/seeded-random.ts";
import { SimulatedFileSystem } from "../../../sim/environment/sim-file-system.ts";
import { SimulatedProcess } from "../../../sim/environment/sim-process.ts";
import { hasCode } from "../../base/errors.ts";
import type { FileHandle } from "../../base/file-system.ts";
import { codeOf } from "../../base/testing/error-code.ts";
import { silent } from "../../base/testing/silent-logger.ts";
import type { AcceptedLoss } from "../../log/format/entry.ts";
import { FileTail } from "./file-tail.ts";
import { encodePiece } from "./piece.ts";
import type { ClaimAfter } from "./tail-quarantine.ts";
import { SECTOR_BYTES } from "./tail-sectors.ts";
import { PIECE_OVERHEAD_BYTES, type Piece } from "./tail.ts";

const PATH = "/data/.metamaster/tail";
const QUARANTINE = "/data/.metamaster/quarantine";
const BYTES_MAX = 7800;
const AT_ONCE = { slowShare: 0, slowMsMax: 0, watchDelayMsMax: 0, watchLostShare: 0 };
/** Around the ends of sectors and pages. Any three in a row fit into the tail. */
const SIZES = [1, 483, 488, 2948, 30, 4100, 0, 700, 3932, 1500, 90];
const LOGGED_BEHIND = 3;

function pieceOf(connection: string, number: number): Piece {
  const size = SIZES[(number - 1) % SIZES.length];
  return { number, bytes: Buffer.alloc(size ?? 0, `${connection}:${number};`) };
}

class Volume {
  readonly disk = new Disk(1n, () => 0);
  readonly random: SeededRandom;
  /** Of the newest run. */
  process = new SimulatedProcess(new Scheduler(), "none");
  wrap = (handle: FileHandle): FileHandle => handle;

  constructor(seed = 1) {
    this.random = new SeededRandom(seed, "tail");
    this.disk.makeDirectory("/data");
    this.disk.syncAll();
  }

  get bytes(): Uint8Array {
    return this.disk.file(PATH).data.view();
  }

  start(): FileTail {
    this.process = new SimulatedProcess(new Scheduler(), "member");
    const fs = new SimulatedFileSystem(this.disk, this.process, this.random, AT_ONCE);
    const open = fs.open.bind(fs);
    fs.open = async (...args) => this.wrap(await open(...args));
    return new FileTail({ tail: PATH, quarantine: QUARANTINE }, BYTES_MAX, {
      fs,
      random: this.random,
      logger: silent,
    });
  }

  /** False: `work` needed fewer operations. The power fails after it then. */
  async losePower(operations: number, work: (tail: FileTail) => Promise<void>): Promise<boolean> {
    const tail = this.start();
    const crash = Promise.withResolvers<boolean>();
    this.process.crashAtOperation(operations, () => {
      this.process.crash();
      crash.resolve(true);
    });
    const wasEarly = await Promise.race([crash.promise, work(tail).then(() => false)]);
    this.disk.powerFailure(this.random);
    return wasEarly;
  }
}

const text = ({ number, bytes }: Piece): string => `${number} ${Buffer.from(bytes).toString()}`;
const loggedAt = (number: number): number => Math.max(0, number - LOGGED_BEHIND);

function append(tail: FileTail, connection: string, number: number): Promise<void> {
  return tail.append(connection, pieceOf(connection, number), loggedAt(number));
}

async function appendAll(tail: FileTail, connection: string, last: number): Promise<void> {
  for (let number = 1; number <= last; number++) await append(tail, connection, number);
}

/** The last piece, after a check of all that were read. */
async function lastOf(
  tail: FileTail,
  connection: string,
  after: number,
): Promise<number | "damaged"> {
  try {
    const { last, pieces } = await tail.read(connection, after);
    const expected = Array.from({ length: last - after }, (_, at) =>
      pieceOf(connection, after + at + 1),
    );
    expect(pieces.map(text)).toEqual(expected.map(text));
    return last;
  } catch (error) {
    if (hasCode(error, "TailDamaged")) return "damaged";
    throw error;
  }
}

describe("the tail file", () => {
  test("keeps its ID and its pieces over many laps, for this process and a later one", async () => {
    const volume = new Volume();
    const tail = volume.start();
    expect(await tail.id()).toBeUndefined();
    const id = await tail.prepare(1);
    expect(id).toMatch(/^[0-9a-f]{32}$/);
    const { size, permissions } = volume.disk.stat(PATH) ?? {};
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

  test("holds a full entry at every offset, and refuses more", async () => {
    const tail = new Volume().start();
    await tail.prepare(1);
    const full = BYTES_MAX - PIECE_OVERHEAD_BYTES;
    for (let number = 1; number <= 20; number++) {
      const piece = { number, bytes: Buffer.alloc(full, number) };
      await tail.append("a", piece, number - 1);
      expect(await tail.read("a", number - 1)).toEqual({ last: number, pieces: [piece] });
    }
    expect(await codeOf(tail.append("a", pieceOf("a", 21), 19))).toBe("TailRefused");
    expect(await codeOf(tail.append("a", pieceOf("a", 21), 20))).toBe("TailRefused");
  });

  test("shares a sync among waiting pieces, also if they fill the ring twice", async () => {
    const volume = new Volume();
    const tail = volume.start();
    await tail.prepare(1);
    let syncs = 0;
    volume.wrap = (handle) => ({ ...handle, sync: () => handle.sync().then(() => void syncs++) });
    const appends = Array.from({ length: 30 }, (_, at) => append(tail, "a", at + 1));
    const read = lastOf(tail, "a", 28);
    await Promise.all([...appends, append(tail, "a", 31)]);
    expect([await read, syncs]).toEqual([30, 2]);
  });

  test("refuses a gap, and a connection that has ended", async () => {
    const volume = new Volume();
    const tail = volume.start();
    await tail.prepare(1);
    await appendAll(tail, "a", 2);
    await appendAll(tail, "b", 1);
    expect(await codeOf(append(tail, "a", 3))).toBe("TailRefused");
    await append(tail, "b", 2);
    expect(await codeOf(append(tail, "b", 4))).toBe("TailRefused");
    expect(await codeOf(append(volume.start(), "b", 1))).toBe("TailRefused");
    expect(await lastOf(tail, "b", 0)).toBe(2);
  });

  test("leaves nothing on a full disk, and needs no space once it exists", async () => {
    const volume = new Volume();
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
    const volume = new Volume();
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
      write: (...args) => (isFailing && call === "write" ? fail() : handle.write(...args)),
      sync: () => (isFailing && call === "sync" ? fail() : handle.sync()),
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
    await appendAll(tail, "b", 2);
    expect(await lastOf(tail, "b", 0)).toBe(2);
  });

  test("reads the other copy if the disk can't read one", async () => {
    const volume = new Volume();
    const tail = volume.start();
    await tail.prepare(1);
    await appendAll(tail, "a", 6);
    let unreadableBelow = volume.bytes.length / 2;
    volume.wrap = (handle) => ({
      ...handle,
      read: (target, at) =>
        at < unreadableBelow ? Promise.reject(new Error("EIO")) : handle.read(target, at),
    });
    expect(await lastOf(tail, "a", 3)).toBe(6);
    unreadableBelow = Infinity;
    expect(await codeOf(tail.prepare(1))).toBe("Error: EIO");
  });

  test.each<[string, (disk: Disk) => void]>([
    ["removed", (disk) => disk.unlink(PATH)],
    ["emptied", (disk) => disk.truncate(disk.file(PATH), 0)],
  ])("confirms no piece once it is %s, and returns with another ID", async (_, harm) => {
    const volume = new Volume();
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
      const volume = new Volume(seed);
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

  test.each([1, 2, 4, 6, 15])("may keep any sectors of the write of piece %i", async (number) => {
    const { volume, before, after } = await written(number);
    const changed = sectorsOf(after).filter((at) => !isSame(before, after, at));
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
});

type Harm = (bytes: Uint8Array, at: number, before?: Uint8Array) => void;
const HARMS = {
  flip: (bytes, at) => {
    const byte = at + (((at / SECTOR_BYTES) * 37) % SECTOR_BYTES);
    bytes[byte] = (bytes[byte] ?? 0) ^ 4;
  },
  zero: (bytes, at) => void bytes.fill(0, at, at + SECTOR_BYTES),
  misplace: (bytes, at) => {
    const from = (at + 16 * SECTOR_BYTES) % bytes.length;
    bytes.copyWithin(at, from, from + SECTOR_BYTES);
  },
  stale: (bytes, at, before) => bytes.set(before?.subarray(at, at + SECTOR_BYTES) ?? [], at),
} satisfies Record<string, Harm>;

/** The file before and after the write of piece `last`, which follows another connection. */
async function written(
  last: number,
): Promise<{ volume: Volume; before: Uint8Array; after: Uint8Array }> {
  const volume = new Volume(last);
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
      const half = after.length / 2;
      const outcomes = new Set<unknown>();
      for (const at of sectorsOf(after.subarray(half))) {
        volume.bytes.set(after);
        for (const copy of [at, half + at]) HARMS[harm](volume.bytes, copy);
        outcomes.add(await lastOf(volume.start(), "a", logged));
        await volume.start().prepare(1);
        outcomes.add(await lastOf(volume.start(), "a", logged));
      }
      expect(outcomes).toEqual(new Set([last, "damaged"]));
    },
  );

  test("by truncation is never a shorter tail", async () => {
    const { volume, after } = await written(last);
    const file = volume.disk.file(PATH);
    const outcomes = new Set<unknown>();
    for (const size of sectorsOf(after)) {
      volume.disk.write(file, after, 0);
      volume.disk.truncate(file, size + 100);
      outcomes.add(await lastOf(volume.start(), "a", logged));
    }
    expect(outcomes).toEqual(new Set([last, "damaged"]));
  });

  test.each([0, 1])("to all of half %i is repaired at the next start", async (index) => {
    const { volume, after } = await written(last);
    const half = after.length / 2;
    volume.bytes.fill(0, index * half, (index + 1) * half);
    await volume.start().prepare(1);
    expect(Buffer.compare(volume.bytes, after)).toBe(0);
  });
});

/** Pieces 1 to 3 of epoch 4, each with one byte of a WAL. The log is known to have the first. */
async function withWal(volume: Volume): Promise<FileTail> {
  const tail = volume.start();
  await tail.prepare(4);
  for (const number of [1, 2, 3]) {
    const operation = { type: "append", file: "db/000005.log", offset: 10 + number } as const;
    const operations = [{ ...operation, bytes: Buffer.from(`${number}`) }];
    const sequences = [{ database: "db", first: `${number}`, last: `${number}` }];
    const bytes = encodePiece({ kind: "wal", more: false, operations, sequences });
    await tail.append("a", { number, bytes }, Math.min(1, number - 1));
  }
  return tail;
}

function claimWith(acceptedLoss: AcceptedLoss | undefined): ClaimAfter {
  return async (epoch) => (epoch === 4 ? { slot: 90, wallTimeMs: 0, acceptedLoss } : undefined);
}

describe("a tail that returns", () => {
  const KEPT = `${QUARANTINE}/19700101T000000Z-epoch4-tail`;
  const kept = ({ disk }: Volume, name: string): string =>
    Buffer.from(disk.file(`${KEPT}/${name}`).data.view()).toString();

  test.each<[string, ClaimAfter]>([
    ["its epoch continues", async () => undefined],
    ["the other owner has released", claimWith(undefined)],
    ["the log has all its pieces", claimWith({ connection: "a", logged: 3 })],
    ["a later successor was lost", claimWith({ connection: "b", logged: 0 })],
  ])("stays if %s", async (_, claimAfter) => {
    const volume = new Volume();
    await withWal(volume);
    expect(await volume.start().quarantine(claimAfter)).toBeUndefined();
    expect([volume.disk.exists(PATH), volume.disk.exists(QUARANTINE)]).toEqual([true, false]);
  });

  test.each<[AcceptedLoss, string, number]>([
    [{ connection: "a", logged: 2 }, "3", 13],
    [{}, "23", 12],
  ])("goes to quarantine once after the loss of %j", async (loss, bytes, offset) => {
    const volume = new Volume();
    const tail = await withWal(volume);
    expect(await tail.quarantine(claimWith(loss))).toBe(KEPT);
    expect(kept(volume, "0.bin")).toBe(bytes);
    expect(JSON.parse(kept(volume, "report.json"))).toMatchObject({
      sequences: [{ database: "db", first: bytes[0], last: "3" }],
      changes: [{ type: "append", file: "db/000005.log", offset, bytes: "0.bin" }],
    });
    expect(await tail.quarantine(claimWith(loss))).toBeUndefined();
    await tail.prepare(5);
    await appendAll(tail, "b", 2);
    expect(await tail.quarantine(claimWith(loss))).toBeUndefined();
  });

  test("takes no pieces until it could be checked", async () => {
    const tail = await withWal(new Volume());
    await expect(tail.quarantine(() => Promise.reject(new Error("away")))).rejects.toThrow("away");
    await expect(tail.prepare(5)).rejects.toThrow("could not be checked");
    await tail.quarantine(claimWith(undefined));
    await tail.prepare(5);
  });

  test.each([
    ["its newest head", 0],
    ["its newest piece", 1],
    ["its older head", 16],
  ])("goes to quarantine as it is if %s is damaged", async (_, sector) => {
    const volume = new Volume();
    const tail = await withWal(volume);
    for (const half of [0, volume.bytes.length / 2]) {
      HARMS.zero(volume.bytes, half + sector * SECTOR_BYTES);
    }
    expect(await tail.quarantine(claimWith({ connection: "a", logged: 2 }))).toBe(KEPT);
    expect(kept(volume, "report.json")).toContain("is damaged");
    expect(volume.disk.exists(`${KEPT}/tail`)).toBe(true);
  });

  test("reaches the quarantine although the power fails at any operation", async () => {
    for (let operations = 0, wasEarly = true; wasEarly; operations++) {
      const volume = new Volume(operations);
      await withWal(volume);
      wasEarly = await volume.losePower(operations, async (tail) => {
        await tail.quarantine(claimWith({}));
      });
      await volume.start().quarantine(claimWith({}));
      expect([kept(volume, "0.bin"), volume.disk.exists(PATH)]).toEqual(["23", false]);
      expect(kept(volume, "report.json")).toContain("0.bin");
    }
  });
});
