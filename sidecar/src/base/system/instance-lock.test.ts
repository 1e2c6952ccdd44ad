import { spawn, type ChildProcess } from "node:child_process";
import { mkdirSync, mkdtempSync, readdirSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterEach, beforeEach, expect, jest, test } from "@jest/globals";
import { probeLock, InstanceLock, untilUnlocked } from "./instance-lock.ts";

const never = new AbortController().signal;
let folder: string;
const children: ChildProcess[] = [];

beforeEach(() => {
  folder = mkdtempSync(join(tmpdir(), "mm-instance-lock-"));
});

afterEach(() => {
  for (const child of children.splice(0)) child.kill("SIGKILL");
  rmSync(folder, { recursive: true, force: true });
});

async function claimed(nonce: string, directory = folder): Promise<InstanceLock> {
  const instanceLock = await InstanceLock.acquire(directory, nonce);
  if (typeof instanceLock === "string") throw new Error(instanceLock);
  return instanceLock;
}

/** Another process that has the lock. */
async function otherProcess(): Promise<ChildProcess> {
  const script = `require("node:net").createServer().listen(${JSON.stringify(join(folder, "alive"))}, () => console.log("there"))`;
  const child = spawn(process.execPath, ["-e", script], { stdio: ["ignore", "pipe", "inherit"] });
  children.push(child);
  await new Promise((resolve) => child.stdout?.once("data", resolve));
  return child;
}

test("a second process gets the lock only after the first has released it", async () => {
  const one = await claimed("1");
  expect(await InstanceLock.acquire(folder, "2")).toBe("taken");
  expect(await probeLock(folder)).toBe(true);
  const absent = untilUnlocked(folder, never);
  await one.release();
  await absent;
  expect(await probeLock(folder)).toBe(false);
  await (await claimed("2")).release();
  expect(readdirSync(folder)).toEqual([]);
});

test("a suspended process keeps the lock, and a killed one loses it", async () => {
  const child = await otherProcess();
  child.kill("SIGSTOP");
  expect(await InstanceLock.acquire(folder, "1")).toBe("taken");
  const absent = untilUnlocked(folder, never);
  child.kill("SIGKILL");
  await absent;
  await (await claimed("1")).release();
  expect(readdirSync(folder)).toEqual([]);
});

test("waiting for the lock can be aborted", async () => {
  const one = await claimed("1");
  const stop = new AbortController();
  const waiting = untilUnlocked(folder, stop.signal);
  stop.abort(new Error("enough"));
  await expect(waiting).rejects.toThrow("enough");
  await one.release();
});

test("waiting for the lock can be aborted while it connects to the holder", async () => {
  await otherProcess();
  const stop = new AbortController();
  // The abort comes right after the check that precedes the connection.
  jest
    .spyOn(stop.signal, "throwIfAborted")
    .mockImplementationOnce(() => stop.abort(new Error("enough")));
  await expect(untilUnlocked(folder, stop.signal)).rejects.toThrow("enough");
});

test("at most one of many gets the lock at the same moment, and a later one gets it for sure", async () => {
  const child = await otherProcess();
  child.kill("SIGKILL");
  await new Promise((resolve) => child.once("exit", resolve));
  const all = await Promise.all(
    Array.from({ length: 20 }, async (_, index) => await InstanceLock.acquire(folder, `${index}`)),
  );
  const holders = all.filter((each) => typeof each !== "string");
  expect(holders.length).toBeLessThan(2);
  expect(await probeLock(folder)).toBe(holders.length === 1);
  for (const each of holders) await each.release();
  await (await claimed("20")).release();
  expect(readdirSync(folder)).toEqual([]);
});

test("the directory may have a long path and hold other files, but it must exist", async () => {
  const deep = join(folder, "x".repeat(200));
  mkdirSync(deep);
  writeFileSync(join(deep, "alive"), "");
  const instanceLock = await claimed("1", deep);
  expect(await probeLock(deep)).toBe(true);
  await instanceLock.release();
  await expect(probeLock(join(folder, "none"))).rejects.toMatchObject({ code: "FileNotFound" });
});
