import { spawn } from "node:child_process";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterAll, expect, test } from "@jest/globals";
import { InstanceLock } from "./instance-lock.ts";

const folder = mkdtempSync(join(tmpdir(), "mm-instance-lock-"));
afterAll(() => rmSync(folder, { recursive: true, force: true }));

test("the lock works across PID and network namespaces", async () => {
  const one = await InstanceLock.acquire(folder, "1");
  if (typeof one === "string") throw new Error(one);
  const script = `
    const { connect } = require("node:net");
    connect(${JSON.stringify(join(folder, "1"))}, () => process.exit(7)).on("error", () => process.exit(8));`;
  const child = spawn("unshare", ["--pid", "--fork", "--net", process.execPath, "-e", script], {
    stdio: "inherit",
  });
  expect(await new Promise((resolve) => child.once("exit", resolve))).toBe(7);
  await one.release();
});
