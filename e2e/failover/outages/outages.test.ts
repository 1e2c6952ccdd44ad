import { execFile } from "node:child_process";
import { promisify } from "node:util";
import { expect, test } from "@jest/globals";

const MAIN = new URL("main.ts", import.meta.url).pathname;

// `make outages` runs every fault.
test("Kvrocks serves from the standby after the primary's disk has failed", async () => {
  const { stdout } = await promisify(execFile)(process.execPath, [MAIN, "--only=EIO"]);
  expect(stdout).toMatch(/^the disk answers EIO: beta serves/m);
}, 600_000);
