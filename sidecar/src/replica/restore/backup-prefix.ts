import type { Compression } from "../../base/compression.ts";
import { hasCode, MetaMasterError } from "../../base/errors.ts";
import type { Bucket } from "../../bucket/bucket.ts";
import { CLUSTER_KEY, SNAPSHOT_PREFIX } from "../../log/format/entry.ts";
import { encodeCluster, readIdentity } from "../../log/cluster-identity.ts";
import { canonicalUrl, checkLocation, type ClusterLocation } from "../../log/cluster-location.ts";
import type { ClusterIdentity } from "../../log/log-types.ts";
import { timelineIn } from "./backup-id.ts";
import { BackupStore, isReadable } from "./backup-store.ts";

/** The keys by which a listing shows a cluster, at the prefix or below it. */
const OF_A_CLUSTER = /\/cluster\.json$|(^|\/)log\/\d{17}/;

export interface BackupPrefix {
  /** Must retry transient errors. */
  readonly bucket: Bucket;
  readonly compression: Compression;
  /** Only with encryption. */
  readonly location: ClusterLocation | undefined;
}

/** Opens backups for reading. Undefined if the prefix has none. */
export async function openBackups(
  prefix: BackupPrefix,
  signal: AbortSignal,
): Promise<BackupStore | undefined> {
  const { bucket } = prefix;
  const cluster = await identityOf(prefix, signal);
  if (cluster !== undefined) return new BackupStore({ ...prefix, cluster });
  const { objects } = await bucket.list(SNAPSHOT_PREFIX, { limit: 1, signal });
  if (objects.length === 0) return undefined;
  throw new MetaMasterError(
    "BackupDamaged",
    `${CLUSTER_KEY} is missing in ${bucket.url}, but there are snapshots.`,
    { hint: "Restore it from the bucket's versions. `metamaster backup create` also writes it." },
  );
}

/** Opens the prefix for new backups of this cluster, and marks it if it is new. */
export async function claimBackups(
  prefix: BackupPrefix & { readonly beforeCreation: () => Promise<void> },
  cluster: ClusterIdentity,
  signal: AbortSignal,
): Promise<BackupStore> {
  const { bucket, location } = prefix;
  let found = await identityOf(prefix, signal);
  if (found === undefined) {
    const { formatVersion, name, createdAt, continues } = cluster;
    const url = location && canonicalUrl(location.originalUrl ?? location.url);
    // If only `cluster.json` is lost, the prefix may have the uid of an earlier cluster.
    const stores = [cluster.uid, ...(continues === undefined ? [] : [continues.backups])].map(
      (uid) => new BackupStore({ ...prefix, cluster: { formatVersion, name, uid, createdAt } }),
    );
    const mine = { ...(await checkUnused(bucket, stores, signal)), url, hasBackups: true };
    await prefix.beforeCreation();
    await bucket.putIfAbsent(CLUSTER_KEY, encodeCluster(mine), { signal });
    // Another run may have been faster.
    found = await identityOf(prefix, signal);
  }
  // A copy with another name is a trial, which must not take the prefix from the original.
  if (
    found?.name === cluster.name &&
    timelineIn(found, cluster.uid, cluster.continues) !== undefined
  )
    return new BackupStore({ ...prefix, cluster: found });
  const other = found === undefined ? "" : `: ${found.name}, created at ${found.createdAt}`;
  throw prefixRefused(
    bucket,
    `has the backups of another cluster${other}. Only a cluster of that name that was recovered from these backups can continue them`,
  );
}

/** Returns the first identity that fits the backups in the prefix. */
async function checkUnused(
  bucket: Bucket,
  stores: readonly BackupStore[],
  signal: AbortSignal,
): Promise<ClusterIdentity> {
  const { objects } = await bucket.list("", { signal });
  const taken = objects.find(({ key }) => OF_A_CLUSTER.test(key));
  if (taken !== undefined) throw prefixRefused(bucket, `overlaps with a cluster: ${taken.key}`);
  const last = (await stores[0]?.listSnapshots(signal))?.at(-1);
  for (const store of stores)
    if (last === undefined || isReadable(await store.read(last.key, signal))) return store.cluster;
  throw prefixRefused(bucket, `has ${last?.key}, which is no backup of this cluster`);
}

async function identityOf(
  { bucket, location }: BackupPrefix,
  signal: AbortSignal,
): Promise<ClusterIdentity | undefined> {
  try {
    const found = await readIdentity(bucket, signal);
    if (found === undefined) return undefined;
    if (found.hasBackups !== true)
      throw prefixRefused(
        bucket,
        `is the prefix of the cluster ${found.name}, not one of backups`,
        "Check `backup.bucket.url`.",
      );
    checkLocation(found, location);
    return found;
  } catch (error) {
    throw withBackupSettings(error, bucket);
  }
}

/** These errors name the settings of a cluster's bucket. */
function withBackupSettings(error: unknown, { url }: Bucket): unknown {
  const change = (hint: string, { code }: MetaMasterError, message: string): MetaMasterError =>
    new MetaMasterError(code, message, { cause: error, hint });
  if (hasCode(error, "ClusterCopied"))
    return change("If you moved them, set `backup.bucket.originalUrl`.", error, error.message);
  if (hasCode(error, "ClusterFileCorrupt")) {
    const hint = `If the backups are not encrypted, remove \`backup.bucket.encryptionKeysDirectory\`. Otherwise restore ${CLUSTER_KEY} from the bucket's versions, or remove it and run \`metamaster backup create\`.`;
    return change(hint, error, error.message);
  }
  if (!hasCode(error, "BucketEncryptionKeyMissing")) return error;
  const hint = "Put all keys of the backups into `backup.bucket.encryptionKeysDirectory`.";
  const hasKeys = error.details["key"] !== undefined;
  return change(hint, error, hasKeys ? error.message : `The backups in ${url} are encrypted.`);
}

/** Builds the error for a prefix that can't be used for these backups. `why` follows its URL. */
export function prefixRefused({ url }: Bucket, why: string, hint?: string): MetaMasterError {
  return new MetaMasterError("BackupPrefixRefused", `${url} ${why}.`, { hint, details: { url } });
}
