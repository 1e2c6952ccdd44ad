import type { Bucket, ListedObject } from "../bucket/bucket.ts";
import { listPages } from "../bucket/list-pages.ts";
import { LOG_PREFIX, SNAPSHOT_PREFIX, TABLE_PREFIX, logKey, snapshotKey } from "./format/entry.ts";

/** The folders that `listObjects` lists, in the order of their keys. */
const PREFIXES = [LOG_PREFIX, SNAPSHOT_PREFIX, TABLE_PREFIX] as const;

/**
 * Lists all log entries from `fromSlot` on, all snapshots and all tables, by key. That takes one
 * request if they fit one page. The result may also have other objects from that first page.
 */
export async function listObjects(
  bucket: Bucket,
  fromSlot: number,
  signal: AbortSignal,
): Promise<ReadonlyMap<string, ListedObject>> {
  const from = fromSlot > 0 ? logKey(fromSlot - 1) : LOG_PREFIX;
  const first = await bucket.list("", { startAfter: from, signal });
  const objects = new Map(first.objects.map((object) => [object.key, object]));
  if (!first.more) return objects;

  // List the rest folder by folder, because thousands of other objects may be between them.
  const last = first.objects.at(-1)?.key ?? from;
  for (const prefix of PREFIXES) {
    if (last > prefix && !last.startsWith(prefix)) continue;
    const startAfter = last.startsWith(prefix) ? last : undefined;
    for await (const page of listPages(bucket, prefix, signal, startAfter)) {
      for (const object of page) objects.set(object.key, object);
    }
  }
  return objects;
}

/**
 * Picks from sorted `keys` the first entry and the first snapshot in slots that a primary at `slot`
 * has not reached. Returns [] if the very next slot is taken, because this primary or the next one
 * may just have written it.
 */
export function findObjectsAhead(keys: readonly string[], slot: number): readonly string[] {
  const entry = keys.find((key) => key.startsWith(LOG_PREFIX) && key > logKey(slot));
  if (entry === logKey(slot + 1)) return [];
  const snapshot = keys.find((key) => key.startsWith(SNAPSHOT_PREFIX) && key > snapshotKey(slot));
  return [entry, snapshot].filter((key) => key !== undefined);
}
