import { execFileSync } from "node:child_process";
import { closeSync, mkdtempSync, openSync, rmSync } from "node:fs";
import { open, readdir } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { expect, test } from "@jest/globals";
import { limitSync } from "./sync-limit.ts";

test("other file calls complete while any number of syncs hang", async () => {
  const root = mkdtempSync(join(tmpdir(), "metamaster-syncs-"));
  const pipe = join(root, "pipe");
  execFileSync("mkfifo", [pipe]);
  // Opening a pipe that has no writer blocks a thread of the pool, as a hanging fsync does.
  const hang = async (): Promise<void> => await (await open(pipe, "r")).close();
  const syncs = Array.from({ length: 10 }, () => limitSync(hang));

  try {
    await new Promise((resolve) => setImmediate(resolve));
    expect(await readdir(root)).toEqual(["pipe"]);
  } finally {
    const writer = openSync(pipe, "r+");
    await Promise.all(syncs);
    closeSync(writer);
    rmSync(root, { recursive: true });
  }
});
