import { mkdtempSync, rmSync } from "node:fs";
import { Server } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterEach, beforeEach, expect, jest, test } from "@jest/globals";
import type { InstanceLock } from "../../base/system/instance-lock.ts";
import { silent } from "../../base/testing/silent-logger.ts";
import { LocalFolders } from "../../replica/disk/files/local-folders.ts";
import { lockDirectory } from "./lock-directory.ts";
import { openSystem } from "./system.ts";

const system = openSystem();
let directory: string;

beforeEach(() => {
  directory = mkdtempSync(join(tmpdir(), "mm-lock-directory-"));
});

afterEach(() => {
  jest.restoreAllMocks();
  rmSync(directory, { recursive: true, force: true });
});

function lock(waitsForOthers = false, logger = silent): Promise<InstanceLock> {
  const folders = new LocalFolders(directory);
  return lockDirectory({ system, logger, folders, waitsForOthers }, new AbortController().signal);
}

test("a second process is refused with the pid of the first", async () => {
  const first = await lock();
  await expect(lock()).rejects.toMatchObject({
    code: "DirectoryInUse",
    message: expect.stringContaining(`is used by process ${process.pid}.`),
  });
  await first.release();
  await (await lock()).release();
});

test("the sidecar of a pod waits until the other process has ended", async () => {
  const first = await lock();
  const warned = Promise.withResolvers<string>();
  const second = lock(true, { ...silent, warn: (_, text) => warned.resolve(text) });
  expect(await Promise.race([warned.promise, second])).toContain("waiting for it to exit");
  await first.release();
  await (await second).release();
});

test("a volume without sockets is refused", async () => {
  // Such a file system can't be mounted without privileges.
  jest.spyOn(Server.prototype, "listen").mockImplementation(function (this: Server) {
    this.emit("error", Object.assign(new Error("not supported"), { code: "EOPNOTSUPP" }));
    return this;
  });
  await expect(lock()).rejects.toMatchObject({
    code: "FileSystemUnsupported",
    message: expect.stringContaining("does not support Unix sockets"),
  });
});
