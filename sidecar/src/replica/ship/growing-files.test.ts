import { appendFileSync } from "node:fs";
import {
  appendFile,
  open as openFile,
  readFile,
  rename,
  truncate,
  writeFile,
} from "node:fs/promises";
import { afterEach, expect, test } from "@jest/globals";
import { MIB, type ReadEntry } from "../../formats/entry.ts";
import { GatedBucket } from "./testing/gated-bucket.ts";
import { Bench, type BenchOptions } from "./testing/harness.ts";

let bench: Bench;

async function open(options: BenchOptions = {}): Promise<string> {
  bench = await Bench.open({ extraFiles: ["binlog*"], ...options });
  return `${bench.directory}/binlog.1`;
}

afterEach(async () => {
  await bench.close();
});

/** The operations on extra files in the entries from `slot` on. */
function operationsFrom(slot: number): string[] {
  return bench.writer.entries
    .filter(({ header }) => header.slot >= slot)
    .flatMap(({ operations }: ReadEntry) =>
      operations.flatMap((operation) => {
        if (!("file" in operation) || !operation.file.startsWith("@extra/")) return [];
        const range =
          operation.type === "append" ? ` ${operation.offset}+${operation.bytes.length}` : "";
        return [`${operation.type} ${operation.file.slice("@extra/".length)}${range}`];
      }),
    );
}

/** Ships what was written, and returns the operations on extra files. */
async function ship(): Promise<string[]> {
  const next = bench.writer.position.slot + 1;
  await bench.barrier();
  return operationsFrom(next);
}

async function expectShipped(name: string, content: string): Promise<void> {
  const files = await bench.replay();
  expect(Buffer.from(files.get(`@extra/${name}`) ?? []).toString()).toBe(content);
}

test("only the new bytes of a file that grows are shipped, with the rows of the same cut", async () => {
  const binlog = await open();
  const database = await bench.create();
  await writeFile(binlog, "a".repeat(300_000));
  bench.start();
  await ship();
  await appendFile(binlog, "b");
  // Its content was an object of its own until now.
  expect(await ship()).toEqual(["remove binlog.1", "append binlog.1 0+300001"]);
  await appendFile(binlog, "cc");
  await database.put(1);
  const entries = bench.writer.entries.length;
  expect(await ship()).toEqual(["append binlog.1 300001+2"]);
  expect(bench.writer.entries).toHaveLength(entries + 1);
  expect(bench.writer.entries.at(-1)?.operations).toHaveLength(2);
  await expectShipped("binlog.1", `${"a".repeat(300_000)}bcc`);
});

test("a file is shipped whole if its earlier bytes changed, it was truncated, or it is another one", async () => {
  const binlog = await open();
  await bench.create();
  bench.start();
  await writeFile(binlog, "head");
  await ship();
  await appendFile(binlog, " 1");
  expect(await ship()).toEqual(["remove binlog.1", "append binlog.1 0+6"]);

  const handle = await openFile(binlog, "r+");
  await handle.write("H", 0);
  await handle.close();
  await appendFile(binlog, " 2");
  expect(await ship()).toEqual(["remove binlog.1", "write binlog.1"]);
  await expectShipped("binlog.1", "Head 1 2");

  await appendFile(binlog, " 3");
  expect(await ship()).toEqual(["remove binlog.1", "append binlog.1 0+10"]);
  await writeFile(binlog, "Head");
  expect(await ship()).toEqual(["remove binlog.1", "write binlog.1"]);

  await appendFile(binlog, " 4");
  await ship();
  // In one step: a round may begin at any time.
  await writeFile(`${bench.directory}/new`, "Tail 4 5");
  await rename(`${bench.directory}/new`, binlog);
  expect(await ship()).toEqual(["remove binlog.1", "write binlog.1"]);
  await expectShipped("binlog.1", "Tail 4 5");
});

test("a change in the middle of a large file is shipped after the next checkpoint", async () => {
  const binlog = await open();
  await bench.create();
  bench.start();
  await writeFile(binlog, "a".repeat(3 * MIB));
  await ship();
  await appendFile(binlog, "b");
  await ship();
  const handle = await openFile(binlog, "r+");
  await handle.write("M", MIB);
  await handle.close();
  await appendFile(binlog, "c");
  expect(await ship()).toEqual([`append binlog.1 ${3 * MIB + 1}+1`]);
  await bench.checkpoint();
  expect(await ship()).toEqual(["remove binlog.1", "table binlog.1"]);
  await expectShipped("binlog.1", `${"a".repeat(MIB)}M${"a".repeat(2 * MIB - 1)}bc`);
});

test.each(["beforeRestart", "finish"] as const)("and by `%s`", async (end) => {
  const binlog = await open();
  await bench.create();
  bench.start();
  await writeFile(binlog, "a".repeat(3 * MIB));
  await ship();
  await appendFile(binlog, "b");
  await ship();
  const handle = await openFile(binlog, "r+");
  await handle.write("M", MIB);
  await handle.close();
  await appendFile(binlog, "c");
  await bench.shipper[end](AbortSignal.timeout(60_000));
  await expectShipped("binlog.1", `${"a".repeat(MIB)}M${"a".repeat(2 * MIB - 1)}bc`);
});

test("the next epoch ships only new bytes if the disk equals the image", async () => {
  const binlog = await open();
  await bench.create();
  bench.start();
  await writeFile(binlog, "a");
  await ship();
  await appendFile(binlog, "b");
  await ship();
  await bench.die();
  bench.restart();
  await bench.shipper.diskEqualsImage();
  await appendFile(binlog, "c");
  bench.start();
  expect(await ship()).toEqual(["append binlog.1 2+1"]);
  await bench.die();
  bench.restart();
  bench.start();
  // It may differ from the image.
  expect(await ship()).toEqual(["remove binlog.1", "write binlog.1"]);
});

test("the base of a file that grows is stored in parts, and most of them are kept", async () => {
  const binlog = await open({ config: { baseAfterSlots: 1 } });
  await bench.create();
  bench.start();
  await writeFile(binlog, "a");
  await ship();
  const sizes: (number[] | undefined)[] = [];
  for (const bytes of [9999, 1000, 100, 100, 3000]) {
    for (let half = 0; half < 2; half++) {
      await appendFile(binlog, "b".repeat(bytes / 2));
      await ship();
    }
    await bench.checkpoint();
    const file = bench.snapshots.at(-1)?.files.get("@extra/binlog.1");
    const parts = file?.kind === "append" ? file.base?.parts : undefined;
    sizes.push(parts?.map(({ size }) => size));
  }
  expect(sizes).toEqual([[9999], [9999, 1000], [9999, 1000, 100], [9999, 1000, 200], [9999, 4200]]);
});

test("a new file to which the master appends all the time is shipped", async () => {
  const binlog = await open();
  await bench.create();
  bench.start();
  await ship();
  const over = new AbortController();
  appendFileSync(binlog, "a".repeat(10 * MIB));
  const writing = (async () => {
    for (let n = 0; !over.signal.aborted && n < 2000; n++) {
      appendFileSync(binlog, `${n}\n`);
      await new Promise((resolve) => setTimeout(resolve, 3));
    }
  })();
  try {
    expect(await ship()).toContainEqual(expect.stringContaining("append binlog.1 0+"));
  } finally {
    over.abort();
    await writing;
  }
  await ship();
  await expectShipped("binlog.1", await readFile(binlog, "utf8"));
});

test("a file that is truncated while tables are uploaded leads to another cut", async () => {
  const bucket = new GatedBucket();
  const binlog = await open({ bucket });
  const other = `${bench.directory}/binlog.2`;
  const database = await bench.create();
  await writeFile(binlog, "a");
  await writeFile(other, "other");
  bench.start();
  await ship();
  /** Resolves once a round uploads a new table. */
  const uploading = async (): Promise<void> => {
    const { waiting } = bucket;
    await database.ingest();
    await bench.until(() => bucket.waiting > waiting);
  };
  bucket.shut();
  await uploading();
  await appendFile(binlog, "b");
  await appendFile(other, " grows");
  bucket.open();
  bucket.shut();
  await uploading();
  await truncate(other, 2);
  bucket.open();
  await ship();
  await expectShipped("binlog.1", "ab");
  await expectShipped("binlog.2", "ot");
});
