import { mkdirSync, mkdtempSync, rmSync, symlinkSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterAll, expect, test } from "@jest/globals";
import { NodeFileSystem } from "../../base/system/node-file-system.ts";
import { isDirectoryBelow } from "./directory-below.ts";

const root = mkdtempSync(join(tmpdir(), "mm-below-"));
mkdirSync(join(root, "a/b"), { recursive: true });
symlinkSync("a", join(root, "link"));

afterAll(() => rmSync(root, { recursive: true }));

test.each([
  [[], true],
  [["a", "b"], true],
  [["a", "missing"], false],
  [["link", "b"], false],
  [[".", "a"], false],
])("%j is a directory without links: %s", async (names, expected) => {
  expect(await isDirectoryBelow(new NodeFileSystem(), root, names)).toBe(expected);
});
