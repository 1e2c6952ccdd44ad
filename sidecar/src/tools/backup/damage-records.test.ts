import { afterEach, beforeEach, expect, test } from "@jest/globals";
import { MetaMasterError } from "../../base/errors.ts";
import { WrappedBucket } from "../../bucket/wrapped-bucket.ts";
import { partsIn } from "../../replica/restore/backup-store.ts";
import { deadline } from "../../replica/testing/replica-world.ts";
import { recordDamage, recordDamageAndRethrow } from "./damage-records.ts";
import { BackupWorld } from "./testing/backup-world.ts";

let backups: BackupWorld;
beforeEach(async () => {
  backups = await BackupWorld.open();
  await backups.create();
});
afterEach(() => backups.world.close());

test("whichever object a restore finds damaged, the next backup repairs it", async () => {
  const snapshot = await (await backups.store()).load("latest", deadline());
  expect(partsIn(snapshot).length).toBeGreaterThan(1);
  for (const { key } of partsIn(snapshot)) {
    backups.rot(key);
    await expect(
      backups.restore(snapshot).catch(recordDamageAndRethrow(backups.target, deadline())),
    ).rejects.toMatchObject({ code: "BackupDamaged" });
    expect((await backups.create()).repaired).toEqual([key]);
    expect(backups.keys("damaged/")).toEqual([]);
  }
  await backups.expectIntact();
});

test("a command that may not write asks for `backup create --verify`", async () => {
  const readOnly = new WrappedBucket(backups.target, () =>
    Promise.reject(new MetaMasterError("BucketAccessDenied", "read-only")),
  );
  const advice = await recordDamage(readOnly, backups.keys("tables/"), deadline());
  expect(advice).toContain("metamaster backup create --verify");
});
