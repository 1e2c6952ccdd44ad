import { appendFile, chmod, mkdir, readFile, rename, rm, writeFile } from "node:fs/promises";
import { setTimeout as sleep } from "node:timers/promises";
import { afterEach, describe, expect, test } from "@jest/globals";
import { NodeFileSystem } from "../../base/system/node-file-system.ts";
import { SystemClock } from "../../base/system/system-clock.ts";
import { barriersOnly } from "./testing/barriers-only.ts";
import { bench, openBench } from "./testing/bench-fixture.ts";
import { HookedFileSystem } from "./testing/hooked-file-system.ts";
import type { ModelDatabase } from "./testing/model-database.ts";

/** A clock that the test can stop, so that no cut expires on a slow machine. */
class StoppableClock extends SystemClock {
  stoppedAtMs: number | undefined;

  override monotonicMs(): number {
    return this.stoppedAtMs ?? super.monotonicMs();
  }
}

let clock: StoppableClock;
let fs: HookedFileSystem;
let busy: ModelDatabase;
let other: ModelDatabase;

afterEach(() => bench.close());

const note = (): string => `${bench.directory}/notes/a`;

/** Ships a new row, and returns whether that took a full cut, which looks at CURRENT. */
async function takesFullCut(): Promise<boolean> {
  await busy.put(1);
  let isFull = false;
  fs.before = (_, path) => void (isFull ||= path.endsWith("/CURRENT"));
  await bench.barrier();
  fs.before = () => undefined;
  return isFull;
}

/** Starts a primary with two databases and an extra file, and writes until rounds are common. */
async function enterCommonRounds(separateWal = false): Promise<void> {
  clock = new StoppableClock();
  fs = new HookedFileSystem(new NodeFileSystem());
  await openBench({ fs, clock, separateWal, config: barriersOnly });
  busy = await bench.create("db");
  other = await bench.create("other");
  await mkdir(`${bench.directory}/notes`);
  await writeFile(note(), "a");
  bench.start();
  await other.put(1);
  await bench.checkpoint();

  await bench.until(async () => {
    clock.stoppedAtMs = undefined;
    await sleep(20);
    clock.stoppedAtMs = clock.monotonicMs();
    await takesFullCut();
    return !(await takesFullCut());
  });
}

const changes: readonly (readonly [string, () => Promise<unknown>])[] = [
  ["a row in another database", () => other.put(1)],
  ["a row in a new WAL", () => busy.switchWal().then(() => busy.put(1))],
  ["a row in a new WAL of another database", () => other.switchWal().then(() => other.put(1))],
  ["a flush", () => busy.flush()],
  ["an ingested table", () => busy.ingest(1)],
  ["an ingested table in another database", () => other.ingest(1)],
  ["a new MANIFEST", () => busy.rollManifest()],
  ["a reopened database", () => busy.reopen()],
  ["a changed extra file", () => writeFile(note(), "b")],
  ["a longer extra file", () => appendFile(note(), "b")],
  [
    "a replaced extra file",
    () => writeFile(`${note()}2`, "b").then(() => rename(`${note()}2`, note())),
  ],
  ["a removed extra file", () => rm(note())],
];

/** Checks that the log has all rows and the extra file, and no hole at any entry. */
async function expectAllShipped(): Promise<void> {
  expect(await bench.prefixes("db")).toBe(busy.last);
  expect(await bench.prefixes("other")).toBe(other.last);
  const shipped = (await bench.replay()).get("@extra/notes/a");
  const local = await readFile(note(), "utf8").catch(() => undefined);
  expect(shipped && Buffer.from(shipped).toString()).toBe(local);
}

describe.each([false, true])("with separateWal: %s", (separateWal) => {
  test.each(changes)("a barrier after common rounds covers %s", async (_, change) => {
    await enterCommonRounds(separateWal);

    await change();

    expect(await takesFullCut()).toBe(true);
    await expectAllShipped();
  });
});

test("a row is never shipped without an earlier row of another database", async () => {
  await enterCommonRounds();
  const { length } = bench.writer.entries;
  await busy.put(1);
  // Both rows are written after the round has begun, just before it measures the growing WAL.
  fs.before = async (_, path) => {
    if (!/\/db\/\d+\.log$/.test(path)) return;
    fs.before = () => undefined;
    await other.put(1);
    await busy.put(1);
  };

  await bench.barrier();

  expect(bench.writer.entries).toHaveLength(length + 1);
  await expectAllShipped();
});

test.each([
  ["a new extra file", () => writeFile(`${note()}2`, "b")],
  ["new permissions", () => chmod(note(), 0o600)],
  ["a new database", () => bench.create("third")],
  ["100 ms", async () => void (clock.stoppedAtMs! += 100)],
])("a full cut follows after %s", async (_, change) => {
  await enterCommonRounds();
  expect(await takesFullCut()).toBe(false);

  await change();

  expect(await takesFullCut()).toBe(true);
});
