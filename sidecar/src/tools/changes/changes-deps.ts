import type { Compression } from "../../base/compression.ts";
import type { Logger } from "../../base/logger.ts";
import { collectAllAbove } from "../../base/system/young-generation.ts";
import { MIB } from "../../log/format/entry.ts";
import { HistoryCheck } from "../../log/history-check.ts";
import { BucketLogReader, type LogReaderConfig } from "../../log/log-reader.ts";
import type { SnapshotReader } from "../../log/log-types.ts";
import { SegmentReader } from "../../log/segments.ts";
import { ImageLayout } from "../../replica/disk/files/image-layout.ts";
import type { Progress } from "../../replica/disk/progress.ts";
import type { History } from "../../runtime/app/open-history.ts";
import type { System } from "../../runtime/app/system.ts";
import type { ChangesDeps } from "./change-start.ts";

/** A search reads many small entries. */
const changesReadAhead: LogReaderConfig = { readAhead: 64, readAheadBytes: 12 * MIB };

/** For one call of `readChanges`: its reader prefetches from one position. */
export function changesDeps(
  { store, cluster, strays, snapshots }: History,
  more: { readonly system: System; readonly logger: Logger; readonly progress: Progress },
): ChangesDeps {
  const { system, logger, progress } = more;
  const { clock } = system;
  const compression = collecting(system.compression);
  const bucket = store.retrying;
  const plain = new BucketLogReader(
    { cluster, bucket, clock, compression, strays },
    changesReadAhead,
  );
  const segments = new SegmentReader({ reader: plain, bucket, clock, compression, logger });
  const reader = new HistoryCheck({ reader: segments, bucket, clock });
  // A server starts streams long after it has opened the history. It must not report the snapshots
  // of a new cluster as strays.
  const checked: SnapshotReader = {
    list: (signal, known) => reader.check(signal).then(() => snapshots.list(signal, known)),
    read: (slot, signal) => snapshots.read(slot, signal),
  };
  // It only checks the names of files.
  const layout = new ImageLayout({ dataDirectory: "/data", exclude: [], databases: [] });
  return { replica: { bucket, reader, layout, clock, logger, progress }, snapshots: checked };
}

/** Changes are views of an entry's body, so only the garbage collector can free it. */
function collecting(compression: Compression): Compression {
  return {
    compress: (bytes) => compression.compress(bytes),
    compressInto: (parts, target) => compression.compressInto(parts, target),
    decompress: (bytes, maxBytes) => {
      if (maxBytes > 4 * MIB) collectAllAbove(160 * MIB);
      return compression.decompress(bytes, maxBytes);
    },
  };
}
