import { ZstdCompression } from "../../../sidecar/src/base/system/zstd-compression.ts";
import type { Bucket } from "../../../sidecar/src/bucket/bucket.ts";
import {
  decodeEntry,
  ENTRY_OBJECT_BYTES_MAX,
} from "../../../sidecar/src/log/format/entry-codec.ts";
import { logKey } from "../../../sidecar/src/log/format/entry.ts";
import { rowsIn } from "./row-servers.ts";

/**
 * Reads the log for the entries that the owner of a tail has appended for a primary. An
 * acknowledged row in one of them was acknowledged before the bucket had it, and only a tail has
 * saved it.
 */
export class Rests {
  count = 0;
  claims = 0;
  readonly rows = new Set<number>();
  readonly #bucket: Bucket;
  #slot = 0;

  constructor(bucket: Bucket) {
    this.#bucket = bucket;
  }

  async readOn(): Promise<void> {
    for (; ; this.#slot++) {
      const key = logKey(this.#slot);
      const bytes = await this.#bucket.get(key, { maxBytes: ENTRY_OBJECT_BYTES_MAX });
      if (bytes === undefined) return;
      const { header, operations } = await decodeEntry(bytes, key, new ZstdCompression());
      if (header.kind === "claim") this.claims++;
      if (header.kind !== "wal" || header.by === undefined) continue;
      this.count++;
      for (const operation of operations) {
        if (operation.type !== "append") continue;
        for (const row of rowsIn(Buffer.from(operation.bytes).toString("latin1"))) {
          this.rows.add(row);
        }
      }
    }
  }
}
