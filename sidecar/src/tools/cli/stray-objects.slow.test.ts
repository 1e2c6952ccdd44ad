import { readFileSync, rmSync, truncateSync } from "node:fs";
import { afterAll, beforeAll, expect, test } from "@jest/globals";
import { messageOf } from "../../base/errors.ts";
import { encodeEntry } from "../../log/format/entry-codec.ts";
import { CLUSTER_KEY, logKey, snapshotKey, standbyFolder } from "../../log/format/entry.ts";
import { oldestSlotNeeded } from "../../log/format/mutable-file-set.ts";
import { encodeSnapshot, SNAPSHOT_BYTES_MAX } from "../../log/format/snapshot.ts";
import { makeClaim } from "../../log/claim.ts";
import { encodeCluster, restoreIdentity } from "../../log/cluster-identity.ts";
import { Collector, collectorDefaults } from "../../log/collector.ts";
import { findObjectsAhead } from "../../log/list-objects.ts";
import { DOUBT_SLOTS } from "../../log/log-reader.ts";
import { BucketStandbyAnswers } from "../../log/standby-answers.ts";
import { compression, draft, header, won } from "../../log/testing/log-harness.ts";
import { deadline } from "../../replica/testing/replica-world.ts";
import { StoredCluster, type OpenedMember } from "./testing/stored-cluster.ts";
import { testProblems } from "../../base/testing/test-problems.ts";

// A table of stray objects: where an object is, what it is, and who meets it.

let cluster: StoredCluster;
beforeAll(async () => {
  cluster = await StoredCluster.create();
});
afterAll(() => cluster.world.close());

const FAR = 1e12;

interface Place {
  readonly key: () => string;
  /** Which objects stop members and restores, because they may be ours. */
  readonly stops?: "all" | "unreadable";
  /** `verify` takes an unreadable object for damage. */
  readonly isInHistory?: true;
  /** Its content is never read, so one case is enough. */
  readonly isUnread?: true;
  /** No command lists it. */
  readonly isSilent?: true;
}

const places: Readonly<Record<string, Place>> = {
  "in the next slot": { key: () => logKey(cluster.end.slot + 1), stops: "all" },
  "a few slots ahead": { key: () => logKey(cluster.end.slot + 5), stops: "unreadable" },
  "far ahead in the log": { key: () => logKey(cluster.end.slot + 3 + DOUBT_SLOTS) },
  "beyond the last possible slot": { key: () => "log/20261226020000123456", isUnread: true },
  "in a trimmed slot": {
    key: () => logKey(oldestSlotNeeded(cluster.snapshots[0]) - 1),
    isUnread: true,
    isSilent: true,
  },
  "as a snapshot of the next slot": { key: () => snapshotKey(cluster.end.slot + 3) },
  "as a snapshot far ahead": { key: () => snapshotKey(FAR) },
  "as a snapshot within the log": {
    key: () => snapshotKey(cluster.end.slot - 1),
    isInHistory: true,
  },
  "as a table": { key: () => `tables/0/db/000001.sst-${"0".repeat(64)}`, isUnread: true },
  "as the answer of a standby": {
    key: () => `${standbyFolder(1)}m`,
    isUnread: true,
    isSilent: true,
  },
};

/** An intact object that fits the folder of `key`. */
async function intact(key: string, uid: string, slotsOff = 0): Promise<Uint8Array> {
  const slot = Math.min(FAR, Number(/[0-9]{20}/.exec(key)?.[0] ?? 1)) + slotsOff;
  if (key === CLUSTER_KEY) return encodeCluster({ ...cluster.world.cluster, uid, url: "s3://a/b" });
  if (key.startsWith("log/")) {
    const fields = { cluster: uid, slot, kind: "heartbeat", previous: "0".repeat(64) } as const;
    return (await encodeEntry({ header: header(fields), operations: [] }, compression)).bytes;
  }
  const [, newest] = cluster.snapshots;
  const position = { ...newest.position, slot };
  return await encodeSnapshot({ ...newest, position, cluster: uid }, compression);
}

interface Content {
  readonly isEncrypted: boolean;
  /** Its content shows that it doesn't belong there. */
  readonly isReadable?: true;
  readonly bytes: (key: string) => Promise<Uint8Array>;
  readonly size?: number;
}

const ours = (): string => cluster.world.cluster.uid;
const garbage = async (): Promise<Uint8Array> => Buffer.from("hello\n");
const foreign = async (key: string): Promise<Uint8Array> =>
  await cluster.asStored(key, await intact(key, "other"));

const contents: Readonly<Record<string, Content>> = {
  garbage: { isEncrypted: false, bytes: garbage },
  "an empty object": { isEncrypted: false, bytes: async () => new Uint8Array(0) },
  "a huge object": { isEncrypted: false, bytes: garbage, size: SNAPSHOT_BYTES_MAX + 1 },
  "an object of another cluster": { isEncrypted: false, isReadable: true, bytes: foreign },
  "a renamed object": {
    isEncrypted: false,
    isReadable: true,
    bytes: (key) => intact(key === CLUSTER_KEY ? logKey(1) : key, ours(), 1),
  },
  "an object without encryption": { isEncrypted: true, bytes: (key) => intact(key, ours()) },
  "an object of another cluster with our key": {
    isEncrypted: true,
    isReadable: true,
    bytes: foreign,
  },
  "an object with an unknown key": {
    isEncrypted: true,
    bytes: async (key) => await cluster.encrypt(key, await intact(key, "other"), "other-keys"),
  },
  "an object with a wrong bit in its key ID": {
    isEncrypted: true,
    bytes: async (key) => flipKeyId(await cluster.encrypt(key, await intact(key, ours()))),
  },
};

function flipKeyId(bytes: Uint8Array): Uint8Array {
  return bytes.map((byte, at) => (at === 6 ? byte ^ 1 : byte));
}

async function place(key: string, content: Content): Promise<void> {
  cluster.reset(content.isEncrypted);
  await overwrite(key, content);
}

async function overwrite(key: string, { bytes, size }: Content): Promise<void> {
  cluster.poke(key, await bytes(key));
  if (size !== undefined) truncateSync(cluster.fileOf(key), size);
}

/** Reconciles, and follows to the end of the log as before a claim. */
async function follow({ disk }: OpenedMember): Promise<void> {
  const reconciled = await disk.reconcile(deadline());
  if (reconciled.state !== "Following") throw new Error(`the disk is ${reconciled.state}`);
  const follower = disk.makeFollower(reconciled.fileSet);
  try {
    while ((await follower.poll(deadline())).length > 0);
  } finally {
    await disk.closeFollower();
  }
  expect(follower.seen).toEqual(cluster.end);
  expect(await disk.findEnd(cluster.end, deadline())).toBe("in");
}

/** Claims, writes, collects garbage and begins a switchover. */
async function lead({ history, logger }: OpenedMember): Promise<void> {
  const { clock, random } = cluster.world;
  const { snapshots, reader, store } = history;
  const bucket = store.retrying;
  const deps = { bucket: store.once, clock, random, compression, onError: () => undefined };
  const claim = makeClaim({ cluster: ours(), writer: header().writer }, deps);
  const writer = await won(claim, cluster.end, 2);
  expect(await reader.findGap(writer.position.slot + 1, deadline())).toBeUndefined();
  await writer.append(draft("heartbeat"), deadline());
  const retention = { snapshots: 1, windowMs: 0, gracePeriodMs: 0 };
  const fileSet = { ...cluster.snapshots[1], position: writer.position };
  const collector = new Collector(
    { ...collectorDefaults, retention },
    {
      bucket,
      clock,
      logger,
      problems: testProblems(logger),
      snapshots,
      reader,
      writer,
      fileSet: () => fileSet,
      pinnedKeys: () => [],
    },
  );
  expect(await collector.runRound(deadline())).toMatchObject({ trimmed: true });
  const answers = new BucketStandbyAnswers(bucket);
  await answers.clearBefore(writer.position.slot, deadline());
  expect(await answers.present(writer.position.slot, deadline())).toEqual([]);
}

/** "ok", or the error of each that reads the history. */
async function outcomes(): Promise<Record<string, string>> {
  const found: Record<string, string> = {};
  for (const name of ["new", "standby", "stale"] as const) {
    found[name] = await cluster
      .open(name)
      .then(follow)
      .then(() => "ok", messageOf);
  }
  const { code, text } = await cluster.cli("restore", "--to", cluster.path("case/restored"));
  found["restore"] = code === 0 && text.includes(`to slot ${cluster.end.slot} `) ? "ok" : text;
  return found;
}

function forAll(outcome: unknown): Record<string, unknown> {
  return { new: outcome, standby: outcome, stale: outcome, restore: outcome };
}

const cells = Object.keys(contents).flatMap((what) =>
  Object.entries(places)
    .filter(([, { isUnread }]) => what === "garbage" || !isUnread)
    .map(([where]) => [what, where] as const),
);

test.each(cells)("%s %s is ignored or refused by name", async (what, where) => {
  const content = contents[what]!;
  const { stops, isInHistory, isSilent, ...at } = places[where]!;
  const key = at.key();
  await place(key, content);
  const isStopped = stops === "all" || (stops === "unreadable" && !content.isReadable);
  expect(await outcomes()).toEqual(forAll(isStopped ? expect.stringContaining(key) : "ok"));
  const verified = await cluster.cli("verify");
  const isProblem = isStopped || (isInHistory === true && !content.isReadable);
  expect([verified.text, verified.code !== 0]).toEqual([verified.text, isProblem]);
  if (!isSilent) expect(verified.text).toContain(key);
  expect(await cluster.cli("log", "list", "--limit", "1")).toEqual({
    code: 0,
    text: expect.stringMatching(new RegExp(`^${cluster.end.slot} `, "m")),
  });
  expect(await cluster.cli("snapshot", "list")).toEqual({
    code: 0,
    text: expect.stringMatching(new RegExp(`^${cluster.snapshots[1].position.slot} `, "m")),
  });
  if (!isStopped) await lead(await cluster.open("standby"));
});

test("without a stray, the standby follows and the stale one restores", async () => {
  cluster.reset(false);
  const how = async (name: "standby" | "stale"): Promise<unknown> =>
    await (await cluster.open(name)).disk.reconcile(deadline());
  expect(await how("standby")).toMatchObject({ how: "Followed" });
  expect(await how("stale")).toMatchObject({ how: "Restored" });
});

test.each(Object.keys(contents))("%s as cluster.json is refused or replaced", async (what) => {
  const content = contents[what]!;
  cluster.reset(content.isEncrypted);
  const { history } = await cluster.open("standby");
  await overwrite(CLUSTER_KEY, content);
  const isOther = what.includes("another cluster");
  const named = isOther ? /cluster other|not other|belongs to other|s3:\/\/a\/b/ : /cluster\.json/;
  expect(await outcomes()).toEqual(forAll(expect.stringMatching(named)));
  const claim = { slot: 0, writer: (await history.reader.read(0, deadline()))!.header.writer };
  const repair = restoreIdentity(history.store.retrying, history.reader, claim, deadline());
  expect(await repair.catch(() => "refused")).toBe(isOther ? "refused" : true);
  if (!isOther) expect(await cluster.cli("verify")).toMatchObject({ code: 0 });
});

test("a stray in the trimmed slot that a standby would read next is ignored", async () => {
  await place(logKey(cluster.staleSlot + 1), contents["garbage"]!);
  expect(await outcomes()).toEqual(forAll("ok"));
});

test("a standby whose trimmed slots are filled with strays continues from a snapshot", async () => {
  await place(logKey(cluster.staleSlot), contents["garbage"]!);
  await overwrite(logKey(cluster.staleSlot + 1), contents["garbage"]!);
  const stale = await cluster.open("stale");
  await follow(stale).catch(() => follow(stale));
});

test("a restore uses an older snapshot if the newest has a wrong bit in its key ID", async () => {
  cluster.reset(true);
  const key = snapshotKey(cluster.snapshots[1].position.slot);
  cluster.poke(key, flipKeyId(readFileSync(cluster.fileOf(key))));
  expect(await outcomes()).toEqual(forAll("ok"));
  expect(await cluster.cli("verify")).toEqual({ code: 5, text: expect.stringContaining(key) });
});

test("a damaged last entry after a lost one is not the end of the log", async () => {
  cluster.reset(false);
  rmSync(cluster.fileOf(logKey(cluster.end.slot - 1)));
  cluster.poke(logKey(cluster.end.slot), new Uint8Array(0));
  const named = expect.stringContaining(logKey(cluster.end.slot));
  expect(await outcomes()).toMatchObject({ new: named, stale: named, restore: named });
});

test("a trimmed log that continues far ahead with another key is not taken for strays", async () => {
  cluster.reset(true);
  for (const key of cluster.objects.keys()) {
    if (key !== CLUSTER_KEY && key !== logKey(0)) rmSync(cluster.fileOf(key));
  }
  for (const key of [snapshotKey(FAR - 1), logKey(FAR)]) {
    cluster.poke(key, await cluster.encrypt(key, await intact(key, ours()), "other-keys"));
  }
  const needsKey = expect.stringMatching(/is encrypted with the key \w+, which is not in/);
  expect(await outcomes()).toMatchObject({ new: needsKey, stale: needsKey, restore: needsKey });
});

test("a whole log of another cluster far ahead is ignored, and a claim reads none of it again", async () => {
  cluster.reset(false);
  for (let slot = 5000; slot < 5200; slot++) {
    for (const key of [logKey(slot), ...(slot % 10 === 0 ? [snapshotKey(slot)] : [])]) {
      cluster.poke(key, await foreign(key));
    }
  }
  expect(await outcomes()).toEqual(forAll("ok"));
  const member = await cluster.open("standby");
  await follow(member);
  const { retrying } = member.history.store;
  const get = retrying.get.bind(retrying);
  const read = [] as string[];
  retrying.get = (key, call) => (read.push(key), get(key, call));
  expect(await member.disk.findEnd(cluster.end, deadline())).toBe("in");
  expect(read.filter((key) => /0005[0-9]{3}\b/.test(key))).toEqual([]);
});

test("verify reports a wide gap once, without reading its slots", async () => {
  cluster.reset(false);
  cluster.poke(logKey(FAR), await intact(logKey(FAR), ours()));
  const { code, text } = await cluster.cli("verify");
  expect([code, text.match(/^PROBLEM .*/gm)]).toEqual([
    5,
    [expect.stringContaining(`slots ${cluster.end.slot + 1} to ${FAR - 1} are missing`)],
  ]);
});

test("a snapshot whose name a stray has taken does not count as stored", async () => {
  const key = snapshotKey(cluster.end.slot);
  await place(key, contents["garbage"]!);
  const { snapshots } = (await cluster.open("standby")).history;
  const put = snapshots.put({ ...cluster.snapshots[1], position: cluster.end }, deadline());
  await expect(put).rejects.toThrow(key);
});

async function placeSnapshotOfCopy(slot: number): Promise<string> {
  cluster.reset(false);
  const snapshot = { ...cluster.snapshots[1], position: { slot, chain: "c".repeat(64) } };
  cluster.poke(snapshotKey(slot), await encodeSnapshot(snapshot, compression));
  return snapshotKey(slot);
}

test.each([0, 1])("a snapshot of a diverged copy, %i before the end, is skipped", async (back) => {
  const key = await placeSnapshotOfCopy(cluster.end.slot - back);
  expect(await outcomes()).toEqual(forAll("ok"));
  expect(await cluster.cli("verify")).toEqual({ code: 0, text: expect.stringContaining(key) });
});

test("verify and the primary name a snapshot of a diverged copy ahead of the log", async () => {
  const { slot } = cluster.end;
  const key = await placeSnapshotOfCopy(slot + 9);
  expect(await cluster.cli("verify")).toEqual({ code: 5, text: expect.stringContaining(key) });
  expect(findObjectsAhead([logKey(slot), snapshotKey(slot), key], slot)).toEqual([key]);
  expect(findObjectsAhead([logKey(slot + 1), key], slot)).toEqual([]);
});

test("a snapshot is ours if the next entry follows it, whatever took its slot", async () => {
  cluster.reset(false);
  const { position } = cluster.snapshots[1];
  cluster.poke(logKey(position.slot), await intact(logKey(position.slot), ours()));
  const { snapshots } = (await cluster.open("standby")).history;
  expect(await snapshots.read(position.slot, deadline())).toMatchObject({ position });
});
