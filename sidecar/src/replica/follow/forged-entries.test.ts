import { existsSync, statSync } from "node:fs";
import { mkdir, readFile, symlink, writeFile } from "node:fs/promises";
import { afterEach, beforeEach, describe, expect, test } from "@jest/globals";
import type { Operation } from "../../log/format/entry.ts";
import { deadline, World, type Member } from "../testing/replica-world.ts";

let world: World;
beforeEach(async () => {
  world = await World.open();
});
afterEach(() => world.close());

const script = Buffer.from("#!/bin/sh\n");

function write(file: string, permissions = 0o755): Operation {
  return { type: "write", file, permissions, bytes: script };
}

/** An entry that no primary would write, but whose digests are right. */
async function forge(...operations: readonly Operation[]): Promise<void> {
  const forger = world.member("forger");
  await forger.follow();
  const writer = await forger.claim(forger.follower!.seen, forger.follower!.fileSet.epoch + 1);
  await writer.append({ kind: "checkpoint", operations, sequences: [], more: false }, deadline());
}

async function standbyOf(exclude: readonly string[] = []): Promise<Member> {
  const { member } = await world.primary();
  await member.die();
  const standby = world.member("b", { exclude });
  await standby.follow();
  return standby;
}

describe("a follower and a restore refuse a forged entry that writes", () => {
  test.each<[string, string, Operation[]]>([
    ["a database's file of the wrong kind", "ImagePathInvalid", [write("db/000999.sst")]],
    [
      "a database outside, after a valid file",
      "ImagePathInvalid",
      [write("@extra/meta/x"), write("..:bin/CURRENT")],
    ],
  ])("%s", async (_, code, operations) => {
    const standby = await standbyOf();
    await writeFile(`${standby.directory}/notes.txt`, "mine");
    await forge(...operations);
    await expect(standby.catchUp()).rejects.toMatchObject({ code });
    const fresh = world.member("c");
    await expect(fresh.follow()).rejects.toMatchObject({ code });
    for (const { directory } of [standby, fresh]) {
      expect(existsSync(`${directory}/bin`)).toBe(false);
      expect(existsSync(`${directory}/meta`)).toBe(false);
      expect(existsSync(`${directory}/db/000999.sst`)).toBe(false);
    }
    expect(await readFile(`${standby.directory}/notes.txt`, "utf8")).toBe("mine");
    expect(existsSync(`${standby.directory}/db/CURRENT`)).toBe(true);
  });

  test.each<[string, Operation]>([
    ["a file", write("@extra/meta/private/x")],
    ["a directory", { type: "directory", file: "@extra/meta/private/x", permissions: 0o755 }],
    ["a WAL", { type: "append", file: "db/archive/000900.log", offset: 0, bytes: script }],
  ])("%s through a symbolic link", async (_, operation) => {
    const standby = await standbyOf();
    const outside = `${world.root}/outside`;
    await mkdir(`${outside}/x`, { recursive: true });
    await writeFile(`${outside}/x/mine`, "mine");
    await mkdir(`${standby.directory}/meta`);
    await symlink(outside, `${standby.directory}/meta/private`);
    await symlink(outside, `${standby.directory}/db/archive`);
    await forge(operation);
    await expect(standby.catchUp()).rejects.toMatchObject({ code: "PathBlocked" });
    expect(await readFile(`${outside}/x/mine`, "utf8")).toBe("mine");
    expect(existsSync(`${outside}/000900.log`)).toBe(false);
  });
});

test("a follower writes nothing that it excludes, and no set-id bit", async () => {
  const standby = await standbyOf(["notes.txt", "bin"]);
  await writeFile(`${standby.directory}/notes.txt`, "mine");
  await forge(write("@extra/notes.txt"), write("@extra/bin/sh"), write("@extra/tool", 0o6755));
  await standby.catchUp();
  expect(await readFile(`${standby.directory}/notes.txt`, "utf8")).toBe("mine");
  expect(existsSync(`${standby.directory}/bin`)).toBe(false);
  expect(statSync(`${standby.directory}/tool`).mode & 0o7777).toBe(0o755);
});

test("a restore removes no file behind a symbolic link", async () => {
  const standby = await standbyOf();
  const outside = `${world.root}/outside`;
  await mkdir(outside);
  await writeFile(`${outside}/mine`, "mine");
  await mkdir(`${standby.directory}/meta`);
  await symlink(outside, `${standby.directory}/meta/private`);
  await standby.restart();
  await standby.follow().catch(() => undefined);
  expect(await readFile(`${outside}/mine`, "utf8")).toBe("mine");
});
