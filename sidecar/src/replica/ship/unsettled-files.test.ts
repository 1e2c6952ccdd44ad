import { appendFile, open, writeFile } from "node:fs/promises";
import { setTimeout as sleep } from "node:timers/promises";
import { afterEach, expect, test } from "@jest/globals";
import { NodeFileSystem } from "../../base/system/node-file-system.ts";
import { barriersOnly } from "./testing/barriers-only.ts";
import { CoarseFileSystem } from "./testing/coarse-file-system.ts";
import { Bench } from "./testing/harness.ts";
import type { FileCall } from "./testing/hooked-file-system.ts";

let bench: Bench;
let fs: CoarseFileSystem;

afterEach(async () => {
  await bench.close();
});

/** A primary with an extra file. It ships only when a barrier waits. */
async function start(content: string): Promise<string> {
  fs = new CoarseFileSystem(new NodeFileSystem());
  bench = await Bench.open({ fs, config: barriersOnly });
  await bench.create();
  const note = `${bench.directory}/note`;
  await writeFile(note, content);
  bench.start();
  await bench.barrier();
  return note;
}

/** Changes a byte in place, so that the size stays the same. */
async function change(path: string, position: number): Promise<void> {
  const file = await open(path, "r+");
  await file.write("X", position);
  await file.close();
}

async function shipped(): Promise<string> {
  return Buffer.from((await bench.replay()).get("@extra/note") ?? []).toString();
}

test.each([
  ["small", 10],
  ["large", 300_000],
])(
  "a barrier covers a %s extra file that changed twice without a new modification time",
  async (_, size) => {
    const note = await start("a".repeat(size));
    for (let position = 0; position < 5; position++) {
      await change(note, position);
      await bench.barrier();
      expect(await shipped()).toBe("X".repeat(position + 1).padEnd(size, "a"));
    }
  },
);

test("a barrier covers a growing file that changed in its middle without a new modification time", async () => {
  const note = await start("a".repeat(50_000));
  await appendFile(note, "b");
  await bench.barrier();
  await change(note, 25_000);
  await bench.barrier();
  expect((await shipped())[25_000]).toBe("X");
});

test("an extra file that may have changed is read again by each barrier, but not shipped again", async () => {
  const note = await start("a");
  const { length } = bench.writer.entries;
  const calls: FileCall[] = [];
  fs.before = (call, path) => void (path === note && call !== "stat" && calls.push(call));
  for (let barriers = 1; barriers <= 2; barriers++) {
    await bench.barrier();
    expect(calls.length).toBeLessThanOrEqual(barriers);
  }
  expect(bench.writer.entries).toHaveLength(length);
  // Once the clock has advanced, one last read is enough.
  await sleep(1_100);
  await bench.barrier();
  calls.length = 0;
  await bench.barrier();
  expect(calls).toEqual([]);
});
