import { describe, expect, test } from "@jest/globals";
import type { AcceptedLoss } from "../../log/format/entry.ts";
import type { FileTail } from "./file-tail.ts";
import type { ClaimAfter } from "./tail-quarantine.ts";
import { PAIR_BYTES } from "./tail-sectors.ts";
import {
  BASE,
  claimWith,
  FOLDERS,
  pieceOf,
  settled,
  TailVolume,
  walPiece,
} from "./testing/tail-volume.ts";

const KEPT = `${FOLDERS.quarantine}/19700101T000000Z-epoch4-tail`;
const LARGE_BYTES = 100_000;

const kept = ({ disk }: TailVolume, name: string): string =>
  Buffer.from(disk.file(`${KEPT}/${name}`).data.view()).toString();
const reportOf = (volume: TailVolume): Record<string, unknown> =>
  JSON.parse(kept(volume, "report.json"));

/** Pieces 1 to 3 of epoch 4, each with one byte of a WAL. The log is known to have the first. */
async function withWal(volume: TailVolume): Promise<FileTail> {
  const tail = await volume.prepared();
  for (const number of [1, 2, 3]) await tail.append("a", walPiece(number), Math.min(1, number - 1));
  return tail;
}

/** Stores 3 MB in 30 pieces, and returns the bytes that they append to the WAL. */
async function withLongWal(volume: TailVolume): Promise<string> {
  const tail = await volume.prepared(2 * LARGE_BYTES);
  const texts = Array.from({ length: 30 }, (_, at) => `${at}`.padEnd(LARGE_BYTES, "."));
  for (const [at, text] of texts.entries()) await tail.append("a", walPiece(at + 1, text), 0);
  await settled();
  return texts.join("");
}

describe("a tail that returns", () => {
  test.each<[string, ClaimAfter]>([
    ["its epoch continues", async () => undefined],
    ["the other owner has released", claimWith(undefined)],
    ["the log has all its pieces", claimWith({ connection: "a", logged: 3 })],
    ["a later successor was lost", claimWith({ connection: "b", logged: 0 })],
  ])("stays if %s", async (_, claimAfter) => {
    const volume = new TailVolume();
    await withWal(volume);
    expect(await volume.start().quarantine(claimAfter)).toBeUndefined();
    expect([volume.disk.exists(BASE), volume.disk.exists(FOLDERS.quarantine)]).toEqual([
      true,
      false,
    ]);
  });

  test.each<[AcceptedLoss, string, number]>([
    [{ connection: "a", logged: 2 }, "3", 13],
    [{}, "23", 12],
  ])("goes to quarantine once after the loss of %j", async (loss, bytes, offset) => {
    const volume = new TailVolume();
    const tail = await withWal(volume);
    expect(await tail.quarantine(claimWith(loss))).toBe(KEPT);
    expect(kept(volume, "writes.bin")).toBe(bytes);
    expect(reportOf(volume)).toEqual({
      directory: KEPT,
      epoch: 4,
      claim: 90,
      pieces: bytes.length,
      sequences: [{ database: "db", first: bytes[0], last: "3" }],
      changes: [
        { type: "append", file: "db/000005.log", offset, bytes: { at: 0, length: bytes.length } },
      ],
    });
    expect(await tail.quarantine(claimWith(loss))).toBeUndefined();
    await tail.prepare(5);
    await tail.append("b", pieceOf("b", 1), 0);
    expect(await tail.quarantine(claimWith(loss))).toBeUndefined();
  });

  test("goes to quarantine with all its files, and its writes are saved in parts", async () => {
    const volume = new TailVolume();
    const wal = await withLongWal(volume);
    const files = volume.disk.list(FOLDERS.tail);
    await volume.start().quarantine(claimWith({}));
    expect(kept(volume, "writes.bin") === wal).toBe(true);
    expect(reportOf(volume)).toMatchObject({
      pieces: 30,
      sequences: [{ first: "1", last: "30" }],
      changes: [0, 1, 2].map((part) => ({ bytes: { at: part * 1_000_000, length: 1_000_000 } })),
    });
    expect(volume.disk.list(`${KEPT}/tail-files`)).toEqual(files);
    expect(volume.disk.exists(FOLDERS.tail)).toBe(false);
  });

  test("doesn't fill the disk with a copy of its writes", async () => {
    const volume = new TailVolume();
    await withLongWal(volume);
    volume.disk.capacityBytes = volume.disk.usedBytes + 2_500_000;
    expect(await volume.start().quarantine(claimWith({}))).toBe(KEPT);
    expect(reportOf(volume)["damage"]).toContain("no room for a copy of the pieces after piece 10");
  });

  test("takes no pieces until it could be checked", async () => {
    const tail = await withWal(new TailVolume());
    await expect(tail.quarantine(() => Promise.reject(new Error("away")))).rejects.toThrow("away");
    await expect(tail.prepare(5)).rejects.toThrow("could not be checked");
    await tail.quarantine(claimWith(undefined));
    await tail.prepare(5);
  });

  test.each([
    ["its newest record", 1],
    ["the place of its next record", 2],
    ["the older half of its journal", 4],
  ])("goes to quarantine as it is if %s is damaged", async (_, page) => {
    const volume = new TailVolume();
    const tail = await withWal(volume);
    volume.bytes.fill(0, page * PAIR_BYTES, (page + 1) * PAIR_BYTES);
    expect(await tail.quarantine(claimWith({ connection: "a", logged: 2 }))).toBe(KEPT);
    expect(reportOf(volume)["damage"]).toContain("is damaged");
    expect(volume.disk.exists(`${KEPT}/tail-files/base`)).toBe(true);
  });

  test("reaches the quarantine although the power fails at any operation", async () => {
    for (let operations = 0, wasEarly = true; wasEarly; operations++) {
      const volume = new TailVolume(operations);
      await withWal(volume);
      wasEarly = await volume.losePower(operations, (tail) => tail.quarantine(claimWith({})));
      await volume.start().quarantine(claimWith({}));
      expect([kept(volume, "writes.bin"), volume.disk.exists(BASE)]).toEqual(["23", false]);
      expect(reportOf(volume)["pieces"]).toBe(2);
    }
  });
});
