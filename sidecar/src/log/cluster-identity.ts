import type { Clock } from "../base/clock.ts";
import { MetaMasterError, hasCode, isKind } from "../base/errors.ts";
import { KEEP_DISK } from "../base/only-copy.ts";
import { checkVersion } from "../base/format-versions.ts";
import type { Random } from "../base/random.ts";
import type { Bucket } from "../bucket/bucket.ts";
import { bytesSource } from "../bucket/byte-source.ts";
import { keyIdOf } from "../bucket/encryption/object-cipher.ts";
import { CLUSTER_KEY, LOG_PREFIX, logKey, SNAPSHOT_PREFIX, type WriterId } from "./format/entry.ts";
import { Check, parseJson } from "./format/file-set-json.ts";
import { isSealed, sealJson } from "./format/sealed-json.ts";
import { canonicalUrl, checkLocation, type ClusterLocation } from "./cluster-location.ts";
import type { ClusterEnd, ClusterIdentity, Continuation, LogReader } from "./log-types.ts";
import { isOurs } from "./own-objects.ts";

/**
 * The size limit of `cluster.json`. No later version can raise it, because this version treats a
 * larger object as damaged.
 */
const CLUSTER_BYTES_MAX = 65_536;
const NAME_PATTERN = /^[A-Za-z0-9._-]{1,63}$/;
const URL_PATTERN = /^[a-z0-9]+:\/\/[\x21-\x7e]{1,2000}$/;
const TIME_PATTERN = /^[0-9TZ:.+-]{1,40}$/;

/**
 * The format version of a `cluster.json` without the field `ended`. Every release can read it, so
 * members can be upgraded and downgraded one at a time.
 */
export const VERSION_WITHOUT_END = 1;
/** The format version with `ended`. It stops the releases that would ignore that field. */
const VERSION_WITH_END = 2;

/** Where the first data of a new cluster comes from. */
export type ClusterOrigin = Pick<ClusterIdentity, "hasFounder" | "restorer" | "continues">;

export interface ClusterDeps {
  readonly bucket: Bucket;
  readonly clock: Clock;
  readonly random: Random;
  /**
   * Runs before anything is stored, and may return where the first data comes from. Throws if the
   * caller may not initialize a cluster.
   */
  readonly beforeCreation?: (signal: AbortSignal) => Promise<ClusterOrigin | void>;
  /**
   * Marks a data directory as the one that the new cluster starts from. It runs before
   * `cluster.json` is stored, so that a crash can't leave a cluster without that directory.
   */
  readonly saveFounder?: (uid: string) => Promise<void>;
}

/** Which cluster a member expects to find in its prefix. */
export interface ClusterExpectation {
  /** The setting `cluster`. */
  readonly name: string;
  /** The uid of the cluster that this member's disk belongs to, if any. */
  readonly uid: string | undefined;
  /** The URL at which the cluster must have been created. It is set only with encryption. */
  readonly location?: ClusterLocation | undefined;
}

/**
 * Reads the cluster's identity from `cluster.json`, and checks that it is the expected cluster. In
 * an empty prefix it initializes a new cluster (see `createCluster`). It throws:
 *
 * - `ForeignCluster`, `ClusterNameDiffers` or `ClusterCopied` (invalid) if the uid, the name or the
 *   URL is not the expected one.
 * - `ClusterMissing` (invalid) if `cluster.json` is missing, although a uid is expected or the bucket
 *   has a log.
 * - `ClusterEnded` (invalid) if `metamaster leave` has ended the cluster.
 * - `ClusterFileCorrupt`, `FormatTooNew`, and the bucket's own errors.
 */
export async function openCluster(
  deps: ClusterDeps,
  expected: ClusterExpectation,
  signal: AbortSignal,
): Promise<ClusterIdentity> {
  const found =
    (await readCluster(deps.bucket, signal, expected.uid)) ??
    (await createCluster(deps, expected, signal)).cluster;

  checkNameAndLocation(found, expected, deps.bucket.url);
  checkNotEnded(found, deps.bucket.url);
  return found;
}

/**
 * Throws `ClusterCopied` or `ClusterNameDiffers` (invalid) unless the cluster that was found at
 * `url` has the expected location and name.
 */
export function checkNameAndLocation(
  found: ClusterIdentity,
  expected: Omit<ClusterExpectation, "uid">,
  url: string,
): void {
  checkLocation(found, expected.location);
  if (found.name !== expected.name) {
    throw new MetaMasterError(
      "ClusterNameDiffers",
      `${url} belongs to the cluster ${found.name}, but this member's cluster is named ${expected.name}.`,
      { details: { found: found.name, expected: expected.name } },
    );
  }
}

/** Throws `ClusterEnded` (invalid) if the cluster that was found at `url` has ended. */
export function checkNotEnded(found: ClusterIdentity | undefined, url: string): void {
  if (found?.ended !== undefined) throw clusterEndedError(found.name, found.ended, url);
}

/** Builds the error for an attempt to use the cluster `name` at `url` after it has ended. */
export function clusterEndedError(name: string, ended: ClusterEnd, url: string): MetaMasterError {
  return new MetaMasterError(
    "ClusterEnded",
    `The cluster ${name} in ${url} was ended by \`metamaster leave\` at ${ended.at}. Its newest data was left in the data directory of ${ended.member}.`,
    { details: { ...ended } },
  );
}

/**
 * Overwrites `cluster.json` to record that the cluster has ended. If `ended` is undefined, it
 * removes that record instead.
 */
export async function storeEnd(
  bucket: Bucket,
  cluster: ClusterIdentity,
  ended: ClusterEnd | undefined,
  signal: AbortSignal,
): Promise<void> {
  const formatVersion = ended === undefined ? VERSION_WITHOUT_END : VERSION_WITH_END;
  const bytes = encodeCluster({ ...cluster, formatVersion, ended });
  await bucket.put(CLUSTER_KEY, bytesSource(bytes), { signal });
}

function foreignClusterError(url: string, found: string, expected: string): MetaMasterError {
  return new MetaMasterError(
    "ForeignCluster",
    `${url} belongs to the cluster ${found}, but this member's data belongs to ${expected}.`,
    { details: { found, expected } },
  );
}

/**
 * Reads the cluster's identity from the bucket, and never creates it. Undefined if there is none.
 * Throws `ForeignCluster` (invalid) if its uid is not the expected one, and `BackupPrefixRefused`
 * (invalid) if the prefix has backups.
 */
export async function readCluster(
  bucket: Bucket,
  signal: AbortSignal,
  uid?: string,
): Promise<ClusterIdentity | undefined> {
  const found = await readIdentity(bucket, signal);
  if (found?.hasBackups === true) {
    throw new MetaMasterError(
      "BackupPrefixRefused",
      `${bucket.url} has the backups of the cluster ${found.name}, so it can't be \`bucket.url\`.`,
      {
        hint: "To read the backups, set it as `backup.bucket.url`, and run `metamaster restore --backup latest`. To start a cluster from them, set it as `bootstrap.from.url`, and use an empty prefix as `bucket.url`.",
      },
    );
  }
  if (found !== undefined && uid !== undefined && found.uid !== uid) {
    throw foreignClusterError(bucket.url, found.uid, uid);
  }
  return found;
}

/**
 * Reads `cluster.json` from the prefix of a cluster or of its backups. Undefined if it is missing.
 * A corrupt or oversized file is fetched a second time, and this throws if it is still unusable.
 */
export async function readIdentity(
  bucket: Bucket,
  signal: AbortSignal,
): Promise<ClusterIdentity | undefined> {
  for (let attempt = 1; ; attempt++) {
    try {
      const bytes = await bucket.get(CLUSTER_KEY, { maxBytes: CLUSTER_BYTES_MAX, signal });
      return bytes === undefined ? undefined : decodeCluster(bytes, bucket.url);
    } catch (error) {
      const isDamaged = hasCode(error, "ClusterFileCorrupt", "ObjectTooLarge");
      if (attempt === 2 || !isDamaged) throw error;
    }
  }
}

/**
 * Initializes a cluster in an empty prefix by storing a new identity as `cluster.json`. Before that
 * it calls `beforeCreation`, which may refuse, and `saveFounder`. Returns the stored identity, with
 * `isNew: false` if another process was faster. Throws `ClusterMissing` (invalid) if this member's
 * data already belongs to a cluster, or if the prefix has entries or snapshots but no
 * `cluster.json`.
 */
export async function createCluster(
  { bucket, clock, random, beforeCreation, saveFounder }: ClusterDeps,
  { name, uid: expected, location }: ClusterExpectation,
  signal: AbortSignal,
): Promise<{ readonly cluster: ClusterIdentity; readonly isNew: boolean }> {
  if (expected !== undefined) {
    throw new MetaMasterError(
      "ClusterMissing",
      `${bucket.url} holds no cluster, but this member's data belongs to the cluster ${expected}.`,
      { details: { expected } },
    );
  }

  const origin = await beforeCreation?.(signal);
  // If only `cluster.json` was lost, storing one with a new uid would stop a healthy primary.
  const known = await findEntryOrSnapshot(bucket, signal);
  if (known !== undefined) {
    const found = await readCluster(bucket, signal);
    if (found !== undefined) return { cluster: found, isNew: false };
    throw identityLostError(bucket, known);
  }

  const mine: ClusterIdentity = {
    formatVersion: VERSION_WITHOUT_END,
    name,
    uid: Buffer.from(random.bytes(16)).toString("hex"),
    createdAt: new Date(clock.wallMs()).toISOString(),
    ...(location === undefined ? {} : { url: canonicalUrl(location.url) }),
    ...(saveFounder === undefined ? {} : { hasFounder: true }),
    ...origin,
  };

  await saveFounder?.(mine.uid);
  // Another member may have been faster, so the stored identity counts.
  await bucket.putIfAbsent(CLUSTER_KEY, encodeCluster(mine), { signal });
  const found = await readCluster(bucket, signal);
  if (found !== undefined) return { cluster: found, isNew: found.uid === mine.uid };
  throw new MetaMasterError(
    "SlotVanished",
    `${CLUSTER_KEY} in ${bucket.url} existed, and was gone a moment later.`,
  );
}

/**
 * Throws `ClusterMissing` (invalid) if the prefix has entries or snapshots, as `createCluster`
 * would. Call it for a prefix without `cluster.json`.
 */
export async function checkNoRemains(bucket: Bucket, signal: AbortSignal): Promise<void> {
  const known = await findEntryOrSnapshot(bucket, signal);
  if (known !== undefined) throw identityLostError(bucket, known);
}

/**
 * Returns the key of any log entry or snapshot in the prefix, or undefined if there is none. The
 * first claim is never trimmed, but checking slot 0 is not enough: later entries may have been
 * written after the prefix was emptied.
 */
async function findEntryOrSnapshot(
  bucket: Bucket,
  signal: AbortSignal,
): Promise<string | undefined> {
  if ((await bucket.head(logKey(0), { signal })) !== undefined) return logKey(0);
  for (const prefix of [LOG_PREFIX, SNAPSHOT_PREFIX]) {
    const { objects } = await bucket.list(prefix, { signal });
    for (const { key } of objects) {
      if (isOurs(key) && (await bucket.head(key, { signal })) !== undefined) return key;
    }
  }
  return undefined;
}

/** Builds the error for a prefix that has the entry or snapshot `key`, but no `cluster.json`. */
function identityLostError({ url }: Bucket, key: string): MetaMasterError {
  return new MetaMasterError(
    "ClusterMissing",
    `${CLUSTER_KEY} is missing in ${url}, but ${key} exists.`,
    {
      hint: "A running primary stores it again within about 30 s. If there is none, restore the object from the bucket's versions. To start a new cluster, use another prefix. Don't delete these objects: they may be the only copy of the data, or belong to another cluster.",
    },
  );
}

/**
 * Stores `cluster.json` again if it is lost or damaged, and returns whether that was necessary.
 *
 * Only a primary may call this. It passes its own claim, whose presence proves that the prefix was
 * not emptied. If the claim is missing too, this throws `ClusterMissing` (invalid) and stores
 * nothing. Throws `ForeignCluster` (invalid) if another cluster has started in the prefix, and
 * `ClusterEnded` (invalid) if this one has ended.
 */
export async function restoreIdentity(
  bucket: Bucket,
  reader: Pick<LogReader, "cluster" | "read">,
  claim: { readonly slot: number; readonly writer: WriterId },
  signal: AbortSignal,
): Promise<boolean> {
  const { cluster } = reader;
  let isDamaged = false;
  const found = await readCluster(bucket, signal, cluster.uid).catch((error: unknown) => {
    // This member has decrypted the object before, so an unknown encryption key means damage.
    isDamaged = isKind(error, "corrupt") || hasCode(error, "BucketEncryptionKeyMissing");
    if (!isDamaged) throw error;
    return undefined;
  });
  checkNotEnded(found, bucket.url);
  if (found !== undefined) return false;

  const header = (await reader.read(claim.slot, signal))?.header;
  // In an emptied prefix, another member that slept may have written to the same slot.
  if (header?.kind !== "claim" || header.writer.nonce !== claim.writer.nonce) {
    throw new MetaMasterError(
      "ClusterMissing",
      `${CLUSTER_KEY} and the claim in ${logKey(claim.slot)} are missing in ${bucket.url}.`,
      {
        hint: `If the cluster was not deleted, restore both from the bucket's versions. ${KEEP_DISK}`,
      },
    );
  }

  const bytes = encodeCluster(cluster);
  if (isDamaged) await bucket.put(CLUSTER_KEY, bytesSource(bytes), { signal });
  else await bucket.putIfAbsent(CLUSTER_KEY, bytes, { signal });
  return true;
}

/**
 * Reads `cluster.json` to check that this member's cluster was not deleted while the member slept.
 * Throws `ClusterDeleted` if that object is missing, even if the log still exists, and
 * `ForeignCluster` (invalid) if it belongs to another cluster.
 */
export async function checkNotDeleted(
  bucket: Bucket,
  { uid }: ClusterIdentity,
  signal: AbortSignal,
): Promise<void> {
  if ((await readCluster(bucket, signal, uid)) === undefined) {
    throw await clusterDeletedError(bucket, signal);
  }
}

/**
 * Reads `cluster.json` to check that a member may still write to the log. Throws like
 * `checkNotDeleted`, and also `ClusterEnded` (invalid). Readers use `checkNotDeleted` instead,
 * because an ended cluster stays readable.
 */
export async function checkNotDeletedOrEnded(
  bucket: Bucket,
  { uid }: ClusterIdentity,
  signal: AbortSignal,
): Promise<void> {
  const found = await readCluster(bucket, signal, uid);
  if (found === undefined) throw await clusterDeletedError(bucket, signal);
  checkNotEnded(found, bucket.url);
}

/**
 * Builds the error `ClusterDeleted` for a cluster whose `cluster.json` has disappeared. A member
 * can't tell a deletion from a store that lost everything. This asks the bucket whether the first
 * claim still exists, and reports that as `details.hasLog`. If it does, the prefix is not emptied
 * yet.
 */
export async function clusterDeletedError(
  bucket: Bucket,
  signal: AbortSignal,
): Promise<MetaMasterError> {
  const hasLog = (await bucket.head(logKey(0), { signal })) !== undefined;
  const remedy = hasLog
    ? `A running primary stores ${CLUSTER_KEY} again, and this member then continues by itself. Without one, restore it from the bucket's versions.`
    : `Stop all members, and restore the bucket's objects from their versions. ${KEEP_DISK}`;
  return new MetaMasterError(
    "ClusterDeleted",
    `${CLUSTER_KEY} in ${bucket.url} is gone: the cluster was deleted, or the bucket has lost its objects.`,
    {
      details: { hasLog },
      hint: `If you did not delete it, keep the members' data directories, which may have the last copy. ${remedy}`,
    },
  );
}

/** Encodes a cluster's identity as the content of `cluster.json`, with a checksum. */
export function encodeCluster(identity: ClusterIdentity): Uint8Array {
  const { formatVersion, name, uid, createdAt, url, hasFounder, hasBackups, continues } = identity;
  return sealJson({
    metamaster: "cluster",
    formatVersion,
    name,
    uid,
    createdAt,
    url,
    hasFounder,
    restorer: identity.restorer,
    hasBackups,
    continues,
    ended: identity.ended,
  });
}

/**
 * Parses and verifies the content of `cluster.json`. Throws `ClusterFileCorrupt`, `FormatTooNew` or
 * `BucketEncryptionKeyMissing`. `url` is only used in these errors.
 */
export function decodeCluster(bytes: Uint8Array, url: string): ClusterIdentity {
  const fail = (reason: string): MetaMasterError =>
    new MetaMasterError("ClusterFileCorrupt", `${CLUSTER_KEY} in ${url} is damaged: ${reason}.`);
  checkEncryption(bytes, url);
  const check = new Check(fail);
  const raw = check.object(parseJson(bytes, "it", fail), "it");
  if (raw["metamaster"] !== "cluster") throw fail("it was not written by MetaMaster");
  if (!isSealed(bytes)) throw fail("its sha256 doesn't match");
  const formatVersion = check.count(raw["formatVersion"], "formatVersion", 1);
  checkVersion("cluster", formatVersion, `${CLUSTER_KEY} in ${url}`);

  return {
    formatVersion,
    name: check.text(raw["name"], "name", NAME_PATTERN),
    uid: check.text(raw["uid"], "uid", /^[\x21-\x7e]{1,128}$/),
    createdAt: check.text(raw["createdAt"], "createdAt", TIME_PATTERN),
    ...(raw["url"] === undefined ? {} : { url: check.text(raw["url"], "url", URL_PATTERN) }),
    ...(raw["hasFounder"] === true ? { hasFounder: true } : {}),
    ...(raw["restorer"] === undefined
      ? {}
      : { restorer: check.text(raw["restorer"], "restorer", NAME_PATTERN) }),
    ...(raw["hasBackups"] === true ? { hasBackups: true } : {}),
    ...(raw["continues"] === undefined
      ? {}
      : { continues: parseContinuation(raw["continues"], check) }),
    ...(raw["ended"] === undefined ? {} : { ended: parseEnd(raw["ended"], check) }),
  };
}

/** Validates and returns the field `ended` of `cluster.json`. */
function parseEnd(value: unknown, check: Check): ClusterEnd {
  const { at, member, slot } = check.object(value, "ended");
  return {
    at: check.text(at, "ended.at", TIME_PATTERN),
    member: check.text(member, "ended.member", NAME_PATTERN),
    slot: check.count(slot, "ended.slot", 0),
  };
}

/** Validates and returns the field `continues` of `cluster.json`. */
function parseContinuation(value: unknown, check: Check): Continuation {
  const { backups, timeline, after } = check.object(value, "continues");
  return {
    backups: check.text(backups, "continues.backups", /^[\x21-\x7e]{1,128}$/),
    timeline: check.count(timeline, "continues.timeline", 2),
    ...(after === undefined ? {} : { after: check.text(after, "continues.after", /^\d+-\d+$/) }),
  };
}

/**
 * Throws if the bytes of `cluster.json` show that the cluster is encrypted while this process
 * doesn't use encryption, or the reverse. That setting can't change after the first start.
 */
function checkEncryption(bytes: Uint8Array, url: string): void {
  if (keyIdOf(bytes, `${CLUSTER_KEY} in ${url}`) !== undefined) {
    throw new MetaMasterError(
      "BucketEncryptionKeyMissing",
      `The cluster in ${url} is encrypted, but \`bucket.encryptionKeysDirectory\` is not set.`,
      { hint: "Set it to the directory with the cluster's keys." },
    );
  }
  // An encrypted bucket returns only zeros for an object that is not encrypted.
  if (bytes.some((byte) => byte !== 0)) return;
  throw new MetaMasterError(
    "ClusterFileCorrupt",
    `${CLUSTER_KEY} in ${url} is damaged or not encrypted.`,
    {
      hint: "If the cluster was created without encryption, remove `bucket.encryptionKeysDirectory`. Otherwise restore an earlier version of the object.",
    },
  );
}
