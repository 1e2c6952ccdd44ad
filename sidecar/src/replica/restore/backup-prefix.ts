import type { Compression } from "../../base/compression.ts";
import { hasCode, MetaMasterError } from "../../base/errors.ts";
import type { Bucket } from "../../bucket/bucket.ts";
import { CLUSTER_KEY, SNAPSHOT_PREFIX } from "../../log/format/entry.ts";
import { encodeCluster, readIdentity, VERSION_WITHOUT_END } from "../../log/cluster-identity.ts";
import { canonicalUrl, checkLocation, type ClusterLocation } from "../../log/cluster-location.ts";
import type { ClusterIdentity } from "../../log/log-types.ts";
import { timelineIn } from "./backup-id.ts";
import { BackupStore, isReadable } from "./backup-store.ts";

/** Matches the keys that reveal a cluster at the listed prefix or below it. */
const CLUSTER_KEY_PATTERN = /\/cluster\.json$|(^|\/)log\/\d{17}/;

/** What is needed to access a prefix of backups. */
export interface BackupPrefix {
  /** Must retry transient errors. */
  readonly bucket: Bucket;
  readonly compression: Compression;
  /** The URLs to compare with the one in `cluster.json`. Undefined without encryption. */
  readonly location: ClusterLocation | undefined;
}

/**
 * Opens a prefix of backups for reading. Returns undefined if it was never used for backups. Throws
 * `BackupDamaged` if it has snapshots but no `cluster.json`.
 */
export async function openBackups(
  prefix: BackupPrefix,
  signal: AbortSignal,
): Promise<BackupStore | undefined> {
  const { bucket } = prefix;
  const cluster = await readPrefixIdentity(prefix, signal);
  if (cluster !== undefined) return new BackupStore({ ...prefix, cluster });
  const { objects } = await bucket.list(SNAPSHOT_PREFIX, { limit: 1, signal });
  if (objects.length === 0) return undefined;
  throw new MetaMasterError(
    "BackupDamaged",
    `${CLUSTER_KEY} is missing in ${bucket.url}, but there are snapshots.`,
    { hint: "Restore it from the bucket's versions. `metamaster backup create` also writes it." },
  );
}

/**
 * Opens a prefix for writing this cluster's backups. If the prefix has no `cluster.json`, calls
 * `beforeCreation` and creates one. Throws `BackupPrefixRefused` if the prefix holds a cluster, or
 * the backups of another cluster.
 */
export async function claimBackups(
  prefix: BackupPrefix & { readonly beforeCreation: () => Promise<void> },
  cluster: ClusterIdentity,
  signal: AbortSignal,
): Promise<BackupStore> {
  const { bucket, location } = prefix;
  let found = await readPrefixIdentity(prefix, signal);
  if (found === undefined) {
    const { name, createdAt, continues } = cluster;
    // Backups don't end with their cluster.
    const formatVersion = VERSION_WITHOUT_END;
    const url = location && canonicalUrl(location.originalUrl ?? location.url);
    // If only `cluster.json` is lost, the prefix may have the uid of an earlier cluster.
    const stores = [cluster.uid, ...(continues === undefined ? [] : [continues.backups])].map(
      (uid) => new BackupStore({ ...prefix, cluster: { formatVersion, name, uid, createdAt } }),
    );
    const mine = { ...(await chooseIdentity(bucket, stores, signal)), url, hasBackups: true };
    await prefix.beforeCreation();
    await bucket.putIfAbsent(CLUSTER_KEY, encodeCluster(mine), { signal });
    // Another run may have been faster.
    found = await readPrefixIdentity(prefix, signal);
  }

  // A recovered cluster with another name is only a trial, and must not take over the prefix.
  if (
    found?.name === cluster.name &&
    timelineIn(found, cluster.uid, cluster.continues) !== undefined
  ) {
    return new BackupStore({ ...prefix, cluster: found });
  }
  const other = found === undefined ? "" : `: ${found.name}, created at ${found.createdAt}`;
  throw prefixRefused(
    bucket,
    `has the backups of another cluster${other}. Only a cluster of that name that was recovered from these backups can continue them`,
  );
}

/**
 * Chooses the identity for a prefix without `cluster.json`: that of the first store that can read
 * the newest backup, or of the very first if there is no backup. Throws `BackupPrefixRefused` if
 * none can, or if the prefix overlaps with a cluster.
 */
async function chooseIdentity(
  bucket: Bucket,
  stores: readonly BackupStore[],
  signal: AbortSignal,
): Promise<ClusterIdentity> {
  const { objects } = await bucket.list("", { signal });
  const taken = objects.find(({ key }) => CLUSTER_KEY_PATTERN.test(key));
  if (taken !== undefined) throw prefixRefused(bucket, `overlaps with a cluster: ${taken.key}`);

  const last = (await stores[0]?.listSnapshots(signal))?.at(-1);
  for (const store of stores) {
    if (last === undefined || isReadable(await store.read(last.key, signal))) return store.cluster;
  }
  throw prefixRefused(bucket, `has ${last?.key}, which is not a backup of this cluster`);
}

/**
 * Reads the `cluster.json` of a prefix of backups, or returns undefined if it is missing. Throws if
 * the prefix is a cluster's own, or if encrypted backups are not at their original URL.
 */
async function readPrefixIdentity(
  { bucket, location }: BackupPrefix,
  signal: AbortSignal,
): Promise<ClusterIdentity | undefined> {
  try {
    const found = await readIdentity(bucket, signal);
    if (found === undefined) return undefined;
    if (found.hasBackups !== true) {
      throw prefixRefused(
        bucket,
        `is the prefix of the cluster ${found.name}, not a prefix of backups`,
        "Check `backup.bucket.url`.",
      );
    }
    checkLocation(found, location);
    return found;
  } catch (error) {
    throw withBackupSettings(error, bucket);
  }
}

/**
 * Returns a copy of the error whose hint refers to the `backup.bucket` settings instead of those of
 * the cluster's bucket. Errors that need no such hint are returned unchanged.
 */
function withBackupSettings(error: unknown, { url }: Bucket): unknown {
  const change = (hint: string, { code }: MetaMasterError, message: string): MetaMasterError =>
    new MetaMasterError(code, message, { cause: error, hint });
  if (hasCode(error, "ClusterCopied")) {
    return change("If you moved them, set `backup.bucket.originalUrl`.", error, error.message);
  }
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
