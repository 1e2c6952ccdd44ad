import { tmpdir } from "node:os";
import { expect, test } from "@jest/globals";
import { NodeFileSystem } from "./node-file-system.ts";

test("timers fire during a loop of file system calls that run in the main thread", async () => {
  const fs = new NodeFileSystem();
  const timer = { hasFired: false };
  setTimeout(() => (timer.hasFired = true), 1);
  for (let calls = 0; calls < 1_000_000 && !timer.hasFired; calls++) await fs.stat(tmpdir());
  expect(timer.hasFired).toBe(true);
});
