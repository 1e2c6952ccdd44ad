import type { Logger } from "../../base/logger.ts";
import { MIB } from "../../log/format/entry.ts";
import { HistoryCheck } from "../../log/history-check.ts";
import { BucketLogReader, type LogReaderConfig } from "../../log/log-reader.ts";
import type { SnapshotReader } from "../../log/log-types.ts";
import { SegmentReader } from "../../log/segments.ts";
import { FileSetLayout } from "../../replica/disk/files/file-set-layout.ts";
import type { Progress } from "../../replica/disk/progress.ts";
import type { History } from "../../runtime/app/open-history.ts";
import type { System } from "../../runtime/app/system.ts";
import type { ChangesDeps } from "./change-start.ts";

/** Prefetches further than the default, because a search reads many small entries. */
const changesReadAhead: LogReaderConfig = { readAhead: 64, readAheadBytes: 12 * MIB };

/**
 * Creates the log and snapshot readers for one call of `readChanges`. They throw if the log is
 * replaced. Calls should not share them, because the log reader prefetches from one position.
 */
export function changesDeps(
  { store, cluster, strays, snapshots }: History,
  more: { readonly system: System; readonly logger: Logger; readonly progress: Progress },
): ChangesDeps {
  const { system, logger, progress } = more;
  const { clock, compression } = system;
  const bucket = store.retrying;
  const plain = new BucketLogReader(
    { cluster, bucket, clock, compression, strays },
    changesReadAhead,
  );
  const segments = new SegmentReader({ reader: plain, bucket, clock, compression, logger });
  const reader = new HistoryCheck({ reader: segments, bucket, clock });

  // Check the log before each listing. A server starts streams long after it has opened the bucket,
  // and must not report the snapshots of a new cluster as strays.
  const checked: SnapshotReader = {
    list: (signal, known) => reader.check(signal).then(() => snapshots.list(signal, known)),
    read: (slot, signal) => snapshots.read(slot, signal),
  };

  // The directory is never accessed, because the layout is only used to check the names of files.
  const layout = new FileSetLayout({ dataDirectory: "/data", exclude: [], databases: [] });
  return { replica: { bucket, reader, layout, clock, logger, progress }, snapshots: checked };
}
