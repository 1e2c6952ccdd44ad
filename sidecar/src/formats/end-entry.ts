import { MetaMasterError } from "../base/errors.ts";
import { startEmpty } from "../base/only-copy.ts";
import { DIGEST_BYTES, PREFIX_BYTES, digestsOf, writePrefix } from "./entry-frame.ts";
import type { Digest } from "./entry.ts";

/**
 * The format of the entry that ends the log of a deleted cluster. It is not format 1, so that an
 * older release halts (`FormatTooNew`) instead of writing behind it.
 */
export const END_FORMAT_VERSION = 2;
const KIND = "end";

export interface EndHeader {
  readonly cluster: string;
  readonly slot: number;
  /** The epoch of the previous entry, or 0 if it is unknown. */
  readonly epoch: number;
  readonly previous: Digest;
  readonly by: string;
  readonly wallTimeMs: number;
}

export function encodeEnd({ cluster, slot, epoch, previous, by, wallTimeMs }: EndHeader): {
  readonly bytes: Uint8Array;
  readonly chain: Digest;
} {
  const fields = {
    version: END_FORMAT_VERSION,
    cluster,
    slot,
    epoch,
    kind: KIND,
    previous,
    by,
    wallTimeMs,
  };
  const header = Buffer.from(JSON.stringify(fields));
  const end = PREFIX_BYTES + header.length;
  const bytes = Buffer.alloc(end + DIGEST_BYTES);
  writePrefix(bytes, { version: END_FORMAT_VERSION, header: header.length, body: 0, packed: 0 });
  bytes.set(header, PREFIX_BYTES);
  const { digest, chain } = digestsOf(bytes.subarray(0, end));
  bytes.set(digest, end);
  return { bytes, chain };
}

/**
 * Expects an object of this format with a valid digest. Returns false if a later release uses the
 * format for something else, too.
 */
export function isEnd(bytes: Buffer): boolean {
  const headerBytes = bytes.readUInt32LE(8);
  if (PREFIX_BYTES + headerBytes + DIGEST_BYTES !== bytes.length) return false;
  try {
    const header: unknown = JSON.parse(
      bytes.toString("utf8", PREFIX_BYTES, PREFIX_BYTES + headerBytes),
    );
    return typeof header === "object" && header !== null && Reflect.get(header, "kind") === KIND;
  } catch {
    return false;
  }
}

/** For a reader that finds the end entry, or a cluster identity that says the same. */
export function clusterDeleted(where: string): MetaMasterError {
  return new MetaMasterError(
    "ClusterDeleted",
    `${where}: \`metamaster purge\` is deleting the cluster, so it accepts no more writes.`,
    {
      hint: `If the purge was interrupted, run \`metamaster purge\` again. ${startEmpty("For a new cluster under this prefix")}`,
    },
  );
}

/**
 * `cluster.json` is missing, although this cluster has used the prefix. A member that was
 * disconnected can't tell a purge from a store that lost everything.
 */
export function clusterGone(where: string): MetaMasterError {
  return new MetaMasterError(
    "ClusterDeleted",
    `${where} is gone: \`metamaster purge\` has deleted the cluster, or the bucket has lost its objects.`,
    {
      hint: "If it was not purged, keep the members' data directories, which may have the last copy. Restore the bucket's objects from their versions or a backup, or adopt the databases into a new prefix.",
    },
  );
}
