import { cpSync, mkdirSync, mkdtempSync, rmSync, statSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterEach, beforeEach, expect, test } from "@jest/globals";
import { NodeFileSystem } from "../../base/system/node-file-system.ts";
import { NamingFile } from "./naming-file.ts";

const id = "c".repeat(32);
const hello = { cluster: "u", epoch: 1, member: "b", nonce: "n", node: "m", tail: id, secret: id };
const naming = { to: { address: "a:1", fingerprint: "f" }, connection: id, hello };
const fs = new NodeFileSystem();
let root: string;
let folder: string;

beforeEach(async () => {
  root = mkdtempSync(join(tmpdir(), "metamaster-naming-"));
  folder = join(root, "original");
  mkdirSync(folder);
  await new NamingFile(fs, folder, "boot").write(naming);
});

afterEach(() => rmSync(root, { recursive: true }));

const read = (from = folder, bootId = "boot") => new NamingFile(fs, from, bootId).read();

test("the next process reads the naming, and no other user can", async () => {
  expect(await read()).toEqual(naming);
  expect(statSync(join(folder, "naming.json")).mode & 0o077).toBe(0);
});

test("it is not valid after a reboot, or in a copy of the folder", async () => {
  cpSync(folder, join(root, "copy"), { recursive: true });
  expect([await read(folder, "next boot"), await read(join(root, "copy"))]).toEqual([
    undefined,
    undefined,
  ]);
});

test.each(["", "{", "[]", "x".repeat(100_000)])(
  "a damaged file is no naming (%#)",
  async (text) => {
    writeFileSync(join(folder, "naming.json"), text);
    expect(await read()).toBeUndefined();
  },
);

test("the naming of another boot is removed too, because the volume may return there", async () => {
  const elsewhere = new NamingFile(fs, folder, "other machine");
  await elsewhere.read();
  await elsewhere.remove();
  expect(await read()).toBeUndefined();
});

test("a process that hasn't read it still removes it", async () => {
  await new NamingFile(fs, folder, "boot").remove();
  expect(await read()).toBeUndefined();
});
