import { afterEach, beforeEach, describe, expect, test } from "@jest/globals";
import { codeOf } from "../../base/testing/error-code.ts";
import { logKey } from "../../log/format/entry.ts";
import { oldestSlotNeeded } from "../../log/format/mutable-file-set.ts";
import type { ModelDatabase } from "../ship/testing/model-database.ts";
import { deadline, rowCount, World, type Member } from "../testing/replica-world.ts";

describe("a standby that was away until the log was trimmed", () => {
  let world: World;
  let standby: Member;
  beforeEach(async () => {
    world = await World.open();
    standby = world.member("b");
  });
  afterEach(() => world.close());

  async function lead(name: string): Promise<{ member: Member; database: ModelDatabase }> {
    const member = world.member(name);
    await member.lead();
    const database = await member.create();
    return { member, database };
  }

  /** The newest snapshot. */
  async function newest() {
    const slots = await world.snapshots.list(deadline());
    return (await world.snapshots.read(slots.at(-1)!, deadline()))!;
  }

  test("restores the newest snapshot if a table is missing but its entry exists", async () => {
    const { member, database } = await lead("a");
    await member.checkpoint();
    await standby.follow();
    for (let round = 0; round < 2; round++) {
      await database.put(10);
      await database.flush();
      await member.checkpoint();
    }
    await database.compact();
    await member.checkpoint();
    const kept = await newest();
    // The MANIFEST needs all slots. Only unused tables are deleted.
    expect(oldestSlotNeeded(kept)).toBeLessThanOrEqual(standby.follower!.seen.slot + 1);
    expect(kept.garbage.size).toBeGreaterThan(0);
    for (const key of kept.garbage.keys()) await world.bucket.delete(key, {});
    expect(await codeOf(standby.catchUp())).toBe("TableMissing");
    expect(await standby.reconcile()).toMatchObject({ state: "Following", how: "Restored" });
    await standby.follow();
    expect(rowCount(await standby.disk())).toBe(20n);
    await member.die();
  });

  test("restores the newest snapshot if its last entry is a claim, which is never deleted", async () => {
    const first = await lead("a");
    await first.database.put(10);
    await first.member.checkpoint();
    await first.member.die();
    await standby.follow();
    const next = world.member("c");
    await next.lead();
    // It reads the claim, then stops.
    await standby.catchUp();
    await standby.follower!.save();
    const at = standby.follower!.seen.slot;
    expect((await world.entries())[at]!.header.kind).toBe("claim");
    const database = await next.create();
    await database.put(5);
    await next.checkpoint();
    await next.die();
    const last = world.member("d");
    await last.lead();
    await last.create();
    await last.checkpoint();
    const kept = await newest();
    const oldest = Math.min(oldestSlotNeeded(kept), kept.position.slot);
    expect(oldest).toBeGreaterThan(at + 1);
    for (const { header } of await world.entries()) {
      if (header.kind !== "claim" && header.slot < oldest) {
        await world.bucket.delete(logKey(header.slot), {});
      }
    }
    await standby.restart();
    expect(await standby.reconcile()).toMatchObject({ how: "Followed" });
    expect(await codeOf(standby.follow())).toBe("TrimmedAway");
    expect(await standby.reconcile()).toMatchObject({ state: "Following", how: "Restored" });
    await standby.follow();
    await last.die();
  });
});
