import { afterEach, beforeEach, expect, test } from "@jest/globals";
import { snapshotKey } from "../../log/format/entry.ts";
import { deadline, World, type Member } from "../testing/replica-world.ts";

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

test("a running standby that has fallen behind asks to be reconciled", async () => {
  await write(80);
  for (let poll = 0; poll < 3; poll++) await standby.follower!.poll(deadline());
  expect(standby.follower!.isFarBehind).toBe(true);
  expect(await standby.reconcile()).toMatchObject({ how: "Restored" });
  expect(await world.differencesFromLog(standby)).toEqual([]);
});

test("a standby that has not reached the end since its restore keeps following", async () => {
  const reconciled = await standby.reconcile();
  if (reconciled.state !== "Following") throw new Error(reconciled.state);
  standby.follower = standby.localReplica.makeFollower(reconciled.image);
  await write(80);
  await standby.catchUp();
  expect(standby.follower.isFarBehind).toBe(false);
});
