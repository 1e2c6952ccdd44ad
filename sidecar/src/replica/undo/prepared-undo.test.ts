import { existsSync, readdirSync, rmSync, writeFileSync } from "node:fs";
import { afterEach, beforeEach, expect, test } from "@jest/globals";
import { overriding } from "../../../sim/bugs/patching.ts";
import { CHUNK_BLOCKS, NO_BLOCKS } from "../../log/format/chunks.ts";
import type { Operation } from "../../log/format/entry.ts";
import type { FileSet } from "../../log/format/file-set.ts";
import type { Draft } from "../../log/log-types.ts";
import type { ModelDatabase } from "../ship/testing/model-database.ts";
import { deadline, differences, rowCount, World, type Member } from "../testing/replica-world.ts";
import { prepareUndo, type PreparedUndo } from "./prepared-undo.ts";
import { fileSetAt } from "../restore/file-set-at.ts";

// The simulator's scenario Undo has the crashes and the faults of the network.

let world: World;
let member: Member;
let database: ModelDatabase;
/** 30 rows, of which 10 are in a table that a compaction has replaced since. */
let slot: number;
let oldTable: string;

beforeEach(async () => {
  world = await World.open();
  ({ member, database } = await world.primary());
  const fileSet = await end();
  ({ slot } = fileSet.position);
  oldTable =
    [...fileSet.files.values()].flatMap((file) => ("key" in file ? file.key : []))[0] ?? "";
  await database.put(20);
  await database.flush();
  await database.compact();
  await member.shipper?.finish(deadline());
});
afterEach(() => world.close());

function end(): Promise<FileSet> {
  return fileSetAt(member.deps, { kind: "end" }, deadline());
}

async function append(draft: Partial<Draft>): Promise<number> {
  const whole = {
    kind: "checkpoint",
    operations: [],
    sequences: [],
    more: false,
    ...draft,
  } as const;
  return (await member.writer!.append(whole, deadline())).position.slot;
}

async function prepare(target: number): Promise<PreparedUndo> {
  const deps = { ...member.deps, bodyBytesMax: 2200 };
  return await prepareUndo(
    deps,
    { target: { kind: "slot", slot: target }, current: await end() },
    deadline(),
  );
}

async function commit(prepared: PreparedUndo): Promise<void> {
  await prepared.commit(await end(), append, deadline());
  await prepared.discard();
}

async function trim(): Promise<void> {
  const keys = [oldTable];
  const operation = { type: "trim", fromSlot: 0, throughSlot: -1, executedThrough: -1 } as const;
  const first = await append({ kind: "trim", operations: [{ ...operation, keys }] });
  // After this one the file set no longer knows the key.
  await append({ kind: "trim", operations: [{ ...operation, keys: [], executedThrough: first }] });
}

test.each<[string, string, () => unknown]>([
  ["a slot beyond the end", "TargetNotReached", () => (slot = 999)],
  ["a slot before the first database", "UndoRefused", () => (slot = 0)],
  ["a slot inside a group", "UndoRefused", insideGroup],
  ["a slot without a database of `databases`", "UndoRefused", needsOther],
  ["a table that a trim has named", "TargetTooOld", trim],
  ["a table that the bucket has lost", "TableMissing", () => world.bucket.delete(oldTable, {})],
  ["a damaged table", "TableCorrupt", damage],
  [
    "a full disk",
    "DiskFull",
    () =>
      (member.fs = overriding(member.fs, { space: async () => ({ freeBytes: 9, sizeBytes: 9 }) })),
  ],
])("an undo with %s is refused and changes nothing", async (_what, code, arrange) => {
  await arrange();
  const objects = world.bucket.entries();
  const state = await member.deps.store.read();
  await expect(prepare(slot)).rejects.toMatchObject({ code });
  expect(world.bucket.entries()).toEqual(objects);
  expect(await member.deps.store.read()).toEqual(state);
  expect(existsSync(member.replica.folders.undo)).toBe(false);
});

async function insideGroup(): Promise<void> {
  slot = await append({ more: true });
  await append({});
}

function needsOther(): void {
  member = world.member("a", { databases: ["db", "other"] });
}

async function damage(): Promise<void> {
  const bytes = await world.bucket.get(oldTable, { maxBytes: 1e6 });
  world.bucket.poke(oldTable, new Uint8Array(bytes?.length ?? 0));
}

test.each<[string, string, () => unknown]>([
  ["a trim names a table", "TargetTooOld", trim],
  ["the copy of a MANIFEST changes", "UndoFailed", () => writeFileSync(copiedManifest(), "x")],
  ["the copy of a MANIFEST is lost", "FileNotFound", () => rmSync(copiedManifest())],
])("the old state stays if %s after the download", async (_what, code, arrange) => {
  const prepared = await prepare(slot);
  await arrange();
  await expect(commit(prepared)).rejects.toMatchObject({ code });
  await member.restart();
  expect(await member.reconcile()).not.toHaveProperty("quarantine");
  expect([rowCount(await member.disk()), rowCount(await world.files())]).toEqual([50n, 50n]);
});

function copiedManifest(): string {
  return database.manifestFile.replace(member.directory, member.replica.folders.undo);
}

test("the primary and a standby that was down get the target, and a second undo is refused", async () => {
  const standby = world.member("b");
  await standby.follow();
  await standby.restart();
  await commit(await prepare(slot));
  await member.restart();
  for (const each of [member, standby]) {
    await each.follow();
    expect(each.reconciled).not.toHaveProperty("quarantine");
    expect(differences(await each.disk(), await world.files(slot))).toEqual([]);
  }
  expect((await end()).sequences.get("db")).toBe("30");
  await expect(prepare(slot)).rejects.toMatchObject({ code: "UndoRepeated" });
});

test("a chunk with more patches than one operation can hold goes back too", async () => {
  const content = new Uint8Array(1024);
  const file = { type: "patch", file: "@extra/ring", permissions: 0o600, size: 1024 } as const;
  const operations = Array.from({ length: 300 }, (_, index): Operation => {
    content[2 * index] = 1;
    const patches = [{ offset: 2 * index, bytes: Uint8Array.of(1) }];
    const { digest } = NO_BLOCKS.with(content, 1024 / CHUNK_BLOCKS);
    const change = { index: 0, digest, replaces: false, patches };
    return { ...file, chunkBytes: 1024, creates: index === 0, changes: [change] };
  });
  const target = await append({ operations });
  await append({ operations: [{ type: "remove", file: file.file }] });
  await commit(await prepare(target));
  const standby = world.member("b");
  await standby.follow();
  expect([...((await standby.disk()).get(file.file) ?? [])]).toEqual([...content]);
});

test("the tables of an interrupted download need no bucket and no room again, and others go", async () => {
  const command = new AbortController();
  const onProgress = ({ doneBytes }: { doneBytes: number }): void => {
    if (doneBytes === 0) return;
    command.abort(new Error("Ctrl-C"));
    throw command.signal.reason;
  };
  const input = { target: { kind: "slot", slot }, current: await end(), onProgress } as const;
  const deps = { ...member.deps, bodyBytesMax: 2200 };
  const needed = async (): Promise<number> => {
    const fs = overriding(member.fs, { space: async () => ({ freeBytes: 0, sizeBytes: 9 }) });
    const full = { ...deps, replica: { ...deps.replica, fs } };
    return await prepareUndo(full, input, deadline()).catch((error) => error.details.needed);
  };
  const neededFirst = await needed();
  await expect(prepareUndo(deps, input, command.signal)).rejects.toThrow("Ctrl-C");
  const incoming = `${member.replica.folders.undo}/.metamaster/incoming`;
  writeFileSync(`${incoming}/${"0".repeat(64)}`, "of another target");
  await world.bucket.delete(oldTable, {});
  await prepare(slot);
  expect(readdirSync(incoming)).toHaveLength(1);
  expect(await needed()).toBeLessThan(neededFirst);
});
