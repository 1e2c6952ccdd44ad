import { describe, expect, test } from "@jest/globals";
import { codeOf } from "../../base/testing/error-code.ts";
import { SECTOR_BYTES } from "./tail-sectors.ts";
import {
  claimWith,
  FOLDERS,
  lastOf,
  pieceOf,
  TailVolume,
  walPiece,
} from "./testing/tail-volume.ts";
import { HALF_BYTES, version1File } from "./testing/version-1-file.ts";

const OLD = FOLDERS.version1Tail;
const ID = "1".repeat(32);

function fileWith(last: number): Buffer {
  return version1File(
    ID,
    "a",
    Array.from({ length: last }, (_, at) => pieceOf("a", at + 1)),
  );
}

/** Leaves the file on the volume, as version 0.4.0 would. */
function withFile(bytes: Uint8Array, volume = new TailVolume()): TailVolume {
  volume.disk.makeDirectory(FOLDERS.root);
  volume.disk.append(volume.disk.create(OLD), bytes);
  volume.disk.syncAll();
  return volume;
}

describe("a tail of version 1", () => {
  test("keeps its ID and its pieces until the first piece of another connection", async () => {
    const volume = withFile(fileWith(9));
    const tail = volume.start();
    expect([await tail.id(), await lastOf(tail, "a", 0, 4000)]).toEqual([ID, 9]);
    expect([await tail.prepare(5), await lastOf(tail, "a", 2)]).toEqual([ID, 9]);
    expect(await codeOf(tail.append("a", pieceOf("a", 10), 0))).toBe("TailRefused");
    await tail.append("b", pieceOf("b", 1), 0);
    expect([await tail.id(), await lastOf(tail, "b", 0)]).toEqual([ID, 1]);
    expect(volume.disk.exists(OLD)).toBe(false);
  });

  test("is not taken for an empty one if it gets lost after the upgrade", async () => {
    const volume = withFile(fileWith(3));
    const tail = await volume.prepared();
    volume.disk.unlink(OLD);
    expect(await lastOf(tail, "a", 0)).toBe("damaged");
  });

  test("is replaced although the power fails at any operation", async () => {
    const volume = withFile(fileWith(3));
    let isSynced = false;
    let isSent = false;
    for (let operations = 0; !isSynced; operations++) {
      isSynced = !(await volume.losePower(operations, async (tail) => {
        await tail.prepare(5);
        isSent = true;
        await tail.append("b", pieceOf("b", 1), 0);
      }));
      const later = volume.start();
      expect(await later.id()).toBe(ID);
      expect(volume.disk.exists(OLD) || isSent).toBe(true);
      expect(await lastOf(later, "a", 0)).toBe(volume.disk.exists(OLD) ? 3 : 0);
    }
    expect(await lastOf(volume.start(), "b", 0)).toBe(1);
  });

  test("leaves out a torn write, uses either copy, and is damaged without both", async () => {
    const before = fileWith(5);
    const after = fileWith(6);
    const volume = withFile(after);
    const bytes = volume.disk.file(OLD).data.view();
    const outcomes = { torn: new Set(), one: new Set(), both: new Set() };
    for (const place of [0, 1, 16, 17, 32, 40, 47]) {
      const at = place * SECTOR_BYTES;
      const copy = (from: Buffer, half: number): number =>
        from.copy(bytes, half + at, at, at + SECTOR_BYTES);
      const zero = (half: number): unknown => bytes.fill(0, half + at, half + at + SECTOR_BYTES);
      for (const half of [0, HALF_BYTES]) copy(before, half);
      outcomes.torn.add(await lastOf(volume.start(), "a", 0));
      copy(after, HALF_BYTES);
      zero(0);
      outcomes.one.add(await lastOf(volume.start(), "a", 0));
      zero(HALF_BYTES);
      outcomes.both.add(await lastOf(volume.start(), "a", 0));
      for (const half of [0, HALF_BYTES]) copy(after, half);
    }
    expect(outcomes).toEqual({
      torn: new Set([5, 6]),
      one: new Set([6]),
      both: new Set([6, "damaged"]),
    });
  });

  test("without a readable ID is damaged, and then replaced", async () => {
    const tail = withFile(Buffer.alloc(100)).start();
    expect(await codeOf(tail.id())).toBe("TailDamaged");
    expect(await tail.prepare(5)).toBe(await tail.id());
  });

  test("goes to quarantine after an accepted loss", async () => {
    const volume = withFile(version1File(ID, "a", [walPiece(1), walPiece(2)]));
    const directory = await volume.start().quarantine(claimWith({ connection: "a", logged: 1 }));
    expect(volume.disk.file(`${directory}/writes.bin`).data.view()).toEqual(Uint8Array.of(0x32));
    expect([volume.disk.exists(`${directory}/tail`), volume.disk.exists(OLD)]).toEqual([
      true,
      false,
    ]);
  });
});

/** Returns a volume with one piece in version 2, on which version 0.4.0 has then left `file`. */
async function downgraded(file: Buffer): Promise<{ volume: TailVolume; id: string | undefined }> {
  const volume = new TailVolume();
  const tail = await volume.prepared();
  await tail.append("c", pieceOf("c", 1), 0);
  const id = await tail.id();
  return { volume: withFile(file, volume), id };
}

describe("an upgrade after a downgrade", () => {
  test("uses the tail in which the earlier version has stored pieces", async () => {
    const { volume } = await downgraded(fileWith(2));
    const tail = volume.start();
    expect([await tail.id(), await tail.prepare(5), await lastOf(tail, "a", 0)]).toEqual([
      ID,
      ID,
      2,
    ]);
    await tail.append("b", pieceOf("b", 1), 0);
    expect([await tail.id(), await lastOf(tail, "b", 0)]).toEqual([ID, 1]);
  });

  test("keeps its own pieces if the earlier version has only created an empty tail", async () => {
    const { volume, id } = await downgraded(fileWith(0));
    const tail = volume.start();
    expect([await tail.id(), await tail.prepare(5), await lastOf(tail, "c", 0)]).toEqual([
      id,
      id,
      1,
    ]);
  });
});
