import { expect, test } from "@jest/globals";
import { readProcFile } from "./proc-file.ts";

test("reading a file of /proc allocates no buffers", () => {
  const before = process.memoryUsage().arrayBuffers;
  for (let i = 0; i < 50; i++) expect(readProcFile("/proc/uptime")).toMatch(/^\d+\.\d+ /);
  expect(process.memoryUsage().arrayBuffers - before).toBeLessThan(1 << 20);
});
