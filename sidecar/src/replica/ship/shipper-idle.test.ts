import { statSync, writeFileSync } from "node:fs";
import { appendFile, mkdir, rename, rm, utimes, writeFile } from "node:fs/promises";
import { setTimeout as sleep } from "node:timers/promises";
import { afterEach, expect, test } from "@jest/globals";
import { bench, openDatabase } from "./testing/bench-fixture.ts";
import { untilPermitted } from "./testing/until-permitted.ts";
import { barriersOnly } from "./testing/barriers-only.ts";
import type { BenchOptions } from "./testing/harness.ts";
import type { ModelDatabase } from "./testing/model-database.ts";

afterEach(() => bench.close());

/** After this time a further change of a directory shows in its modification time. */
const SETTLED_MS = 150;

/**
 * A primary that has nothing to ship. By default only barriers start rounds, because there is no
 * permit while a timer's survey is under way.
 */
async function idle(options: BenchOptions = {}): Promise<ModelDatabase> {
  const database = await openDatabase({ config: barriersOnly, ...options });
  await mkdir(`${bench.directory}/notes`);
  await writeFile(`${bench.directory}/notes/a`, "a");
  bench.start();
  await database.put(1);
  await bench.checkpoint();
  await untilPermitted();
  return database;
}

const notes = (): string => `${bench.directory}/notes`;
const changes: readonly (readonly [string, (database: ModelDatabase) => Promise<unknown>])[] = [
  ["a row", (database) => database.put(1)],
  [
    "a row in a new WAL",
    async (database) => {
      await database.switchWal();
      await database.put(1);
    },
  ],
  [
    "a row in a WAL that was deleted after a flush",
    async (database) => {
      await database.put(1);
      await database.flush();
    },
  ],
  ["an ingested table", (database) => database.ingest(1)],
  ["a column family", (database) => database.addFamily()],
  ["a new extra file", () => writeFile(`${notes()}/b`, "b")],
  ["a changed extra file", () => writeFile(`${notes()}/a`, "b")],
  ["a longer extra file", () => appendFile(`${notes()}/a`, "b")],
  ["the removal of an extra file", () => rm(`${notes()}/a`)],
];

test.each(changes)(
  "an idle primary doesn't acknowledge %s before it is durable",
  async (_, write) => {
    const database = await idle({ config: {} });
    bench.writer.away();
    await write(database);
    const { length } = bench.writer.entries;
    const barrier = bench.barrier();
    expect(await Promise.race([barrier, sleep(100, "waits")])).toBe("waits");
    // Nor does a later caller, which finds what a round has read already.
    const later = bench.barrier();
    expect(await Promise.race([later, sleep(50, "waits")])).toBe("waits");
    bench.writer.back();
    await Promise.all([barrier, later]);
    expect(bench.writer.entries.length).toBeGreaterThan(length);
    expect(await bench.prefixes()).toBe(database.last);
  },
);

/** As a program sees them that compares the files itself. */
function marks(): unknown[] {
  return bench.shipper.changingFiles().map(({ path, onlyGrows }) => {
    const stat = statSync(path, { bigint: true, throwIfNoEntry: false });
    return [path, stat?.ino, stat?.size, onlyGrows ? undefined : stat?.ctimeNs];
  });
}

test.each(changes)("one of the changing files shows %s", async (_, write) => {
  const database = await idle();
  const before = marks();
  expect(before.length).toBeGreaterThan(3);
  await sleep(SETTLED_MS);
  expect(marks()).toEqual(before);
  await write(database);
  expect(marks()).not.toEqual(before);
});

test("one of the changing files shows data in a file that has looked like a crash dump", async () => {
  await idle();
  writeFileSync(`${notes()}/a.hprof`, "");
  await untilPermitted();
  const before = marks();
  writeFileSync(`${notes()}/a.hprof`, "rows");
  expect(marks()).not.toEqual(before);
});

test("no changing files are named while an extra file may still be written", async () => {
  await idle();
  await writeFile(`${notes()}/a`, "b");
  // With its real time it would be settled after 20 ms, and a busy machine may need longer.
  const { mtime } = statSync(`${notes()}/a`);
  await utimes(`${notes()}/a`, mtime, Math.ceil(mtime.getTime() / 1000) + 60);
  await bench.barrier();
  expect(bench.shipper.changingFiles()).toEqual([]);
  await utimes(`${notes()}/a`, mtime, mtime);
  await untilPermitted();
  expect(bench.shipper.changingFiles()).not.toEqual([]);
});

const detours: readonly (readonly [string, () => Promise<void>, () => Promise<void>])[] = [
  ["created and deleted", () => writeFile(`${notes()}/b`, "b"), () => rm(`${notes()}/b`)],
  [
    "renamed and renamed back",
    () => rename(`${notes()}/a`, `${notes()}/b`),
    () => rename(`${notes()}/b`, `${notes()}/a`),
  ],
];

test.each(detours)(
  "a barrier waits for entries in flight after an extra file was %s",
  async (_, change, undo) => {
    await idle({ config: {} });
    bench.writer.away();
    // Rounds without a caller ship both changes. The disk then equals an earlier cut again.
    await change();
    await bench.until(() => bench.writer.waiting > 0);
    await undo();
    await sleep(SETTLED_MS);
    const barrier = bench.barrier();
    expect(await Promise.race([barrier, sleep(100, "waits")])).toBe("waits");
    bench.writer.back();
    await barrier;
  },
);

test("an idle primary still ships new WAL at once after its master was restarted", async () => {
  const database = await idle();
  await bench.shipper.shipBeforeRestart(AbortSignal.timeout(20_000));
  bench.shipper.recordMasterStart();
  await database.reopen();
  await database.put(1);
  const { length } = bench.writer.entries;
  await bench.barrier();
  expect(bench.writer.entries[length]?.header.kind).toBe("wal");
});
