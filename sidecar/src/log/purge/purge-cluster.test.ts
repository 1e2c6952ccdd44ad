import { mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { describe, expect, test } from "@jest/globals";
import { SystemClock } from "../../base/system/system-clock.ts";
import { SystemRandom } from "../../base/system/system-random.ts";
import { FileBucket } from "../../bucket/file/file-bucket.ts";
import { MemoryBucket } from "../../bucket/testing/memory-bucket.ts";
import { JumpingClock } from "../../base/testing/test-clock.ts";
import { transferDefaults } from "../../bucket/transfer.ts";
import { CLUSTER_KEY, logKey } from "../../formats/entry.ts";
import { deletedIdentity, encodeCluster, readCluster } from "../cluster-identity.ts";
import { CLUSTER, FaultyBucket, header, never, poke, testMember } from "../testing/log-harness.ts";
import { fill, identity, keysIn, purgeAll, purgeContract } from "../testing/purge-contract.ts";
import { noCluster, surveyPrefix } from "./survey.ts";

purgeContract("a bucket in memory", async () => {
  const bucket = new MemoryBucket();
  return { bucket, other: bucket, dispose: async () => undefined };
});

purgeContract("a folder", async () => {
  const root = await mkdtemp(join(tmpdir(), "mm-purge-"));
  const open = (): Promise<FileBucket> =>
    FileBucket.open(
      { ...transferDefaults, root, prefix: "p", temporaryMaxAgeMs: 3_600_000 },
      { clock: new SystemClock(), random: new SystemRandom() },
    );
  return {
    bucket: await open(),
    other: await open(),
    dispose: () => rm(root, { recursive: true }),
  };
});

async function refusal(store: MemoryBucket, code: string, message: string): Promise<void> {
  const before = store.entries().map(([key]) => key);
  await expect(purgeAll(store)).rejects.toMatchObject({
    code,
    message: expect.stringContaining(message),
  });
  expect(store.entries().map(([key]) => key)).toEqual(before);
}

describe("a purge refuses, without any write,", () => {
  const text = Buffer.from("x");

  test("a log whose first or last entry belongs to another cluster", async () => {
    for (const slot of [0, 4]) {
      const store = new MemoryBucket();
      await fill(store);
      await store.delete(logKey(slot), {});
      await poke(store, {
        header: header({ slot, cluster: "c2", previous: slot === 0 ? "" : "0".repeat(64) }),
        operations: [],
      });
      await refusal(
        store,
        "ForeignCluster",
        `${logKey(slot)} in memory://test belongs to the cluster c2`,
      );
    }
  });

  test("an identity of a newer format", async () => {
    const store = new MemoryBucket();
    await fill(store);
    store.poke(CLUSTER_KEY, encodeCluster({ ...identity, formatVersion: 4 }));
    await refusal(store, "FormatTooNew", "format 4");
  });

  test("a missing or corrupt identity", async () => {
    const store = new MemoryBucket();
    await fill(store);
    await store.delete(CLUSTER_KEY, {});
    await refusal(store, "HistoryMissing", "but no cluster.json");
    store.poke(CLUSTER_KEY, text);
    await refusal(store, "ClusterFileCorrupt", "is damaged");
  });

  test("a prefix without a cluster, and says what it holds", async () => {
    const store = new MemoryBucket("memory://wrong");
    expect(noCluster(await surveyPrefix(store, never)).message).toContain("it holds nothing");
    store.poke("backups/1", text);
    store.poke("log/readme", text);
    expect(noCluster(await surveyPrefix(store, never)).message).toContain(
      "2 other objects such as backups/1",
    );
    expect(await purgeAll(store)).toEqual({ objects: 0, bytes: 0 });
    expect(store.entries()).toHaveLength(2);
  });

  test("a lease that is being renewed or can't be read", async () => {
    const store = new MemoryBucket();
    await fill(store);
    let renewals = 0;
    const { nonce } = header({}).writer;
    const renewing = {
      liveness: async () => ({ renewal: `m-0 at ${++renewals}`, holderNonces: [nonce] }),
    };
    await expect(purgeAll(store, {}, renewing)).rejects.toMatchObject({ code: "ClusterAlive" });
    await fill(store, "heartbeat");
    const crashed = new MemoryBucket();
    await fill(crashed, "heartbeat");
    await expect(purgeAll(crashed, {}, { liveness: "Unknown" })).rejects.toMatchObject({
      code: "ClusterAlive",
      message: expect.stringContaining("m1, the last writer, did not release its epoch"),
    });
    expect(crashed.entries()).toHaveLength(19);
    // The holder is dead and will never release the lease.
    await purgeAll(
      crashed,
      {},
      { liveness: async () => ({ renewal: "m-0 at noon", holderNonces: [nonce] }) },
    );
    expect(await keysIn(crashed)).toHaveLength(4);
  });

  const otherNonce = "f".repeat(32);
  test.each([
    [
      "of a writer that never held the Lease, which another member holds",
      "wal",
      { renewal: "x", holderNonces: [otherNonce] },
    ],
    [
      "of a writer that never held the Lease, which is released",
      "claim",
      { renewal: undefined, holderNonces: [otherNonce] },
    ],
    ["and no Lease", "heartbeat", undefined],
  ] as const)("a last entry %s", async (_what, last, lease) => {
    const store = new MemoryBucket();
    await fill(store, last);
    const { wallTimeMs } = header({});
    const when = new Date(wallTimeMs).toISOString();
    const before = store.entries();
    await expect(purgeAll(store, {}, { liveness: async () => lease })).rejects.toMatchObject({
      code: "ClusterAlive",
      message: expect.stringMatching(
        new RegExp(
          `m1, the last writer, .*\\(${last} of m1, ${when}\\), .*another Kubernetes cluster`,
        ),
      ),
      hint: expect.stringMatching(/deletionPolicy: Retain.*--even-if-alive/),
    });
    expect(store.entries()).toEqual(before);
    await purgeAll(store, { evenIfAlive: true }, { liveness: async () => lease });
    expect(await keysIn(store)).toHaveLength(4);
  });

  test("a last entry that can't be read", async () => {
    const store = new MemoryBucket();
    await fill(store);
    store.poke(logKey(4), text);
    const { nonce } = header({}).writer;
    await expect(
      purgeAll(
        store,
        {},
        { liveness: async () => ({ renewal: undefined, holderNonces: [nonce] }) },
      ),
    ).rejects.toMatchObject({
      code: "ClusterAlive",
      message: expect.stringContaining("the entry in slot 4 can't be read"),
    });
  });

  test("an entry that appears before the log is fenced", async () => {
    const store = new MemoryBucket();
    const end = await fill(store);
    const other = testMember(store, new JumpingClock(), "m2");
    const bucket = new FaultyBucket(store);
    bucket.gate = async (call) => {
      if (call === "putIfAbsent") await other.claim(end, 3, never);
    };
    await expect(purgeAll(bucket)).rejects.toMatchObject({
      code: "ClusterAlive",
      message: expect.stringContaining("a claim entry of member m2 was written to slot 5"),
    });
  });
});

const wrote = header({}).writer.nonce;
const another = "f".repeat(32);
test.each([
  ["released the epoch and the Lease", "release", { renewal: undefined, holderNonces: [another] }],
  [
    "released the epoch, and another one took the Lease and was killed before its claim",
    "release",
    { renewal: "x", holderNonces: [another, wrote] },
  ],
  ["released the epoch before the Lease was deleted", "release", undefined],
  ["were killed while they held the Lease", "wal", { renewal: "x", holderNonces: [wrote] }],
  [
    "were killed, and another one took the Lease and released it",
    "wal",
    { renewal: undefined, holderNonces: [another, wrote] },
  ],
  [
    "were killed, and another one took the Lease and was killed too",
    "wal",
    { renewal: "x", holderNonces: [another, wrote] },
  ],
  ["were killed right after a claim", "claim", { renewal: "x", holderNonces: [wrote, another] }],
] as const)(
  "in Kubernetes a purge deletes a cluster whose members %s",
  async (_how, last, lease) => {
    const store = new MemoryBucket();
    await fill(store, last);
    await purgeAll(store, {}, { liveness: async () => lease });
    expect(await keysIn(store)).toHaveLength(4);
  },
);

test("in Kubernetes a purge deletes a cluster that never had a primary", async () => {
  const store = new MemoryBucket();
  for (const lease of [
    undefined,
    { renewal: undefined, holderNonces: [] },
    { renewal: "x", holderNonces: [another] },
  ]) {
    store.poke(CLUSTER_KEY, encodeCluster(identity));
    await purgeAll(store, {}, { liveness: async () => lease });
    expect(await keysIn(store)).toEqual([]);
  }
});

test("a purge waits for a lease and for puts in flight, unless the last primary released its epoch", async () => {
  for (const [last, sleeps] of [
    ["release", []],
    ["heartbeat", [1000, 1000, 1000, 1000, 1000, 1000, 40_000]],
  ] as const) {
    const store = new MemoryBucket();
    await fill(store, last);
    const clock = new JumpingClock();
    await purgeAll(store, {}, { clock });
    expect(clock.slept).toEqual(sleeps);
  }
});

test("a purge waits for retried requests before it deletes the identity", async () => {
  const store = new MemoryBucket();
  for (const [again, sleeps] of [
    ["tables/1/db/000001.sst-", 1],
    [logKey(5), 1],
    [CLUSTER_KEY, 1],
    ["nothing", 0],
  ] as const) {
    await fill(store);
    const clock = new JumpingClock();
    const bucket = new FaultyBucket(store);
    let tries = 0;
    let identityGoneAt = -1;
    bucket.gate = async (call, key) => {
      if (call !== "delete") return;
      if (key.startsWith(again)) tries += 1;
      if (key === CLUSTER_KEY) identityGoneAt = clock.slept.length;
    };
    // Objects that arrive during the wait are deleted too.
    const late = `tables/9/db/1-${"f".repeat(64)}`;
    clock.sleep = async (ms) => {
      clock.slept.push(ms);
      if (again !== CLUSTER_KEY) store.poke(late, Buffer.from("x"));
    };
    await purgeAll(bucket, {}, { clock, retryCount: () => tries });
    expect(clock.slept).toEqual(Array.from({ length: sleeps }, () => 40_000));
    expect(identityGoneAt).toBe(again === CLUSTER_KEY ? 0 : sleeps);
    expect(await keysIn(store)).toHaveLength(4);
  }
});

test("a purge waits for puts in flight if an entry appeared before the log was fenced", async () => {
  const store = new MemoryBucket();
  const end = await fill(store);
  const other = testMember(store, new JumpingClock(), "m2");
  const bucket = new FaultyBucket(store);
  const clock = new JumpingClock();
  let claimed = false;
  bucket.gate = async (call) => {
    if (call === "putIfAbsent" && !claimed) {
      claimed = true;
      await other.claim(end, 3, never);
    }
  };
  await purgeAll(bucket, { evenIfAlive: true }, { clock });
  expect(clock.slept).toEqual([40_000]);
});

test("surveyPrefix finds a cluster that starts during the listing", async () => {
  const store = new MemoryBucket();
  const bucket = new FaultyBucket(store);
  bucket.gate = async (call) => {
    if (call === "list" && store.entries().length === 0)
      store.poke(CLUSTER_KEY, encodeCluster(identity));
  };
  expect(await surveyPrefix(bucket, never)).toMatchObject({ identity, objects: 1 });
});

test("a purge deletes objects that appear in the meantime, and gives up if they never stop", async () => {
  const store = new MemoryBucket();
  await fill(store);
  const bucket = new FaultyBucket(store);
  let late = 3;
  bucket.gate = async (call, key) => {
    if (call === "delete" && key.startsWith("tables/") && late-- > 0)
      store.poke(`tables/9/db/1-${"f".repeat(63)}${late}`, Buffer.from("x"));
  };
  await purgeAll(bucket);
  expect(await keysIn(store)).toHaveLength(4);
  await fill(store);
  let count = 0;
  bucket.gate = async (call, key) => {
    if (call === "delete" && key.startsWith("tables/"))
      store.poke(`tables/9/db/${count++}-${"f".repeat(64)}`, Buffer.from("x"));
  };
  await expect(purgeAll(bucket)).rejects.toMatchObject({ code: "PurgeIncomplete" });
  await expect(readCluster(store, never)).rejects.toMatchObject({ code: "ClusterDeleted" });
});

test("a gap in the log of a cluster that is being deleted is no damage", async () => {
  const store = new MemoryBucket();
  const end = await fill(store);
  store.poke(CLUSTER_KEY, encodeCluster(deletedIdentity(identity)));
  await store.delete(logKey(2), {});
  for (const key of ["snapshots/00000000000000000001.json", "snapshots/7.json"])
    await store.delete(key, {});
  const { reader } = testMember(store, new JumpingClock(), "m3");
  expect(reader.cluster.uid).toBe(CLUSTER);
  await expect(reader.findGap(2, never)).rejects.toMatchObject({ code: "ClusterDeleted" });
  expect(end.slot).toBe(4);
});

class SleepyClock extends JumpingClock {
  beforeSleep: (ms: number) => Promise<void> = async () => undefined;

  override async sleep(ms: number, signal?: AbortSignal): Promise<void> {
    await this.beforeSleep(ms);
    await super.sleep(ms, signal);
  }
}

describe("a purge that slept until a new cluster used the prefix", () => {
  const next = { ...identity, uid: "c9" };

  /** Purges the prefix and starts a new cluster. Returns all keys that exist then. */
  async function startNewCluster(store: MemoryBucket): Promise<readonly string[]> {
    await purgeAll(store);
    store.poke(CLUSTER_KEY, encodeCluster(next));
    await poke(store, {
      header: header({ slot: 0, kind: "claim", cluster: next.uid }),
      operations: [],
    });
    const more = [
      `tables/1/db/000001.sst-${"1".repeat(64)}`,
      "snapshots/00000000000000000000.json",
    ];
    for (const key of more) store.poke(key, Buffer.from("new"));
    return (await keysIn(store)).toSorted();
  }

  test.each([
    ["while it watched for a live primary", "sleep", 1000],
    ["while it waited for puts in flight", "sleep", 40_000],
    ["before it listed tables", "list tables/", 1],
    ["before it listed tables again", "list tables/", 2],
    ["before it listed entries", "list log/", 1],
  ] as const)("deletes nothing of it (%s)", async (_when, what, which) => {
    const store = new MemoryBucket();
    await fill(store, "heartbeat");
    const slow = new FaultyBucket(store);
    const clock = new SleepyClock();
    let begun: readonly string[] | undefined;
    let count = 0;
    if (what === "sleep") {
      clock.beforeSleep = async (ms) => {
        if (begun === undefined && ms === which) begun = await startNewCluster(store);
      };
    } else {
      slow.gate = async (call, key) => {
        const isDeleting = slow.calls.some((each) => each.startsWith("put "));
        if (begun !== undefined || !isDeleting || `${call} ${key}` !== what) return;
        count += 1;
        if (count === which) begun = await startNewCluster(store);
      };
    }
    await expect(purgeAll(slow, {}, { clock })).rejects.toMatchObject({ code: "ForeignCluster" });
    expect(begun).toBeDefined();
    expect((await keysIn(store)).toSorted()).toEqual(begun);
    expect(await readCluster(store, never)).toEqual(next);
  });

  test("reports another purge if there is no new cluster yet", async () => {
    const store = new MemoryBucket();
    await fill(store, "heartbeat");
    const clock = new SleepyClock();
    clock.beforeSleep = async (ms) => void (ms === 40_000 && (await purgeAll(store)));
    await expect(purgeAll(store, {}, { clock })).rejects.toMatchObject({ code: "PurgeIncomplete" });
    expect(await keysIn(store)).toHaveLength(4);
  });
});
