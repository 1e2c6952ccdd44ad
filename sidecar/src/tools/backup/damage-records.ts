/**
 * Backups reuse objects without reading them. So a command that finds a damaged object leaves a
 * record in the backup store, and the next run checks that object before it reuses it.
 */
import { hasCode, messageOf, MetaMasterError } from "../../base/errors.ts";
import { sha256Hex } from "../../base/sha256.ts";
import type { Bucket } from "../../bucket/bucket.ts";
import { bytesSource } from "../../bucket/byte-source.ts";
import { TABLE_PREFIX } from "../../log/format/entry.ts";
import { listAll } from "../../replica/restore/backup-store.ts";

const DAMAGED_PREFIX = "damaged/";

/** Returns the key of the record which says that the object `key` was found damaged. */
export function damageRecordKey(key: string): string {
  return DAMAGED_PREFIX + sha256Hex(key);
}

/** Returns the keys of all records of damage in the backup store. */
export async function listDamageRecords(bucket: Bucket, signal: AbortSignal): Promise<Set<string>> {
  const keys = (await listAll(bucket, DAMAGED_PREFIX, signal)).map(({ key }) => key);
  return new Set(keys.filter((key) => /^[0-9a-f]{64}$/.test(key.slice(DAMAGED_PREFIX.length))));
}

/**
 * Records that these objects are damaged, and returns a sentence that says how they get repaired.
 * Returns undefined if backups reuse none of them. A failure, such as that of read-only
 * credentials, only changes that sentence.
 */
export async function recordDamage(
  bucket: Bucket,
  keys: readonly string[],
  signal: AbortSignal,
): Promise<string | undefined> {
  const reusable = keys.filter((key) => key.startsWith(TABLE_PREFIX));
  if (reusable.length === 0) return undefined;

  try {
    for (const key of reusable) {
      await bucket.put(damageRecordKey(key), bytesSource(Buffer.from(`${key}\n`)), { signal });
    }
    return "The next backup won't reuse what was found damaged. If the cluster still exists, run `metamaster backup create` now.";
  } catch (error) {
    signal.throwIfAborted();
    return `Run \`metamaster backup create --verify\`, or new backups will be damaged too, because this command can't record the damage in the store: ${messageOf(error)}`;
  }
}

/**
 * Returns a `catch` handler for a restore from the backup store `bucket`. It records the object
 * that a `BackupDamaged` error is about, and rethrows every error.
 */
export function recordDamageAndRethrow(
  bucket: Bucket,
  signal: AbortSignal,
): (error: unknown) => Promise<never> {
  return async (error) => {
    if (!hasCode(error, "BackupDamaged")) throw error;
    const advice = await recordDamage(bucket, [String(error.details["key"])], signal);
    if (advice === undefined) throw error;
    throw new MetaMasterError(error.code, error.message, {
      cause: error.cause,
      details: error.details,
      hint: `Run \`metamaster backup verify\` to see which backups are intact. ${advice}`,
    });
  };
}
