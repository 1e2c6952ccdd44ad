import { randomBytes } from "node:crypto";
import { open, rename, stat, truncate, writeFile } from "node:fs/promises";
import { afterEach, beforeEach, expect, test } from "@jest/globals";
import { NodeFileSystem } from "../../base/system/node-file-system.ts";
import { MIB } from "../../log/format/entry.ts";
import { objectsOf } from "../../log/format/mutable-file-set.ts";
import { differences, eventually, World, type Member } from "../testing/replica-world.ts";
import { BucketRepair } from "./bucket-repair.ts";
import { testProblems } from "../../base/testing/test-problems.ts";

let world: World;
let primary: Member;

/** The journal has a chunk in an object, a patched one, and holes. */
beforeEach(async () => {
  world = await World.open();
  primary = world.member("a");
  await primary.lead();
  await (await primary.create()).put(1);
  await writeFile(`${primary.directory}/journal`, randomBytes(MIB));
  await truncate(`${primary.directory}/journal`, 8 * MIB);
  await write(primary, 5 * MIB, "message");
  await primary.checkpoint();
});

afterEach(() => world.close());

async function write({ directory }: Member, offset: number, text: string): Promise<void> {
  const file = await open(`${directory}/journal`, "r+");
  await file.write(text, offset);
  await file.close();
}

async function expectSparseCopy(member: Member): Promise<void> {
  expect(differences(await member.disk(), await primary.disk())).toEqual([]);
  expect((await stat(`${member.directory}/journal`)).blocks * 512).toBeLessThan(2 * MIB);
}

test("a restore and a follower keep the holes", async () => {
  const standby = world.member("b");
  await standby.follow();
  await expectSparseCopy(standby);
  await write(primary, 100, "over the object");
  await write(primary, 20 * MIB, "after another hole");
  await primary.barrier();
  await standby.catchUp();
  await expectSparseCopy(standby);
});

test("a follower gets a copy of a table back after a small file has had its name", async () => {
  const standby = world.member("b");
  await standby.follow();
  const path = `${primary.directory}/000007.sst`;
  const table = randomBytes(MIB);
  for (const content of [table, "small", table]) {
    await writeFile(`${world.root}/new`, content);
    await rename(`${world.root}/new`, path);
    await primary.barrier();
    await standby.catchUp();
    expect((await stat(`${standby.directory}/000007.sst`)).size).toBe(content.length);
  }
});

test("a restore doesn't begin with chunks that don't fit on the disk", async () => {
  const fs = Object.assign(new NodeFileSystem(), {
    space: async () => ({ freeBytes: MIB / 2, sizeBytes: MIB }),
  });
  await expect(world.member("b", { fs }).follow()).rejects.toMatchObject({ code: "DiskFull" });
});

test("a follower that died after it had written in place repairs the file", async () => {
  const standby = world.member("b");
  await standby.follow();
  await write(primary, 100, "applied, but not in the saved state");
  await primary.barrier();
  await standby.catchUp();
  await write(standby, 110, "torn");
  await standby.restart();
  await standby.follow();
  expect(standby.reconciled).toMatchObject({ how: "Repaired" });
  await expectSparseCopy(standby);
});

test("a former primary keeps what it wrote in place in quarantine", async () => {
  const standby = world.member("b");
  await standby.follow();
  await primary.die();
  await write(primary, 3 * MIB, "never shipped");
  await standby.lead();
  await primary.restart();
  await primary.follow();
  const quarantine = primary.reconciled?.state === "Following" && primary.reconciled.quarantine;
  expect(quarantine).toBeTruthy();
  expect(differences(await standby.disk(), await primary.disk())).toEqual([]);
  await expectSparseCopy(primary);
});

test.each([false, true])("a lost chunk is stored again (patched: %s)", async (isPatched) => {
  if (isPatched) await write(primary, 100, "over the object");
  await primary.barrier();
  const [object] = objectsOf(primary.shipper!.fileSet.files.get("@extra/journal")!);
  await world.bucket.delete(object!.key, {});
  const { replica, deps } = primary;
  const repair = new BucketRepair(
    { intervalMs: 20 },
    { replica, snapshots: deps.snapshots, random: world.random, onDiffers: () => undefined },
  );
  const stop = new AbortController();
  const running = repair.of(primary.shipper!, testProblems()).run(stop.signal);
  await eventually(() => repair.lastLoss?.isRepaired === true).finally(() => stop.abort());
  await running;
  const restored = world.member("restored");
  await restored.follow();
  await expectSparseCopy(restored);
});
