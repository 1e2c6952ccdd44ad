import { sha256Hex } from "../../base/sha256.ts";
import { MetaMasterError, hasCode, isKind } from "../../base/errors.ts";
import type { Bucket } from "../../bucket/bucket.ts";
import { ENTRY_OBJECT_BYTES_MAX, decodeEntryHeader } from "../../formats/entry-codec.ts";
import { logKey, type Digest, type EntryHeader } from "../../formats/entry.ts";

/** The newest entry of a log. */
export interface LogEnd {
  /** -1 in an empty log. */
  readonly slot: number;
  /** Digest of the object. "" in an empty log. */
  readonly chain: Digest;
  /** Undefined if the log is empty, the entry is corrupt, or a purge wrote it. */
  readonly header: EntryHeader | undefined;
  /** True if a purge wrote this entry. No member can write after it. */
  readonly fenced: boolean;
}

/** The end of an empty log. */
export const NO_END: LogEnd = { slot: -1, chain: "", header: undefined, fenced: false };

/** Throws `ForeignCluster` and `FormatTooNew` (invalid). A corrupt entry does not stop a purge. */
export async function readEntryAt(
  bucket: Bucket,
  slot: number,
  uid: string,
  signal: AbortSignal,
): Promise<LogEnd> {
  const key = logKey(slot);
  const bytes = await bytesOf(bucket, key, signal);
  const chain = sha256Hex(bytes);
  try {
    const header = decodeEntryHeader(bytes, key);
    if (header.cluster === uid) return { slot, chain, header, fenced: false };
    throw new MetaMasterError(
      "ForeignCluster",
      `${key} in ${bucket.url} belongs to the cluster ${header.cluster}, but the prefix belongs to ${uid}. Nothing was deleted.`,
      {
        details: { key, found: header.cluster, expected: uid },
        hint: "Two clusters wrote below one prefix, or objects were copied between prefixes. Find out which cluster is still needed, and delete the other one's objects by hand.",
      },
    );
  } catch (error) {
    if (hasCode(error, "ClusterDeleted")) return { slot, chain, header: undefined, fenced: true };
    if (!isKind(error, "corrupt")) throw error;
    return { slot, chain, header: undefined, fenced: false };
  }
}

async function bytesOf(bucket: Bucket, key: string, signal: AbortSignal): Promise<Uint8Array> {
  try {
    return (
      (await bucket.get(key, { maxBytes: ENTRY_OBJECT_BYTES_MAX, signal })) ?? new Uint8Array()
    );
  } catch (error) {
    if (!hasCode(error, "ObjectTooLarge")) throw error;
    return new Uint8Array();
  }
}
