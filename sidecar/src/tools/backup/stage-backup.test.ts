import { afterEach, beforeEach, expect, test } from "@jest/globals";
import { MetaMasterError } from "../../base/errors.ts";
import type { Bucket } from "../../bucket/bucket.ts";
import { WrappedBucket, type CallInfo } from "../../bucket/wrapped-bucket.ts";
import { MIB, type Operation } from "../../log/format/entry.ts";
import type { FileSet } from "../../log/format/file-set.ts";
import type { Snapshot } from "../../log/format/snapshot.ts";
import type { Draft } from "../../log/log-types.ts";
import { isStaged, STAGED_PREFIX } from "../../log/staged.ts";
import { partsIn } from "../../replica/restore/backup-store.ts";
import { fileSetAt } from "../../replica/restore/file-set-at.ts";
import { deadline, differences } from "../../replica/testing/replica-world.ts";
import { prepareUndo, type PreparedUndo } from "../../replica/undo/prepared-undo.ts";
import { readStaged } from "../../replica/undo/staged-backup.ts";
import { usedKeys } from "../../replica/undo/undo-plan.ts";
import { stageBackup } from "./stage-backup.ts";
import { BackupWorld, DAY_MS } from "./testing/backup-world.ts";

/** Its backup has the file numbers and the slots of `running`, with other content. */
let earlier: BackupWorld;
let running: BackupWorld;
let backup: Snapshot;

beforeEach(async () => {
  [earlier, running] = await Promise.all([BackupWorld.open(), BackupWorld.open()]);
  await earlier.database.put(3, 77);
  await earlier.writeExtraFile("large", MIB);
  await earlier.write();
  await earlier.create();
  backup = await (await earlier.store()).load("latest", deadline());
  await running.write();
  await running.write();
});
afterEach(() => Promise.all([earlier.world.close(), running.world.close()]));

function end(): Promise<FileSet> {
  return fileSetAt(running.primary.deps, { kind: "end" }, deadline());
}

async function stage(from = earlier, backups: Bucket = from.target): Promise<Snapshot> {
  const { world, primary } = running;
  const { compression, random, bucket } = world;
  const deps = { replica: primary.replica, backups, compression, random };
  const key = await stageBackup(deps, { backup, current: await end() }, deadline());
  return await readStaged({ bucket, compression }, key, deadline());
}

async function prepare(snapshot: Snapshot): Promise<PreparedUndo> {
  await running.primary.shipper?.finish(deadline());
  const deps = { ...running.primary.deps, bodyBytesMax: 2200 };
  const input = { target: { kind: "backup", snapshot }, current: await end() } as const;
  return await prepareUndo(deps, input, deadline());
}

const append = (draft: Draft) => running.primary.writer!.append(draft, deadline());

async function commit(prepared: PreparedUndo): Promise<void> {
  await prepared.commit(await end(), append, deadline());
  await prepared.discard();
}

async function trim(changes: Partial<Extract<Operation, { type: "trim" }>>): Promise<number> {
  const none = { fromSlot: 0, throughSlot: -1, keys: [], executedThrough: -1 };
  const operations = [{ type: "trim", ...none, ...changes } as const];
  return (await append({ kind: "trim", operations, sequences: [], more: false })).position.slot;
}

const keysOf = (fileSet: FileSet): string[] => partsIn(fileSet).map(({ key }) => key);

test("the backup of an earlier log replaces the files of all members, and the log keeps the old ones", async () => {
  const { world, primary } = running;
  const standby = world.member("b");
  await standby.follow();
  await standby.restart();
  const prepared = await prepare(await stage());
  const before = await primary.disk();
  await commit(prepared);
  await primary.restart();
  const wanted = await earlier.restore(backup);
  for (const each of [primary, standby, world.member("new")]) {
    await each.follow();
    expect(each.reconciled).not.toHaveProperty("quarantine");
    expect(differences(await each.disk(), wanted)).toEqual([]);
  }
  const { lastUndo } = await end();
  expect(lastUndo?.backup?.chain).toBe(backup.position.chain);
  expect(differences(await world.files(lastUndo?.replaced), before)).toEqual([]);
});

test("a backup is not restored twice while the log has its undo, unlike a slot of its number", async () => {
  // Timing decides the length of both logs, and that slot must not be one of the undo.
  while ((await end()).position.slot <= backup.position.slot) await running.write();
  const snapshot = await stage();
  await commit(await prepare(snapshot));
  const deps = { ...running.primary.deps, bodyBytesMax: 2200 };
  const again = async (target: Parameters<typeof prepareUndo>[1]["target"], more = {}) =>
    await prepareUndo(deps, { target, current: { ...(await end()), ...more } }, deadline());
  await expect(again({ kind: "backup", snapshot })).rejects.toMatchObject({ code: "UndoRepeated" });
  await again({ kind: "backup", snapshot }, { trimmedThrough: (await end()).position.slot });
  await again({ kind: "slot", slot: backup.position.slot });
});

test("only what the bucket lacks is copied, and a damaged copy is not used again", async () => {
  await running.create();
  backup = await (await running.store()).load("latest", deadline());
  const [kept, lost] = usedKeys(await end());
  await running.world.bucket.delete(lost!, {});
  const first = keysOf(await stage(running));
  expect(first).toContain(kept);
  expect(first).not.toContain(lost);
  const damaged = first.find(isStaged)!;
  running.rot(damaged, running.world.bucket);
  const second = keysOf(await stage(running));
  expect(first.filter((key) => !second.includes(key))).toEqual([damaged]);
});

test("a damaged backup is refused", async () => {
  earlier.rot(keysOf(backup)[0]!);
  await expect(stage()).rejects.toMatchObject({ code: "BackupDamaged" });
});

test.each(["pending", "executed"])(
  "a copy that a %s trim names is refused, and the next run replaces it",
  async (state) => {
    const snapshot = await stage();
    const prepared = await prepare(snapshot);
    const [key = ""] = usedKeys(snapshot);
    const slot = await trim({ keys: [key] });
    if (state === "executed") {
      await running.world.bucket.delete(key, {});
      await trim({ executedThrough: slot });
    }
    const { position } = await end();
    await expect(commit(prepared)).rejects.toMatchObject({ code: "TargetTooOld" });
    expect((await end()).position).toEqual(position);
    expect(keysOf(await stage())).not.toContain(key);
  },
);

/** The earlier backups, with `before` in front of each request. */
function backupsWith(before: (info: CallInfo) => unknown): Bucket {
  return new WrappedBucket(earlier.target, async (info, call, work) => {
    await before(info);
    return await work(call);
  });
}

test("a backup doesn't expire during its copy, and backups continue", async () => {
  // The marker stays fresh, as it does in a copy that advances.
  const backUpLater = async (): Promise<void> => {
    await earlier.write({ replace: true });
    earlier.clock.advance(2 * DAY_MS);
    for (const key of earlier.keys("runs/")) earlier.target.poke(`${key}.alive`, Buffer.from("\n"));
    await earlier.create();
  };
  let later: Promise<void> | undefined;
  const isRead = ({ key }: CallInfo): boolean => keysOf(backup).includes(key);
  await stage(
    earlier,
    backupsWith((info) => isRead(info) && (later ??= backUpLater().then(backUpLater))),
  );
  expect(await earlier.slots()).toHaveLength(3);
  await backUpLater();
  expect(await earlier.slots()).not.toContain(backup.position.slot);
});

test.each(["BucketFull", "BucketAccessDenied"] as const)(
  "a backup is copied from a store that answers writes with %s",
  async (code) => {
    const refuse = ({ key }: CallInfo): void => {
      if (key.startsWith("runs/")) throw new MetaMasterError(code, "No.");
    };
    await prepare(await stage(earlier, backupsWith(refuse)));
  },
);

async function countStaged(): Promise<number> {
  return (await running.world.bucket.list(STAGED_PREFIX, {})).objects.length;
}

test("a run renews the folder of its copy before it reads anything", async () => {
  let first: Promise<number> | undefined;
  await stage(
    earlier,
    backupsWith(({ key }) => keysOf(backup).includes(key) && (first ??= countStaged())),
  );
  expect(await first).toBe(1);
});

test("the loss of a table that the copy shares with the cluster names the retention", async () => {
  await running.create();
  backup = await (await running.store()).load("latest", deadline());
  const prepared = await prepare(await stage(running));
  const trimmed = { ...(await end()), files: new Map() };
  expect(() => prepared.check(trimmed)).toThrow(
    expect.objectContaining({ hint: expect.stringContaining("Raise `retention.window`") }),
  );
});
