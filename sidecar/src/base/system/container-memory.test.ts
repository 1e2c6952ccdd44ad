import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { expect, test } from "@jest/globals";
import { freeContainerBytes } from "./container-memory.ts";

const VERSION_2 = "anon 300\nfile 650\nkernel 20\nkernel_stack 5\nshmem 10\nanon_thp 100\n";
const VERSION_1 = "rss 1\ntotal_cache 650\ntotal_rss 300\ntotal_rss_huge 100\ntotal_shmem 10\n";

test.each([
  ["cgroup v2", 670, { "memory.max": "1000\n", "memory.stat": VERSION_2 }],
  ["cgroup v1", 690, { "memory/memory.limit_in_bytes": "1000\n", "memory/memory.stat": VERSION_1 }],
  ["no limit", Infinity, { "memory.max": "max\n", "memory.stat": VERSION_2 }],
  ["no container", Infinity, {}],
])("the page cache counts as free memory: %s", (_name, expected, files) => {
  const root = mkdtempSync(join(tmpdir(), "cgroup-"));
  mkdirSync(join(root, "memory"));
  for (const [name, text] of Object.entries<string>(files)) writeFileSync(join(root, name), text);
  const free = freeContainerBytes(root);
  rmSync(root, { recursive: true });
  expect(free).toBe(expected);
});
