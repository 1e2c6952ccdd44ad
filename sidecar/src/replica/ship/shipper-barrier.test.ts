import { appendFileSync } from "node:fs";
import { setImmediate } from "node:timers/promises";
import { afterEach, describe, expect, test } from "@jest/globals";
import { MetaMasterError } from "../../base/errors.ts";
import { NodeFileSystem } from "../../base/system/node-file-system.ts";
import { afterBarrier, bench, openDatabase, startShipping } from "./testing/bench-fixture.ts";
import { HookedFileSystem } from "./testing/hooked-file-system.ts";

afterEach(() => bench.close());

describe("a barrier", () => {
  test("resolves without an entry if nothing is new", async () => {
    await afterBarrier(1);
    const slot = bench.writer.position.slot;
    await bench.barrier();
    expect(bench.writer.position.slot).toBe(slot);
  });

  test("many callers share few entries", async () => {
    const database = await afterBarrier();
    const before = bench.writer.entries.length;
    bench.writer.away();
    const calls: Promise<void>[] = [];
    for (let caller = 0; caller < 64; caller++) {
      await database.put(1);
      calls.push(bench.barrier());
    }
    bench.writer.back();
    await Promise.all(calls);
    expect(bench.writer.entries.length - before).toBeLessThanOrEqual(4);
    expect(await bench.prefixes()).toBe(64n);
  });

  test("waits while the bucket is unavailable, even with nothing new, until earlier writes are durable", async () => {
    const database = await afterBarrier();
    bench.writer.away();
    await database.put(1);
    const first = bench.barrier();
    const second = bench.barrier();
    let settled = 0;
    const count = (): void => void settled++;
    void first.then(count, count);
    void second.then(count, count);
    await new Promise((resolve) => setTimeout(resolve, 50));
    const third = bench.barrier();
    void third.then(count, count);
    await new Promise((resolve) => setTimeout(resolve, 50));
    expect(settled).toBe(0);
    expect(bench.shipper.status.durableLagBytes).toBeGreaterThan(0);
    expect(bench.shipper.status.durableLagSeconds).toBeGreaterThan(0);
    bench.writer.back();
    await Promise.all([first, second, third]);
    expect(bench.shipper.status).toMatchObject({ durableLagBytes: 0, durableLagSeconds: 0 });
  });

  test("is aborted by its own caller only", async () => {
    const database = await afterBarrier();
    bench.writer.away();
    await database.put(1);
    const impatient = new AbortController();
    const first = bench.shipper.barrier(impatient.signal);
    const second = bench.barrier();
    impatient.abort(new Error("too long"));
    await expect(first).rejects.toThrow("too long");
    bench.writer.back();
    await second;
    expect(await bench.prefixes()).toBe(1n);
  });

  test("rejects on a fenced primary, even with nothing new, and shipping ends", async () => {
    const database = await afterBarrier();
    bench.writer.away();
    await database.put(1);
    const waiting = bench.barrier();
    await new Promise((resolve) => setTimeout(resolve, 20));
    bench.writer.fence();
    await expect(waiting).rejects.toMatchObject({ kind: "fenced" });
    expect(await bench.ended()).toMatchObject({ kind: "fenced" });
    await expect(bench.barrier()).rejects.toMatchObject({ kind: "fenced" });
    expect(await bench.prefixes()).toBe(0n);
  });

  test("rejects with nothing new once the primary is found to be fenced", async () => {
    await afterBarrier(1);
    bench.writer.fence();
    await expect(bench.barrier()).rejects.toMatchObject({ kind: "fenced" });
    expect(await bench.ended()).toMatchObject({ kind: "fenced" });
  });

  test("reports why a required checkpoint fails", async () => {
    const database = await openDatabase();
    await database.put(1);
    await database.flush();
    const { unlink } = await import("node:fs/promises");
    const table = database.tableFiles[0] ?? "";
    await unlink(table);
    bench.start();
    await expect(bench.barrier()).rejects.toMatchObject({
      code: "BarrierFailed",
      message: expect.stringContaining("which its MANIFEST names"),
    });
  });

  test("rejects behind damage in a WAL, unless the master flushes right then", async () => {
    const database = await startShipping();
    bench.shipper.recordMasterStart();
    await database.put(1);
    await bench.barrier();
    const good = database.batch(1, 100);
    const bad = Buffer.from(good);
    bad[20] = (bad[20] ?? 0) ^ 0xff;
    await database.appendRaw(bad);
    await database.put(1);
    await expect(bench.barrier()).rejects.toMatchObject({ cause: { code: "LocalDamaged" } });
    expect(bench.problems.list()).toMatchObject([
      { source: "Shipping", code: "LocalDamaged", message: expect.stringContaining(".log") },
    ]);
    await database.flush();
    await database.put(1);
    await bench.untilNoProblem();
    await bench.barrier();
    expect(await bench.prefixes()).toBe(4n);
  });
});

test("a checkpoint that is required while a group is appended comes before the barrier's answer", async () => {
  const database = await afterBarrier();
  const { writer } = bench;
  const append = writer.append.bind(writer);
  writer.append = (draft, signal) => {
    writer.append = append;
    bench.shipper.recordMasterStart();
    appendFileSync(database.walFile, database.batch());
    return append(draft, signal);
  };
  const before = writer.entries.length;
  await database.ingest();
  await bench.barrier();
  const kinds = writer.entries.slice(before).map(({ header }) => header.kind);
  expect(kinds).toEqual(["wal", "checkpoint"]);
});

test("WALs after a damaged one are not shipped", async () => {
  const database = await afterBarrier(1);
  const bad = Buffer.from(database.batch(1, 100));
  bad[20] = (bad[20] ?? 0) ^ 0xff;
  await database.appendRaw(bad);
  await database.put(1);
  await database.switchWal();
  await database.put(3);
  await expect(bench.barrier()).rejects.toMatchObject({ cause: { code: "LocalDamaged" } });
  expect(await bench.prefixes()).toBe(1n);
});

test.each(["a dependent edit", "a required checkpoint"])(
  "a group with %s waits for WAL that can't be read",
  async (kind) => {
    const fs = new HookedFileSystem(new NodeFileSystem());
    const database = await afterBarrier(1, { fs });
    fs.before = (call, path) => {
      if (call === "open" && path.includes("/links/") && path.endsWith(".log")) {
        throw new MetaMasterError("FileSystemFailure", "too many open files");
      }
    };
    await database.switchWal();
    await database.put(5);
    await database.ingest(3);
    if (kind === "a required checkpoint") bench.shipper.recordMasterStart();
    await expect(bench.barrier()).rejects.toMatchObject({ cause: { code: "FileSystemFailure" } });
    // Without the five rows the three ingested ones must not be there.
    expect(await bench.prefixes()).toBe(1n);
    fs.before = () => undefined;
    await bench.barrier();
    expect(await bench.prefixes()).toBe(9n);
  },
);

describe("finishing", () => {
  test("ships the tail of an ended master and a last checkpoint, then accepts no more checkpoints", async () => {
    const database = await afterBarrier();
    await database.put(5);
    await database.flush();
    await database.put(5);
    await database.appendRaw(database.batch(1).subarray(0, 5));
    const position = await bench.shipper.finish(AbortSignal.timeout(10_000));
    expect(position).toEqual(bench.writer.position);
    expect(bench.writer.entries.at(-1)?.header.kind).toBe("checkpoint");
    expect(await bench.prefixes()).toBe(10n);
    expect(await bench.ended()).toBeUndefined();
    expect(bench.snapshots.at(-1)?.position).toEqual(position);
    await expect(bench.checkpoint()).rejects.toMatchObject({ cause: { code: "ShippingEnded" } });
    await bench.shipper.run(new AbortController().signal);
  });

  test("answers every barrier, because all that the ended master wrote is durable", async () => {
    const database = await afterBarrier();
    await database.put(5);
    const finishing = bench.shipper.finish(AbortSignal.timeout(10_000));
    const isOver = finishing.then(() => true);
    const calls: Promise<void>[] = [];
    do calls.push(bench.barrier());
    while (!(await Promise.race([isOver, setImmediate(false)])));
    await Promise.all([...calls, bench.barrier()]);
    expect(await bench.prefixes()).toBe(5n);
  });

  test("appends nothing if nothing changed since the last checkpoint", async () => {
    const database = await startShipping();
    await database.put(5);
    await bench.checkpoint();
    const slot = bench.writer.position.slot;
    await bench.shipper.finish(AbortSignal.timeout(10_000));
    expect(bench.writer.position.slot).toBe(slot);
  });

  test("is aborted by its caller while the bucket is unavailable", async () => {
    const database = await afterBarrier();
    bench.writer.away();
    await database.put(5);
    const patience = new AbortController();
    const finishing = bench.shipper.finish(patience.signal);
    setTimeout(() => patience.abort(new Error("enough")), 30);
    await expect(finishing).rejects.toThrow("enough");
    await expect(bench.barrier()).rejects.toMatchObject({ code: "BarrierFailed" });
  });

  test("all callers get the reason when shipping is aborted", async () => {
    const database = await afterBarrier();
    bench.writer.away();
    await database.put(1);
    const waiting = bench.barrier();
    const checkpoint = bench.checkpoint();
    for (const call of [waiting, checkpoint]) call.catch(() => undefined);
    await new Promise((resolve) => setTimeout(resolve, 20));
    await bench.die();
    await expect(waiting).rejects.toThrow("killed");
    await expect(checkpoint).rejects.toThrow("killed");
  });
});
