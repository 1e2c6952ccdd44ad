import { mkdtemp, rename, rm, truncate, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterEach, beforeEach, expect, test } from "@jest/globals";
import type { FileHandle } from "../../base/file-system.ts";
import { fileError } from "../../base/system/node-file-errors.ts";
import { NodeFileSystem } from "../../base/system/node-file-system.ts";
import { codeOf } from "../../base/testing/error-code.ts";
import { flipped } from "../../rocksdb/testing/table-source.ts";
import { writeBlobFile, writeTable } from "../../rocksdb/testing/table-writer.ts";
import { findTableDamage, type TableDamage } from "./table-damage.ts";

type Hook = () => Promise<void>;

/** Runs hooks between the steps of a check. */
class InterruptedFileSystem extends NodeFileSystem {
  afterOpen: Hook | undefined;
  beforeRead: Hook | undefined;

  override async open(...args: Parameters<NodeFileSystem["open"]>): Promise<FileHandle> {
    const file = await super.open(...args);
    await this.afterOpen?.();
    const read = file.read.bind(file);
    file.read = async (target, position) => {
      await this.beforeRead?.();
      return await read(target, position);
    };
    return file;
  }
}

const table = writeTable();
const blob = writeBlobFile([20]);
let fs: InterruptedFileSystem;
let root: string;
/** The caller may check a link with any name. */
let path: string;

beforeEach(async () => {
  fs = new InterruptedFileSystem();
  root = await mkdtemp(join(tmpdir(), "metamaster-table-damage-"));
  path = join(root, "link");
  await writeFile(path, table);
});

afterEach(() => rm(root, { recursive: true, force: true }));

function find(name = "000001.sst", isBlockBased = true): Promise<TableDamage> {
  return findTableDamage(fs, path, { name, isBlockBased }, new AbortController().signal);
}

test.each<[string, string, Uint8Array, boolean, string[]]>([
  ["an intact table", "000001.sst", table, true, []],
  ["an intact table of LevelDB", "000001.ldb", writeTable({ version: 0 }), false, []],
  ["an intact blob file", "000001.blob", blob, true, []],
  ["a damaged table", "000001.sst", flipped(table, 0, 0), false, ["damage"]],
  ["a damaged blob file", "000001.blob", flipped(blob, 70, 0), false, ["damage"]],
  ["a table without checksums", "000001.sst", writeTable({ checksumType: 0 }), true, ["unchecked"]],
  ["a truncated table", "000001.sst", table.subarray(0, -1), true, ["damage"]],
  ["an empty table", "000001.sst", new Uint8Array(0), true, ["damage"]],
  ["a table of another factory", "000001.sst", Buffer.alloc(100, "other"), false, ["unchecked"]],
])("%s gets its result", async (_what, name, bytes, isBlockBased, fields) => {
  await writeFile(path, bytes);
  expect(Object.keys(await find(name, isBlockBased))).toEqual(fields);
});

test("EIO is damage, and other errors of the disk are thrown", async () => {
  fs.beforeRead = () => Promise.reject(fileError({ code: "EIO" }, "read", path));
  expect(await find()).toEqual({ damage: expect.stringContaining("EIO") });
  fs.beforeRead = () => Promise.reject(fileError({ code: "ENOMEM" }, "read", path));
  expect(await codeOf(find())).toBe("FileSystemFailure");
});

test("a missing file is an error", async () => {
  await rm(path);
  expect(await codeOf(find())).toBe("FileNotFound");
});

test.each(["afterOpen", "beforeRead"] as const)(
  "a table that RocksDB deletes in steps (%s) is missing, not damaged",
  async (hook) => {
    fs[hook] = async () => {
      await rename(path, `${path}.trash`);
      await truncate(`${path}.trash`, 100);
    };
    expect(await codeOf(find())).toBe("FileNotFound");
  },
);

test("a file that changes during the check gets no result", async () => {
  fs.beforeRead = () => writeFile(path, new Uint8Array(table.length + 1));
  expect(await codeOf(find())).toBe("FileChanged");
});
