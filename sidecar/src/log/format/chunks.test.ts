import { expect, test } from "@jest/globals";
import { MetaMasterError } from "../../base/errors.ts";
import type { ChunkChange, Operation, PatchOperation, ReadEntry } from "./entry.ts";
import { fileSetFromJson, fileSetToJson } from "./file-set-json.ts";
import { EMPTY_FILE_SET } from "./file-set.ts";
import { MutableFileSet } from "./mutable-file-set.ts";
import { decodeOperations, encodeOperations } from "./operation-codec.ts";

const file = "@extra/journal";
const digest = "ab".repeat(32);
const fail = (reason: string): MetaMasterError => new MetaMasterError("EntryCorrupt", reason);

function patch(fields: Partial<PatchOperation>): PatchOperation {
  const usual = { permissions: 0o600, creates: false, size: 200, chunkBytes: 64, changes: [] };
  return { type: "patch", file, ...usual, ...fields };
}

function stored(index: number, key: string, size = 64): ChunkChange {
  return { index, digest, replaces: true, object: { size, sha256: digest, key }, patches: [] };
}

function patched(index: number, offset: number): ChunkChange {
  return { index, digest, replaces: false, patches: [{ offset, bytes: Buffer.from("abc") }] };
}

const created = patch({
  creates: true,
  changes: [stored(0, "tables/a"), patched(1, 5), stored(2, "tables/b")],
});

function entryOf(slot: number, operations: Operation[]): ReadEntry {
  const writer = { member: "a", nonce: "" };
  const usual = { cluster: "", epoch: 0, previous: "", writer, wallTimeMs: 0, sequences: [] };
  const header = { version: 1, kind: "wal", slot, more: false, ...usual } as const;
  return { header, operations, position: { slot, chain: digest }, size: 0 };
}

/** The file set after `created` in slot 0, and these operations in slot 1. */
function fileSetAfter(...later: Operation[]): MutableFileSet {
  const fileSet = new MutableFileSet(EMPTY_FILE_SET);
  fileSet.push(entryOf(0, [created]));
  fileSet.push(entryOf(1, later));
  return fileSet;
}

test("a patch and a chunked file are read as they were written", async () => {
  const body = Buffer.concat(encodeOperations([created]));
  expect(decodeOperations("wal", body, fail)).toEqual([created]);
  const state = fileSetAfter(patch({ changes: [patched(0, 1)] })).state();
  expect(await fileSetFromJson(JSON.parse(JSON.stringify(fileSetToJson(state))), fail)).toEqual(
    state,
  );
});

test.each<[string, Operation, string[]]>([
  ["a patch on top", patch({ changes: [patched(0, 1)] }), []],
  ["another object", patch({ changes: [stored(0, "tables/c")] }), ["tables/a"]],
  ["a move", patch({ changes: [stored(0, "tables/b"), stored(2, "tables/a")] }), []],
  ["a smaller size", patch({ size: 128 }), ["tables/b"]],
  ["a new file", patch({ creates: true }), ["tables/a", "tables/b"]],
  ["a removal", { type: "remove", file }, ["tables/a", "tables/b"]],
])("after %s, exactly the unused objects are garbage", (_, operation, garbage) => {
  expect([...fileSetAfter(operation).state().garbage.keys()]).toEqual(garbage);
});

test("an invalid entry undoes all its patches of a file", () => {
  const fileSet = fileSetAfter();
  const before = fileSet.state();
  const operations = [0, 1, 2, 62].map((offset) => patch({ changes: [patched(0, offset)] }));
  expect(() => fileSet.push(entryOf(2, operations))).toThrow(/beyond the end/);
  expect(fileSet.state()).toEqual(before);
});

test.each<[string, Partial<PatchOperation>]>([
  ["a missing file", { file: "@extra/other" }],
  ["another chunk size", { chunkBytes: 128 }],
  ["chunks without bytes", { creates: true, chunkBytes: 0 }],
  ["chunks that don't fit into memory", { creates: true, chunkBytes: 2 ** 31 }],
  ["bytes beyond their chunk", { changes: [patched(0, 62)] }],
  ["bytes beyond the file", { changes: [patched(3, 7)] }],
  ["a chunk beyond the file", { changes: [stored(4, "tables/c")] }],
  ["a size that cuts an object", { size: 150 }],
])("a patch of %s is invalid", (_, fields) => {
  expect(() => fileSetAfter(patch(fields))).toThrow(/does not fit the entries before it/);
});
