import { hasCode, MetaMasterError } from "../base/errors.ts";
import type { Random } from "../base/random.ts";
import { sha256Hex } from "../base/sha256.ts";
import type { Bucket } from "../bucket/bucket.ts";
import { pagesOf } from "../bucket/list-pages.ts";
import { LOG_OWNER_PREFIX, logOwnerKey } from "../formats/entry.ts";
import type { ClusterIdentity } from "./log-types.ts";
import { isOurs } from "./own-objects.ts";
import { putDefaults, readSlot } from "./slot-put.ts";

/** Length of the digest in the uid. */
const DIGEST = 16;

/** Throws `LogStoreMismatch` (invalid) if the cluster's log is in another store. */
export function checkLogUrl(bucket: Bucket, cluster: ClusterIdentity): void {
  if (cluster.logUrl !== bucket.logUrl) throw logStoreMismatch(cluster, bucket.logUrl);
}

/**
 * Throws `LogStoreMismatch` (invalid) if the log's store has lost its contents, or is another one
 * under the same URL, for example a folder that is not mounted. The marker is created before
 * `cluster.json`. If only the marker is lost, the first claim shows that the log is there.
 */
export async function checkLogStore(
  bucket: Bucket,
  cluster: ClusterIdentity,
  signal: AbortSignal,
): Promise<void> {
  if (await hasLogOwner(bucket, cluster, signal)) return;
  const first = await readSlot(bucket, 0, putDefaults.tryMs, signal);
  if (first?.header?.cluster !== cluster.uid) throw logStoreEmptied(cluster);
}

/** True also if the log has no store of its own. */
export async function hasLogOwner(
  bucket: Bucket,
  { uid, logUrl }: ClusterIdentity,
  signal: AbortSignal,
): Promise<boolean> {
  return logUrl === undefined || (await bucket.head(logOwnerKey(uid), { signal })) !== undefined;
}

export async function putLogOwner(
  bucket: Bucket,
  uid: string,
  signal: AbortSignal,
): Promise<"created" | "exists"> {
  return await bucket.putIfAbsent(logOwnerKey(uid), Buffer.from(bucket.url), { signal });
}

/**
 * The uid of a new cluster. If the log has a store of its own, the first half is a digest of the
 * URLs. So a listing of the markers shows whether the cluster of another main bucket uses the
 * store.
 */
export function newUid(bucket: Bucket, random: Random): string {
  const uid = Buffer.from(random.bytes(16)).toString("hex");
  return bucket.logUrl === undefined
    ? uid
    : sha256Hex(bucket.url).slice(0, DIGEST) + uid.slice(DIGEST);
}

/** The prefix of the markers of this main bucket's clusters. */
export function ownMarkers(uid: string): string {
  return logOwnerKey(uid.slice(0, DIGEST));
}

/**
 * Creates the marker, and throws what `checkNotShared` throws. Of two clusters that start together,
 * at least one sees the other's marker.
 */
export async function reserveLogStore(
  bucket: Bucket,
  uid: string,
  signal: AbortSignal,
): Promise<void> {
  const outcome = await putLogOwner(bucket, uid, signal);
  try {
    await checkNotShared(bucket, uid, signal);
  } catch (error) {
    // After another error it stays for the next attempt.
    if (outcome === "created" && hasCode(error, "LogStoreMismatch"))
      await bucket.delete(logOwnerKey(uid), { signal });
    throw error;
  }
}

/**
 * Throws `LogStoreMismatch` (invalid) if the cluster of another main bucket uses the log's store,
 * or is still being deleted from it.
 */
export async function checkNotShared(
  bucket: Bucket,
  uid: string,
  signal: AbortSignal,
): Promise<void> {
  for await (const page of pagesOf(bucket, LOG_OWNER_PREFIX, signal)) {
    const other = page.find(({ key }) => isOurs(key) && !key.startsWith(ownMarkers(uid)));
    if (other !== undefined) throw logStoreShared(bucket, other.key);
  }
}

function logStoreShared({ logUrl }: Bucket, key: string): MetaMasterError {
  return new MetaMasterError(
    "LogStoreMismatch",
    `${logUrl} holds the log of another cluster: ${key} is there.`,
    {
      hint: `Use another bucket or prefix in \`bucket.log.url\`. If that cluster is being deleted, wait until it is gone. Delete ${key} only if you are sure that the cluster no longer exists. Without encryption, this object contains the URL of its bucket.`,
    },
  );
}

function logStoreMismatch(
  { logUrl }: ClusterIdentity,
  configured: string | undefined,
): MetaMasterError {
  const setting = configured === undefined ? "is not set" : `is ${configured}`;
  return new MetaMasterError(
    "LogStoreMismatch",
    logUrl === undefined
      ? `This cluster's log is in its main bucket, but \`bucket.log.url\` ${setting}.`
      : `This cluster's log is in ${logUrl}, but \`bucket.log.url\` ${setting}.`,
    {
      details: { expected: logUrl },
      hint: `${logUrl === undefined ? "Remove `bucket.log`" : `Set \`bucket.log.url\` to ${logUrl}`}. It can't be changed later: to move the log, start a new cluster with \`bootstrapFrom\`.`,
    },
  );
}

function logStoreEmptied({ uid, logUrl }: ClusterIdentity): MetaMasterError {
  return new MetaMasterError(
    "LogStoreMismatch",
    `${logUrl} does not hold the log of this cluster: ${logOwnerKey(uid)} is missing there.`,
    {
      hint: "Check `bucket.log`, and that a folder is mounted. If the store has lost its contents, start a new cluster with the former primary's databases and `bootstrap: Adopt`.",
    },
  );
}
