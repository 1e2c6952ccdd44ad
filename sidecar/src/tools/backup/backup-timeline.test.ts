import { randomBytes } from "node:crypto";
import { writeFileSync } from "node:fs";
import { afterEach, beforeEach, expect, test } from "@jest/globals";
import { CLUSTER_KEY, MIB } from "../../log/format/entry.ts";
import { encodeSnapshot } from "../../log/format/snapshot.ts";
import { backupKey } from "../../replica/restore/backup-id.ts";
import { refusalKey } from "../../replica/restore/backup-store.ts";
import { FaultyBucket } from "../../log/testing/log-harness.ts";
import { deadline } from "../../replica/testing/replica-world.ts";
import { BackupWorld, DAY_MS } from "./testing/backup-world.ts";

const REFUSED = { code: "BackupTimelineRefused" };
let old: BackupWorld;
let all: BackupWorld[];

beforeEach(async () => {
  all = [(old = await BackupWorld.open())];
  // The slots of a recovered cluster are lower.
  await old.write();
});
afterEach(() => Promise.all(all.map(({ world }) => world.close())));

async function recover(): Promise<BackupWorld> {
  all.push(await old.recover(`cafe${all.length}`));
  return all.at(-1)!;
}

const newestId = async () => (await (await old.store()).newest(deadline()))?.id;

test("a recovered cluster continues the backups, and reuses their objects", async () => {
  const content = randomBytes(2 * MIB);
  const store = async ({ primary }: BackupWorld): Promise<void> => {
    writeFileSync(`${primary.directory}/large`, content);
    await primary.checkpoint();
  };
  await store(old);
  const first = await old.create({ name: "before", partBytes: MIB });
  const recovered = await recover();
  await store(recovered);
  const second = await recovered.create({ name: "after", partBytes: MIB });
  expect(second.slot).toBeLessThan(first.slot);
  expect(second.reusedBytes).toBeGreaterThanOrEqual(2 * MIB);
  expect(await old.ids()).toEqual([`1-${first.slot}`, `2-${second.slot}`]);
  const backups = await old.store();
  const found = [
    ...["latest", "after", second.id, "before", first.id].map((each) =>
      backups.load(each, deadline()),
    ),
    ...[second, first].map(({ time }) => backups.loadAt(Date.parse(time!), deadline())),
  ];
  expect((await Promise.all(found)).map(({ cluster }) => cluster).join(" ")).toBe(
    "cafe1 cafe1 cafe1 c0ffee c0ffee cafe1 c0ffee",
  );
  expect((await (await recover()).create()).id).toMatch(/^3-/);
  for (const each of all) await each.expectIntact();
});

test("a copy with another name doesn't continue the backups", async () => {
  await old.create();
  const copy = await recover();
  Object.assign(copy.world.cluster, { name: "staging" });
  await expect(copy.create()).rejects.toMatchObject({ code: "BackupPrefixRefused" });
  expect(await newestId()).toMatch(/^1-/);
});

test("the last backup of a day of an earlier timeline stays until it is deleted", async () => {
  await old.create();
  await old.write({ replace: true });
  const last = await old.create();
  const recovered = await recover();
  for (const _ of [1, 2, 3]) {
    await recovered.write({ replace: true });
    old.clock.advance(400 * DAY_MS);
    await recovered.create();
  }
  expect((await old.ids()).filter((id) => id?.startsWith("1-"))).toEqual([last.id]);
  await old.expectIntact();
  expect((await old.delete(last.id)).freedBytes).toBeGreaterThan(0);
  await recovered.expectIntact();
});

test("of two recovered clusters only one continues, even if both run at once", async () => {
  await old.create();
  const one = await recover();
  const two = await recover();
  const target = new FaultyBucket(old.target);
  let id: string | undefined;
  target.gate = (call, key) =>
    call === "putIfAbsent" && key === "timelines/2"
      ? one.create({ name: "x" }).then((created) => void ({ id } = created))
      : undefined;
  await expect(two.create({ target })).rejects.toMatchObject(REFUSED);
  await old.target.delete("timelines/2", {});
  await expect(two.create()).rejects.toMatchObject(REFUSED);
  expect(await newestId()).toBe(id);
});

test("the earlier cluster is refused, also in the middle of a run, until the copy's backups are deleted", async () => {
  await old.create();
  const copy = await recover();
  await old.write();
  const target = new FaultyBucket(old.target);
  let created: Promise<unknown> | undefined;
  target.gate = async (call) =>
    void (call === "put" && (await (created ??= copy.create({ name: "x" }))));
  await expect(old.create({ target })).rejects.toMatchObject(REFUSED);
  await expect(old.create()).rejects.toMatchObject(REFUSED);
  const named = (await newestId())!;
  await copy.write();
  const { id } = await copy.create();
  await old.target.delete(old.keys("snapshots/2-")[0]!, {});
  await expect(old.delete(id)).rejects.toThrow("left with only named backups, such as x");
  expect(await old.delete("x")).toMatchObject({ id: named });
  await old.delete(id);
  expect((await old.create()).id).toBe(await newestId());
  await old.expectIntact();
});

test("a recovered cluster is refused if the earlier one has made a backup since", async () => {
  const { slot } = await old.create();
  const recovered = await recover();
  await old.write();
  const { id } = await old.create();
  const hint = expect.stringMatching(/^To keep .* new prefix .* recover again, which discards/);
  await expect(recovered.create()).rejects.toMatchObject({ ...REFUSED, hint });
  await recovered.create({ target: old.newBucket() });
  await old.delete(id);
  // This one has no newer writes.
  await old.create({ slot, name: "again" });
  expect((await recovered.create()).id).toMatch(/^2-/);
});

test.each(["tables/", "snapshots/"])(
  "a recovery that is abandoned before it writes to %s blocks no cluster",
  async (folder) => {
    await old.create();
    const target = new FaultyBucket(old.target);
    target.fate = (call, key) =>
      call.startsWith("put") && key.startsWith(folder) ? "failed" : "right";
    await expect((await recover()).create({ target })).rejects.toThrow();
    await old.write();
    await old.create();
    const { id } = await (await recover()).create();
    expect(await newestId()).toBe(id);
  },
);

test("a recovered cluster writes a lost cluster.json again, and has timeline 1 in an empty prefix", async () => {
  await old.create();
  const recovered = await recover();
  await recovered.create();
  await old.target.delete(CLUSTER_KEY, {});
  await recovered.create();
  expect((await old.verify()).backups).toMatchObject([{ isIntact: true }, { isIntact: true }]);
  expect((await recovered.create({ target: old.newBucket() })).id).toMatch(/^1-/);
});

/** Each lets one cluster store a backup first, and returns the cluster that is then refused. */
const conflicts: Readonly<Record<string, () => Promise<BackupWorld>>> = {
  "the old cluster returns before the recovered one has a backup": async () => {
    const recovered = await recover();
    await old.write();
    await old.create();
    return recovered;
  },
  "a test cluster stores a backup before the original does": async () => {
    await (await recover()).create();
    return old;
  },
  "two clusters are recovered from the same backups": async () => {
    const one = await recover();
    const two = await recover();
    await one.create();
    return two;
  },
};

test.each(Object.entries(conflicts))(
  "`latest` and a time are refused with the candidates if %s",
  async (_, conflict) => {
    const first = await old.create();
    await expect((await conflict()).create()).rejects.toMatchObject(REFUSED);

    const backups = await old.store();
    const newest = (await newestId())!;
    const candidates = newest.startsWith("1-") ? newest : `${first.id} ${newest}`;
    const ambiguous = { code: "TargetAmbiguous", details: { candidates } };
    await expect(backups.load("latest", deadline())).rejects.toMatchObject(ambiguous);
    await expect(backups.loadAt(Date.now(), deadline())).rejects.toMatchObject(ambiguous);
    const chosen = await backups.load(newest, deadline());

    // A later recovery is a decision, so the conflict no longer matters.
    const { id } = await (await recover()).create();
    expect(await backups.load("latest", deadline())).toEqual(await backups.load(id, deadline()));
    await old.delete(id);
    await old.target.delete(refusalKey(backups.positionOf(chosen).timeline), {});
    expect(await backups.load("latest", deadline())).toEqual(chosen);
  },
);

test("a time that the backups pass twice is refused with the candidates", async () => {
  const ids: string[] = [];
  for (const wallTimeMs of [1000, 3000, 1500, 4000]) {
    await old.write();
    const { id, slot } = await old.create();
    ids.push(id);
    const dated = { ...(await (await old.store()).load(id, deadline())), wallTimeMs };
    const bytes = await encodeSnapshot(dated, old.world.compression);
    old.target.poke(backupKey({ timeline: 1, slot }), bytes);
  }

  const backups = await old.store();
  await expect(backups.loadAt(2000, deadline())).rejects.toMatchObject({
    code: "TargetAmbiguous",
    details: { candidates: `${ids[0]} ${ids[2]}` },
  });
  expect(await backups.loadAt(1200, deadline())).toMatchObject({ wallTimeMs: 1000 });
  expect(await backups.loadAt(3500, deadline())).toMatchObject({ wallTimeMs: 1500 });
});
