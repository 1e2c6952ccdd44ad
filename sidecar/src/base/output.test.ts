import { execFileSync } from "node:child_process";
import { closeSync, constants, mkdtempSync, openSync, rmSync } from "node:fs";
import { Socket } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { expect, test } from "@jest/globals";
import { Output } from "./output.ts";

test("a reader that pauses gets each line in order or finds it counted, and ours still fit", async () => {
  const folder = mkdtempSync(join(tmpdir(), "mm-output-"));
  const path = join(folder, "pipe");
  execFileSync("mkfifo", [path]);
  const reader = openSync(path, constants.O_RDONLY | constants.O_NONBLOCK);
  const writer = openSync(path, constants.O_WRONLY | constants.O_NONBLOCK);
  rmSync(folder, { recursive: true });
  const output = new Output(() => writer);
  const lines = Array.from({ length: 3000 }, (_, index) => `${`${index}`.padEnd(1000)}\n`);
  for (const line of lines) {
    output.write(line, "master");
    await output.untilRoom();
  }
  output.write("ours\n");
  const reading = new Socket({ fd: reader, writable: false }).toArray();
  await output.flush(60_000);
  closeSync(writer);
  const { master, sidecar } = output.dropped;
  expect([master > 0, sidecar]).toEqual([true, 0]);
  const expected = `${lines.slice(0, -master).join("")}ours\n`;
  expect(Buffer.concat(await reading).toString() === expected).toBe(true);
});
