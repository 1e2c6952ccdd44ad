import { ParsedManifests } from "../../replica/disk/database/parsed-manifests.ts";
import { KnownDamage } from "../../replica/disk/known-damage.ts";
import { MetaMasterError } from "../../base/errors.ts";
import type { Logger } from "../../base/logger.ts";
import { readCluster } from "../../log/cluster-identity.ts";
import { checkLocation } from "../../log/cluster-location.ts";
import { HistoryCheck } from "../../log/history-check.ts";
import { BucketLogReader } from "../../log/log-reader.ts";
import type { ClusterIdentity, LogReader } from "../../log/log-types.ts";
import { OwnObjects } from "../../log/own-objects.ts";
import { SegmentReader } from "../../log/segments.ts";
import { Snapshots } from "../../log/snapshots.ts";
import { Strays } from "../../log/strays.ts";
import type { Layout } from "../../replica/disk/files/layout.ts";
import { FileSetLayout } from "../../replica/disk/files/file-set-layout.ts";
import { LocalFolders } from "../../replica/disk/files/local-folders.ts";
import type { Progress } from "../../replica/disk/progress.ts";
import type { ReplicaDeps } from "../../replica/disk/replica-deps.ts";
import { fetchDefaults } from "../../replica/disk/table-fetch.ts";
import type { LoadedConfig } from "../config/load-config.ts";
import { locationOf } from "./layer-config.ts";
import { openStore, type Store } from "./store.ts";
import type { System } from "./system.ts";

/** The access to one cluster's log and snapshots in an open store. */
export interface History {
  readonly store: Store;
  readonly cluster: ClusterIdentity;
  readonly reader: LogReader;
  /** See `BucketLogReader.keepOwnEntry`. */
  readonly keepOwnEntry: (slot: number, bytes: Uint8Array) => void;
  readonly snapshots: Snapshots;
  /** Tracks the objects under the prefix that don't belong to the cluster. */
  readonly strays: Strays;
}

/**
 * Opens the configured cluster's log and snapshots without joining the cluster. Throws
 * `HistoryMissing` if the prefix holds none. The caller closes the store.
 */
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
    const deps = { reader: history.reader, bucket: store.retrying, clock: system.clock };
    return { ...history, reader: new HistoryCheck(deps) };
  } catch (error) {
    await store.once.close();
    throw error;
  }
}

/**
 * Reads the cluster's identity from the bucket. Throws `HistoryMissing` if the prefix holds no
 * cluster.
 */
async function expectCluster({ retrying }: Store, signal: AbortSignal): Promise<ClusterIdentity> {
  const cluster = await readCluster(retrying, signal);
  if (cluster === undefined) {
    throw new MetaMasterError("HistoryMissing", `${retrying.url} holds no cluster.`, {
      hint: "Check `bucket.url`. If the bucket is lost, see docs/operations/backups.md#what-have-you-lost. `metamaster init` initializes a new cluster.",
    });
  }
  return cluster;
}

/**
 * Builds the access to a cluster's log and snapshots in an open store. Objects that don't belong to
 * the cluster are ignored with a warning.
 */
export function historyOf(
  opened: Store,
  cluster: ClusterIdentity,
  system: System,
  logger: Logger,
  segmentSlots?: number,
): History {
  const { compression, clock } = system;
  const strays = new Strays((key, why) =>
    logger.warn(
      { key },
      `Ignoring ${key} in ${opened.retrying.url}. ${why} Move it to another prefix.`,
    ),
  );
  const bucket = new OwnObjects(opened.retrying, strays);
  const store = { ...opened, retrying: bucket };

  const onCorrupt = (error: MetaMasterError): void =>
    logger.warn({ err: error }, `${error.message} Fetching it again.`);
  const reader = new BucketLogReader({ cluster, bucket, clock, compression, onCorrupt, strays });
  return {
    store,
    cluster,
    reader: new SegmentReader({ reader, bucket, clock, compression, logger }, segmentSlots),
    keepOwnEntry: (slot, bytes) => reader.keepOwnEntry(slot, bytes),
    snapshots: new Snapshots({ cluster: cluster.uid, bucket, clock, compression, strays }),
    strays,
  };
}

/** Assembles what the code in `replica/` needs to work on one data directory and one history. */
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
    bucket: history.store.retrying,
    reader: history.reader,
    logger: more.logger,
    progress: more.progress,
    layout: new FileSetLayout(layout),
    folders: new LocalFolders(layout.dataDirectory),
    fetch: fetchDefaults,
    damage: new KnownDamage(more.logger),
    manifests: new ParsedManifests(more.system.fs),
  };
}
