import { spawn } from "node:child_process";
import { once } from "node:events";
import { setTimeout as sleep } from "node:timers/promises";
import { expect, test } from "@jest/globals";
import { livingStatOf, rocksDbThreadsOf } from "./processes.ts";

test("only a thread of RocksDB that wakes up shows a background job", async () => {
  const program = `process.title = "rocksdb:low"; setInterval(() => console.log(), 10)`;
  const child = spawn(process.execPath, ["-e", program]);
  const pid = child.pid ?? 0;
  const read = (): ReturnType<typeof rocksDbThreadsOf> => rocksDbThreadsOf(() => [pid]);
  try {
    await once(child.stdout.resume(), "data");
    const { switches } = read();
    while (read().switches === switches) await sleep(10);
    child.kill("SIGSTOP");
    while (livingStatOf(pid)?.state !== "T") await sleep(10);
    expect(read().isActive).toBe(false);
    expect(rocksDbThreadsOf(() => [process.pid])).toEqual({ switches: 0, isActive: false });
  } finally {
    child.kill("SIGKILL");
  }
});
