import { KnownDamage } from "../replica/disk/known-damage.ts";
import { MetaMasterError } from "../base/errors.ts";
import type { Compression } from "../base/compression.ts";
import { collectAllAbove } from "../base/system/young-generation.ts";
import type { Logger } from "../base/logger.ts";
import { MIB } from "../formats/entry.ts";
import { readCluster } from "../log/cluster-identity.ts";
import { checkLocation } from "../log/cluster-location.ts";
import { HistoryCheck } from "../log/history-check.ts";
import { BucketLogReader, type LogReaderConfig } from "../log/log-reader.ts";
import type { ClusterIdentity, LogReader, SnapshotReader } from "../log/log-types.ts";
import { OwnObjects } from "../log/own-objects.ts";
import { Snapshots } from "../log/snapshots.ts";
import { Strays } from "../log/strays.ts";
import type { ChangesDeps } from "../replica/changes/change-start.ts";
import type { Layout } from "../replica/disk/files/layout.ts";
import { ImageLayout } from "../replica/disk/files/image-layout.ts";
import { LocalFolders } from "../replica/disk/files/local-folders.ts";
import type { Progress } from "../replica/disk/progress.ts";
import type { ReplicaDeps } from "../replica/disk/replica-deps.ts";
import { fetchDefaults } from "../replica/disk/table-fetch.ts";
import type { LoadedConfig } from "../config/load-config.ts";
import { locationOf } from "./layer-config.ts";
import { openStore, type Store } from "./store.ts";
import type { System } from "./system.ts";

/** A cluster in a bucket, for reading. */
export interface History {
  readonly store: Store;
  readonly cluster: ClusterIdentity;
  readonly reader: LogReader;
  readonly snapshots: Snapshots;
  readonly strays: Strays;
}

/** Opens the configured cluster without joining it; throws `HistoryMissing` if there is none. */
export async function openHistory(
  config: LoadedConfig["config"],
  system: System,
  logger: Logger,
  signal: AbortSignal,
): Promise<History> {
  const store = await openStore(config, system, logger);
  try {
    const cluster = await expectCluster(store, signal);
    checkLocation(cluster, locationOf(config));
    const history = historyOf(store, cluster, system, logger);
    const deps = { reader: history.reader, bucket: store.steady, clock: system.clock };
    return { ...history, reader: new HistoryCheck(deps) };
  } catch (error) {
    await store.single.close();
    throw error;
  }
}

async function expectCluster({ steady }: Store, signal: AbortSignal): Promise<ClusterIdentity> {
  const cluster = await readCluster(steady, signal);
  if (cluster === undefined) {
    throw new MetaMasterError("HistoryMissing", `${steady.url} holds no cluster.`, {
      hint: "Check `bucket.url`. `metamaster init` founds a cluster.",
    });
  }
  return cluster;
}

export function historyOf(
  opened: Store,
  cluster: ClusterIdentity,
  system: System,
  logger: Logger,
): History {
  const { compression, clock } = system;
  const strays = new Strays((key, why) =>
    logger.warn(
      { key },
      `Ignoring ${key} in ${opened.steady.url}. ${why} Move it to another prefix.`,
    ),
  );
  const bucket = new OwnObjects(opened.steady, strays);
  const store = { ...opened, steady: bucket };
  const onCorrupt = (error: MetaMasterError): void =>
    logger.warn({ err: error }, `${error.message} Fetching it again.`);
  return {
    store,
    cluster,
    reader: new BucketLogReader({ cluster, bucket, compression, onCorrupt, strays }),
    snapshots: new Snapshots({ cluster: cluster.uid, bucket, clock, compression, strays }),
    strays,
  };
}

export function replicaDeps(
  history: History,
  layout: Layout,
  more: {
    readonly system: System;
    readonly logger: Logger;
    readonly progress: Progress;
  },
): ReplicaDeps {
  return {
    fs: more.system.fs,
    clock: more.system.clock,
    bucket: history.store.steady,
    reader: history.reader,
    logger: more.logger,
    progress: more.progress,
    layout: new ImageLayout(layout),
    folders: new LocalFolders(layout.dataDirectory),
    fetch: fetchDefaults,
    damage: new KnownDamage(more.logger),
  };
}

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
  const bucket = store.steady;
  const plain = new BucketLogReader({ cluster, bucket, compression, strays }, changesReadAhead);
  const reader = new HistoryCheck({ reader: plain, bucket, clock });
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
