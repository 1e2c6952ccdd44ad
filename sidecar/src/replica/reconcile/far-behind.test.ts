import { afterEach, beforeEach, expect, test } from "@jest/globals";
import { MetaMasterError } from "../../base/errors.ts";
import { logKey, snapshotKey } from "../../log/format/entry.ts";
import { deadline, World, type Member } from "../testing/replica-world.ts";
import { isFarBehind } from "./far-behind.ts";

let world: World;
let standby: Member;
/** Writes so many entries, and then a snapshot that needs none of them. */
let write: (entries: number) => Promise<void>;

beforeEach(async () => {
  world = await World.open();
  const primary = world.member("a", { baseAfterSlots: 0 });
  await primary.lead();
  const database = await primary.create();
  write = async (entries) => {
    for (let entry = 0; entry < entries; entry++) {
      await database.put(1);
      await primary.barrier();
    }
    await database.flush();
    await primary.checkpoint();
  };
  await write(1);
  standby = world.member("b", { config: { farSlots: 10 } });
  await standby.follow();
});
afterEach(() => world.close());

test.each([
  [3, "Followed"],
  [20, "Restored"],
])("a standby that has missed %i entries starts as %s", async (entries, how) => {
  await standby.restart();
  await write(entries);
  await standby.follow();
  expect(standby.reconciled).toMatchObject({ how });
  expect(standby.reconciled).not.toHaveProperty("quarantine");
  expect(await world.differencesFromLog(standby)).toEqual([]);
});

test("a standby follows the log if the newest snapshot is damaged", async () => {
  await standby.restart();
  await write(20);
  const newest = (await world.snapshots.list(deadline())).at(-1)!;
  world.bucket.poke(snapshotKey(newest), Buffer.from("damaged"));
  expect(await standby.reconcile()).toMatchObject({ how: "Followed" });
});

test("a standby at the end of the log ignores a snapshot that the log has not reached", async () => {
  const end = standby.follower!.seen;
  await standby.restart();
  await write(20);
  for (const { position } of await world.entries()) {
    if (position.slot > end.slot) await world.bucket.delete(logKey(position.slot), {});
  }
  expect(await standby.reconcile()).toMatchObject({ how: "Followed", fileSet: { position: end } });
});

test("a snapshot in a newer format is refused", async () => {
  const error = new MetaMasterError("FormatTooNew", "It is too new.");
  const snapshots = { list: async () => [100], read: () => Promise.reject(error) };
  const distance = { slot: 1, farSlots: 10 };
  await expect(isFarBehind(world.reader(), snapshots, distance, deadline())).rejects.toBe(error);
});
