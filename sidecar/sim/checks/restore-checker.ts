import { sha256Hex } from "../../src/base/sha256.ts";
import { CLUSTER_KEY, logKey, SNAPSHOT_PREFIX } from "../../src/log/format/entry.ts";
import { oldestSlotNeeded, partsOf } from "../../src/log/format/mutable-file-set.ts";
import type { ObjectStore } from "../environment/object-store.ts";
import type { LogChecker } from "./log-checker.ts";
import { storedObjectsOf } from "./reference-file-set.ts";

/**
 * What a restore of the newest state would miss in the bucket. Undefined: it gets everything that
 * was ever acknowledged.
 */
export function findMissingObject(store: ObjectStore, log: LogChecker): string | undefined {
  const objects = new Map(store.entries());
  if (!objects.has(CLUSTER_KEY)) return CLUSTER_KEY;
  const newest = [...objects.keys()].findLast((key) => key.startsWith(SNAPSHOT_PREFIX));
  const snapshot = newest === undefined ? undefined : log.snapshots.get(newest);
  if (newest !== undefined && !log.isAsWritten(newest, objects.get(newest))) return newest;
  for (const file of snapshot?.files.values() ?? []) {
    const missing = partsOf(file).find(({ key }) => !log.isAsWritten(key, objects.get(key)));
    if (missing !== undefined) return missing.key;
  }
  const from = snapshot === undefined ? 0 : oldestSlotNeeded(snapshot);
  for (let slot = from; slot <= log.lastSlot; slot++) {
    const entry = objects.get(logKey(slot));
    if (entry === undefined || sha256Hex(entry) !== log.slot(slot)?.chain) return logKey(slot);
  }
  for (const file of [...log.filesAt(log.lastSlot).values()].flatMap(storedObjectsOf)) {
    const table = objects.get(file.key);
    if (table === undefined || Buffer.compare(table, file.bytes) !== 0) return file.key;
  }
  return undefined;
}
