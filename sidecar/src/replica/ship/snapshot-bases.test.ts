import { afterEach, expect, test } from "@jest/globals";
import { createHash } from "node:crypto";
import { readFile, rm, writeFile } from "node:fs/promises";
import type { ByteSource, CallOptions } from "../../bucket/bucket.ts";
import { oldestSlotNeeded, partsOf } from "../../log/format/mutable-file-set.ts";
import { MemoryBucket } from "../../bucket/testing/memory-bucket.ts";
import { Bench, type BenchOptions } from "./testing/harness.ts";

let bench: Bench;

async function open(options: BenchOptions = {}): Promise<Bench> {
  bench = await Bench.open(options);
  return bench;
}

afterEach(async () => {
  await bench.close();
});

test("a snapshot uses no base of an earlier epoch and no trimmed slots", async () => {
  await open({ config: { baseAfterSlots: 1000 } });
  const database = await bench.create();
  bench.start();
  await database.put(1);
  await bench.barrier();
  await bench.die();
  const path = `db/${String(database.walNumber).padStart(6, "0")}.log`;
  const fileSet = bench.fileSet();
  const known = fileSet.files.get(path);
  if (known?.kind !== "append") throw new Error("there is no WAL");
  const part = {
    key: "tables/1/db/of-a-snapshot-that-is-gone",
    size: known.size,
    sha256: "ab".repeat(32),
  };
  const base = { size: known.size, parts: [part] };
  bench.restart({ ...fileSet, files: new Map(fileSet.files).set(path, { ...known, base }) });
  bench.start();
  await bench.checkpoint();
  const file = bench.snapshots.at(-1)?.files.get(path);
  if (file?.kind !== "append" || file.base === undefined) throw new Error("there is no base");
  const [stored] = file.base.parts;
  expect(stored?.key).not.toBe(part.key);
  expect(await bench.bucket.head(stored?.key ?? "", {})).toBe(file.base.size);
  await bench.die();
  const later = bench.fileSet();
  bench.restart({ ...later, trimmedThrough: later.position.slot });
  bench.start();
  await bench.checkpoint();
  const again = bench.snapshots.at(-1)?.files.get(path);
  expect(
    again?.kind === "append" && again.firstSlot > later.position.slot && again.base !== undefined,
  ).toBe(true);
});

test("a file gets a base if a restore would read much more log than the file's size", async () => {
  await open({ config: { baseAfterSlots: 1000, baseAfterBytes: 20_000 } });
  const database = await bench.create();
  bench.start();
  await bench.checkpoint();
  for (let i = 0; i < 100; i++) {
    await database.put(20);
    await bench.barrier();
  }
  await bench.checkpoint();
  const { files } = bench.snapshots.at(-1) ?? { files: new Map() };
  const manifest = [...files].find(([path]) => path.includes("MANIFEST"))?.[1];
  const wal = [...files].find(([path]) => path.endsWith(".log"))?.[1];
  if (manifest?.kind !== "append" || wal?.kind !== "append") {
    throw new Error("there is no MANIFEST or no WAL");
  }
  expect(manifest.base?.size).toBe(manifest.size);
  expect(await bench.bucket.head(manifest.base?.parts[0]?.key ?? "", {})).toBe(manifest.size);
  expect(wal.base).toBeUndefined();
  expect(wal.firstSlot).toBeLessThan(manifest.firstSlot);
});

/**
 * The first put of a WAL's base is stored, but its answer is lost, and the same source is put
 * again, as by `retrying`; `between` runs first.
 */
class ForgetfulBucket extends MemoryBucket {
  between: () => Promise<void> = async () => undefined;
  lost = 0;

  override async put(key: string, source: ByteSource, call: CallOptions): Promise<void> {
    await super.put(key, source, call);
    if (!key.includes(".log-") || this.lost++ > 0) return;
    await this.between();
    await super.put(key, source, call);
  }
}

test("a WAL that is recycled during the upload of its base does not end up under the wrong digest", async () => {
  const bucket = new ForgetfulBucket();
  await open({ bucket, model: { recyclable: true }, config: { baseAfterSlots: 1 } });
  const database = await bench.create();
  bench.start();
  await database.put(20);
  await bench.barrier();
  await bench.checkpoint();
  for (let i = 0; i < 3; i++) {
    await database.put(1);
    await bench.barrier();
  }
  const old = database.walFile;
  bucket.between = async () => {
    await database.recycle(old);
    await database.put(30);
  };
  await bench.checkpoint();
  expect(bucket.lost).toBeGreaterThan(0);
  const stored = new Map(bucket.entries());
  const files = bench.snapshots.flatMap((snapshot) => [...snapshot.files.values()]);
  for (const { key, sha256 } of files.flatMap(partsOf)) {
    expect(createHash("sha256").update(stored.get(key)!).digest("hex")).toBe(sha256);
  }
});

test("a base is not used for a file of the same name in a database that was created again", async () => {
  await open({ config: { baseAfterSlots: 1 } });
  const old = await bench.create();
  bench.start();
  for (let i = 0; i < 4; i++) {
    await old.put(20);
    await bench.checkpoint();
  }
  const [name] =
    [...bench.snapshots.at(-1)!.files].find(([, file]) => file.kind === "append" && file.base) ??
    [];
  await rm(`${bench.directory}/db`, { recursive: true });
  const second = await bench.create();
  await second.put(1);
  await bench.checkpoint();
  const { files } = bench.snapshots.at(-1)!;
  // The new database has a file of the same name.
  expect(files.get(name!)?.kind).toBe("append");
  for (const [path, file] of files) {
    if (file.kind !== "append" || file.base === undefined) continue;
    const local = await readFile(`${bench.directory}/${path}`);
    let offset = 0;
    for (const { size, sha256 } of file.base.parts) {
      const bytes = local.subarray(offset, (offset += size));
      expect([path, sha256]).toEqual([path, createHash("sha256").update(bytes).digest("hex")]);
    }
    expect(offset).toBe(file.base.size);
    expect(file.base.size).toBeLessThanOrEqual(file.size);
  }
});

test("a base never gets the key of an earlier one, which a trim may have named", async () => {
  await open({ config: { baseAfterSlots: 1 } });
  const database = await bench.create();
  bench.start();
  const keysOfBases = (): string[] =>
    [...bench.snapshots.at(-1)!.files.values()].flatMap((file) =>
      file.kind === "append" ? partsOf(file).map(({ key }) => key) : [],
    );
  for (let i = 0; i < 3; i++) {
    await database.put(20);
    await bench.checkpoint();
  }
  const before = keysOfBases();
  // The MANIFEST is stored with the same name and bytes, as in a database that is created again.
  bench.shipper.startOver(bench.fileSet().position.slot);
  await database.put(20);
  await bench.checkpoint();
  expect(before.some((key) => key.includes("MANIFEST"))).toBe(true);
  expect(keysOfBases().filter((key) => before.includes(key))).toEqual([]);
});

test("no snapshot needs trimmed slots of a database whose deletion is held back", async () => {
  await open();
  // Without a journal, the deletion would look like a lost disk.
  await writeFile(`${bench.directory}/journal`, "content ".repeat(100));
  const database = await bench.create();
  bench.start();
  await database.put(20);
  await bench.checkpoint();
  await bench.die();

  // From now on a snapshot needs a base of the WAL, and the shipper reads that from the disk.
  const trimmedThrough = bench.fileSet().position.slot;
  bench.restart({ ...bench.fileSet(), trimmedThrough });
  bench.snapshots.length = 0;
  await bench.shipper.startFromFileSet();
  await bench.shipper.inherited.record();
  bench.shipper.recordMasterStart();
  await rm(`${bench.directory}/db`, { recursive: true });
  await writeFile(`${bench.directory}/marker`, "gives the checkpoint something to append");
  bench.start();
  await bench.shipper.barrier(AbortSignal.timeout(20_000));
  expect((await bench.rows()).size).toBe(20);

  await bench.create();
  await bench.checkpoint();
  expect(bench.snapshots.length).toBeGreaterThan(0);
  for (const snapshot of bench.snapshots) {
    expect(oldestSlotNeeded(snapshot)).toBeGreaterThan(trimmedThrough);
  }
});
