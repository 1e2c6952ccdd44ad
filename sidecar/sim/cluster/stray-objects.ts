import { encodeEntry } from "../../src/log/format/entry-codec.ts";
import { logKey, snapshotKey, standbyFolder } from "../../src/log/format/entry.ts";
import { EMPTY_FILE_SET } from "../../src/log/format/file-set.ts";
import { encodeSnapshot } from "../../src/log/format/snapshot.ts";
import type { LogChecker } from "../checks/log-checker.ts";
import type { ObjectStore } from "../environment/object-store.ts";
import type { SeededRandom } from "../environment/seeded-random.ts";
import { inlineCompression } from "../environment/sim-compression.ts";

const OTHER_CLUSTER = "e1".repeat(16);

/**
 * Puts an object with a name that MetaMaster uses where no member may stop for it. Returns what it
 * did. src/tools/cli/stray-objects.slow.test.ts lists which places stop a member.
 */
export async function addStray(
  store: ObjectStore,
  { lastSlot, clusterUid }: LogChecker,
  random: SeededRandom,
): Promise<string | undefined> {
  // Without `cluster.json` nothing tells a stray from the rest of a cluster.
  if (clusterUid === undefined) return undefined;
  const where = random.pick(["log", "snapshots", "snapshots near", "standbys"] as const);
  const what = random.pick(["garbage", "empty", "of another cluster", "misnamed"] as const);
  // An unreadable entry right after an unreadable snapshot would look like a trimmed log.
  const far = 1000 * random.between(100, 1e9) + (where === "log" ? 500 : 0);
  const slot = where === "snapshots near" ? lastSlot + random.between(1, 6) : far;
  const key = {
    log: logKey(slot),
    snapshots: snapshotKey(slot),
    "snapshots near": snapshotKey(slot),
    standbys: `${standbyFolder(slot)}m1`,
  }[where];
  const encode = where === "log" ? entryOf : snapshotOf;
  const bytes = await {
    garbage: () => Buffer.from("hello\n"),
    empty: () => new Uint8Array(0),
    "of another cluster": () => encode(OTHER_CLUSTER, slot),
    misnamed: () => encode(clusterUid, slot + 1),
  }[what]();
  return store.addStray(key, bytes) ? `a stray object, ${what}: ${key}` : undefined;
}

async function entryOf(cluster: string, slot: number): Promise<Uint8Array> {
  const header = {
    version: 1,
    cluster,
    slot,
    epoch: 1,
    kind: "heartbeat",
    previous: "0".repeat(64),
    writer: { member: "other", nonce: OTHER_CLUSTER },
    wallTimeMs: 0,
    more: false,
    sequences: [],
  } as const;
  return (await encodeEntry({ header, operations: [] }, inlineCompression)).bytes.slice();
}

function snapshotOf(cluster: string, slot: number): Promise<Uint8Array> {
  const position = { slot, chain: "0".repeat(64) };
  return encodeSnapshot({ ...EMPTY_FILE_SET, position, cluster, wallTimeMs: 0 }, inlineCompression);
}
