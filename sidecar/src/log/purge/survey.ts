import { MetaMasterError } from "../../base/errors.ts";
import type { Bucket } from "../../bucket/bucket.ts";
import { pagesOf } from "../../bucket/list-pages.ts";
import { CLUSTER_KEY, LOG_PREFIX } from "../../formats/entry.ts";
import { isDeleted, readIdentity } from "../cluster-identity.ts";
import { checkLogUrl } from "../log-store.ts";
import type { ClusterIdentity } from "../log-types.ts";
import { slotOfLogKey } from "../log-reader.ts";
import { NO_END, readEntryAt, type LogEnd } from "./log-end.ts";
import { folders, isOurs } from "../own-objects.ts";
import { othersIn, type Others } from "./foreign-objects.ts";

/** What a purge would delete. */
export interface Survey {
  readonly url: string;
  /** Undefined if there is no cluster. */
  readonly identity: ClusterIdentity | undefined;
  /** An earlier purge did not finish. */
  readonly deletionStarted: boolean;
  readonly end: LogEnd;
  /** Number of MetaMaster's objects. */
  readonly objects: number;
  readonly bytes: number;
  /** Foreign objects, which a purge keeps. */
  readonly others: Others;
}

/**
 * Only reads. Throws `ForeignCluster`, `FormatTooNew`, `ClusterFileCorrupt`, and `HistoryMissing`
 * (invalid) if there are objects but no `cluster.json`, so that their owner is unknown.
 */
export async function surveyPrefix(bucket: Bucket, signal: AbortSignal): Promise<Survey> {
  const identity = await readIdentity(bucket, signal);
  if (identity !== undefined) checkLogUrl(bucket, identity);
  const others = await othersIn(bucket, signal);
  let objects = 0;
  let bytes = 0;
  let example: string | undefined;
  let identityCreated = false;
  // Sorted by slot, as they are listed.
  const entries: { first?: string; last?: string } = {};
  for (const folder of [CLUSTER_KEY, ...folders]) {
    for await (const page of pagesOf(bucket, folder, signal)) {
      for (const { key, size } of page) {
        if (!isOurs(key)) continue;
        objects += 1;
        bytes += size;
        identityCreated ||= key === CLUSTER_KEY;
        const isEntry = key.startsWith(LOG_PREFIX);
        example = isEntry ? (example ?? key) : key;
        if (!isEntry) continue;
        entries.first ??= key;
        entries.last = key;
      }
    }
  }
  const counted = { url: bucket.url, objects, bytes, others };
  if (identity === undefined) {
    // Another member created the cluster during the listing.
    if (identityCreated) return await surveyPrefix(bucket, signal);
    if (example !== undefined) throw noIdentity(bucket.url, objects, example);
    return { ...counted, identity, deletionStarted: false, end: NO_END };
  }
  return {
    ...counted,
    identity,
    deletionStarted: isDeleted(identity),
    end: await readLogEnd(entries, bucket, identity.uid, signal),
  };
}

/** The newest entry. The oldest one is read too, to verify that it belongs to the cluster. */
async function readLogEnd(
  { first, last }: { readonly first?: string; readonly last?: string },
  bucket: Bucket,
  uid: string,
  signal: AbortSignal,
): Promise<LogEnd> {
  if (first === undefined || last === undefined) return NO_END;
  await readEntryAt(bucket, slotOfLogKey(first, bucket.url), uid, signal);
  return await readEntryAt(bucket, slotOfLogKey(last, bucket.url), uid, signal);
}

function noIdentity(url: string, objects: number, example: string): MetaMasterError {
  return new MetaMasterError(
    "HistoryMissing",
    `${url} holds ${objects} objects such as ${example}, but no ${CLUSTER_KEY}, so it is unknown which cluster they belong to. Nothing was deleted.`,
    {
      details: { objects, example },
      hint: "Check `bucket.url`. If they belong to a cluster that is no longer needed, delete them with the object store's own tools.",
    },
  );
}

export function noCluster({ url, others }: Survey): MetaMasterError {
  const [first] = others.keys;
  const found =
    first === undefined
      ? "nothing"
      : `${others.whole ? "" : "at least "}${others.count} other objects such as ${first}`;
  return new MetaMasterError(
    "HistoryMissing",
    `There is no cluster in ${url}: it holds ${found}. Nothing was deleted.`,
    { hint: "Check `bucket.url`. Use --if-exists if the cluster may have been deleted already." },
  );
}
