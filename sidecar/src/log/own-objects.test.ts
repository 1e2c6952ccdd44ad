import { expect, test } from "@jest/globals";
import { MemoryBucket } from "../bucket/testing/memory-bucket.ts";
import { listPages } from "../bucket/list-pages.ts";
import { LOG_PREFIX, logKey, snapshotKey } from "./format/entry.ts";
import { isOurs, OwnObjects } from "./own-objects.ts";
import {
  START,
  readAll,
  never,
  poke,
  header,
  compression,
  CLUSTER,
} from "./testing/log-harness.ts";
import { JumpingClock } from "../base/testing/test-clock.ts";
import { BucketLogReader } from "./log-reader.ts";
import { Snapshots } from "./snapshots.ts";
import { Strays } from "./strays.ts";

const FOREIGN = [
  "log/notes.txt",
  "log/old/",
  "log/old/00000000000000000001",
  "log/2026-12-01-00-00-00-ACCESSLOG",
  "log/000",
  "log/20261226020000123456",
  "snapshots/20261226020000123456.json",
  `tables/1/db/a copy-${"0".repeat(64)}`,
  "standbys/00000000000000000001/a b",
  "snapshots/README",
  "snapshots/2026/00000000000000000009.json",
  "tables/x",
  "standbys/me",
  "probe/me",
  "notes.txt",
];

function bucketWith(keys: readonly string[]): {
  store: MemoryBucket;
  own: OwnObjects;
  reported: string[];
} {
  const store = new MemoryBucket();
  for (const key of keys) store.poke(key, Buffer.from("foreign"));
  const reported: string[] = [];
  return { store, own: new OwnObjects(store, new Strays((key) => reported.push(key))), reported };
}

test("listings skip foreign objects in every folder, and report each of them once", async () => {
  const { store, own, reported } = bucketWith(FOREIGN);
  const ours = [logKey(0), logKey(7), snapshotKey(7), "cluster.json"];
  for (const key of ours) store.poke(key, Buffer.from("ours"));
  for (let pass = 0; pass < 2; pass++) {
    const keys: string[] = [];
    for await (const page of listPages(own, "", never)) keys.push(...page.map(({ key }) => key));
    expect(keys.toSorted()).toEqual(ours.toSorted());
  }
  expect(reported.toSorted()).toEqual(FOREIGN.toSorted());
});

test("no object of a cluster whose prefix is inside this one counts as ours", () => {
  const keys = [
    "cluster.json",
    logKey(1),
    snapshotKey(1),
    `tables/1/db/000001.sst-${"0".repeat(64)}`,
    `standbys/${"1".repeat(20)}/meta-0`,
  ];
  expect(keys.filter(isOurs)).toEqual(keys);
  const prefixes = keys.flatMap((key) =>
    key.split("/").map((_, index, segments) => segments.slice(0, index + 1).join("/")),
  );
  const nested = ["inner", ...prefixes].flatMap((prefix) => keys.map((key) => `${prefix}/${key}`));
  expect(nested.filter(isOurs)).toEqual([]);
});

test("an own object behind more foreign ones than fit a page is found", async () => {
  const many = Array.from({ length: 1500 }, (_, index) => `log/0-access-${index}`);
  const { store, own } = bucketWith(many);
  store.poke(logKey(3), Buffer.from("ours"));
  const first = await own.list(LOG_PREFIX, { limit: 1, signal: never });
  expect(first.objects.map(({ key }) => key)).toEqual([logKey(3)]);
  const after = await own.list(LOG_PREFIX, { limit: 1, startAfter: logKey(3), signal: never });
  expect(after).toEqual({ objects: [], more: false });
});

test("foreign objects below log/ are neither a gap nor the end of the log", async () => {
  const { store, own } = bucketWith(FOREIGN);
  const end = await poke(store, { header: header(), operations: [] });
  const cluster = { formatVersion: 1, name: "test", uid: CLUSTER, createdAt: "" };
  const reader = new BucketLogReader({ cluster, bucket: own, compression });
  expect(await readAll(reader, START)).toHaveLength(1);
  expect(await reader.findGap(end.slot + 1, never)).toBeUndefined();
  const clock = new JumpingClock();
  const snapshots = new Snapshots({ cluster: CLUSTER, bucket: own, clock, compression });
  expect(await snapshots.list(never)).toEqual([]);
});

test.each([LOG_PREFIX, "snapshots/", ""])(
  "a listing of '%s' does not page through foreign names around the slots",
  async (prefix) => {
    const names = ["log/0-", "log/2026-", "snapshots/0-", "snapshots/2026-"];
    const many = names.flatMap((name) => Array.from({ length: 10_000 }, (_, at) => name + at));
    const ours = [logKey(0), logKey(Number.MAX_SAFE_INTEGER), snapshotKey(0)];
    const { store, own, reported } = bucketWith([...many, ...ours]);
    const list = store.list.bind(store);
    let requests = 0;
    store.list = (folder, call) => (requests++, list(folder, call));
    const keys: string[] = [];
    for await (const page of listPages(own, prefix, never)) {
      keys.push(...page.map(({ key }) => key));
    }
    expect(keys).toEqual(ours.filter((key) => key.startsWith(prefix)));
    expect(requests).toBeLessThanOrEqual(prefix === "" ? 7 : 2);
    expect(reported).not.toEqual([]);
  },
);
