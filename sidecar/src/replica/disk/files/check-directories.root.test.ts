import { spawnSync } from "node:child_process";
import { mkdirSync, mkdtempSync, readdirSync, realpathSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterAll, expect, test } from "@jest/globals";
import { NodeFileSystem } from "../../../base/system/node-file-system.ts";
import { checkDirectories } from "./check-directories.ts";

const root = realpathSync(mkdtempSync(join(tmpdir(), "metamaster-check-")));
const layout = { dataDirectory: join(root, "data"), databases: [], exclude: [] };

afterAll(() => {
  spawnSync("umount", ["--lazy", join(root, "data", "db")]);
  rmSync(root, { recursive: true });
});

test("a bind mount of the same file system is refused, unless it is excluded", async () => {
  mkdirSync(join(root, "elsewhere"));
  const directory = join(root, "data", "db");
  mkdirSync(directory, { recursive: true });
  const mounted = spawnSync("mount", ["--bind", join(root, "elsewhere"), directory]);
  expect(mounted.status).toBe(0);
  await expect(checkDirectories(new NodeFileSystem(), layout)).rejects.toMatchObject({
    code: "CrossDevice",
    message: expect.stringContaining(directory),
    hint: expect.stringContaining("bind mount"),
  });
  expect(readdirSync(directory)).toEqual([]);
  await checkDirectories(new NodeFileSystem(), { ...layout, exclude: ["db"] });
});
