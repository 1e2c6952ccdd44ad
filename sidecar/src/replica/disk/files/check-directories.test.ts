import { mkdirSync, mkdtempSync, readdirSync, realpathSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterEach, beforeEach, expect, test } from "@jest/globals";
import { fileError } from "../../../base/system/node-file-errors.ts";
import { NodeFileSystem } from "../../../base/system/node-file-system.ts";
import type { Layout } from "./layout.ts";
import { checkDirectories } from "./check-directories.ts";

let root: string;
let layout: Layout;

beforeEach(() => {
  root = realpathSync(mkdtempSync(join(tmpdir(), "metamaster-check-")));
  layout = { dataDirectory: join(root, "data"), databases: [], exclude: [] };
  mkdirSync(join(root, "data", "db"), { recursive: true });
});

afterEach(() => {
  rmSync(root, { recursive: true });
});

/** A file system on which `name` fails with `errno`. */
function failing(name: "link" | "rename" | "syncDirectory", errno: string): NodeFileSystem {
  const fail = (): Promise<never> =>
    Promise.reject(fileError(Object.assign(new Error(errno), { code: errno }), name, root));
  return Object.assign(new NodeFileSystem(), { [name]: fail });
}

test("directories of one volume pass and keep their files, whether the database exists or not", async () => {
  writeFileSync(join(root, "data", "db", "CURRENT"), "x");
  await checkDirectories(new NodeFileSystem(), layout);
  expect(readdirSync(join(root, "data", "db"))).toEqual(["CURRENT"]);
  expect(readdirSync(join(root, "data"))).toEqual([".metamaster", "db"]);
  expect(readdirSync(join(root, "data", ".metamaster", "links"))).toEqual([]);
  rmSync(join(root, "data", "db"), { recursive: true });
  await checkDirectories(new NodeFileSystem(), layout);
  expect(readdirSync(join(root, "data"))).toEqual([".metamaster"]);
});

test.each([
  ["link", "ENOTSUP", "hard link"],
  ["link", "EPERM", "hard link"],
  ["syncDirectory", "EINVAL", "sync of a directory"],
] as const)("a file system whose %s fails with %s is refused", async (call, errno, named) => {
  await expect(checkDirectories(failing(call, errno), layout)).rejects.toMatchObject({
    code: "FileSystemUnsupported",
    message: expect.stringContaining(named),
  });
});

test("files of a master that this process may not link are reported, and retried", async () => {
  writeFileSync(join(root, "data", "db", "CURRENT"), "x");
  await expect(checkDirectories(failing("link", "EPERM"), layout)).rejects.toMatchObject({
    code: "FileDenied",
    message: expect.stringContaining("CURRENT"),
  });
});

test("a full disk is no reason to halt", async () => {
  await expect(checkDirectories(failing("rename", "ENOSPC"), layout)).rejects.toMatchObject({
    code: "DiskFull",
  });
});
