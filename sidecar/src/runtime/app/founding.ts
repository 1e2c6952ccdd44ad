import { foundingPermit } from "../../../../api/src/labels.ts";
import { hasCode, messageWithHint, MetaMasterError } from "../../base/errors.ts";
import type { FileSystem } from "../../base/file-system.ts";
import type { Logger } from "../../base/logger.ts";
import { probeBucket } from "../../bucket/probe.ts";
import type { LoadedConfig } from "../config/load-config.ts";
import { approximateDuration } from "../config/units.ts";
import {
  createCluster,
  readCluster,
  readIdentity,
  type Origin,
} from "../../log/cluster-identity.ts";
import { checkLocation } from "../../log/cluster-location.ts";
import type { ClusterIdentity } from "../../log/log-types.ts";
import { LocalFolders } from "../../replica/disk/files/local-folders.ts";
import { StateStore } from "../../replica/disk/local-state.ts";
import type { Beginning } from "../../replica/reconcile/reconciled.ts";
import { backupId, compareBackups, type BackupPosition } from "../../replica/restore/backup-id.ts";
import { openBackups } from "../../replica/restore/backup-prefix.ts";
import { BackupStore } from "../../replica/restore/backup-store.ts";
import { usingSource, type CloneSource } from "../../replica/restore/clone.ts";
import { locationOf, type LayerConfig } from "./layer-config.ts";
import { openBackupPrefix, type OpenDeps, type RestoreSource } from "./open-backups.ts";
import { historyOf } from "./open-history.ts";
import { openStore, type Store } from "./store.ts";
import type { System } from "./system.ts";
import type { BucketWiring, Wiring } from "./wiring.ts";

// Where does a history begin? `checkMayFound` says whether a cluster may be founded,
// `readCloneSource` from which state, and `beginningOf` with which disk (docs/history.md).
//
// An empty prefix may also be a mistyped one, or a share that is not mounted. So a cluster is
// founded only on request (docs/decisions/0033).

type Config = LoadedConfig["config"];

const UID_BYTES_MAX = 256;

interface FoundingDeps extends Pick<Wiring, "config" | "lease" | "checkNoBackups"> {
  /** Whether the data directory has files. */
  readonly hasData: () => Promise<boolean>;
}

/**
 * Founds a cluster whose history will begin with the contents of this data directory, and of no
 * other. It can be repeated for the same directory. Throws `ClusterExists` (invalid) if the prefix
 * holds another cluster, and `ClusterMissing` (invalid) if the directory belongs to one.
 */
export async function foundCluster(
  config: Config,
  system: System,
  logger: Logger,
  signal: AbortSignal,
): Promise<ClusterIdentity> {
  const { fs } = system;
  const folders = new LocalFolders(config.dataDirectory);
  await fs.makeDirectory(folders.root);
  const local = await new StateStore(fs, folders).read();
  const { once, retrying: bucket, onRetry } = await openStore(config, system, logger);
  try {
    const found = await readCluster(bucket, signal);
    if (found?.name === config.cluster && (await isFounder(fs, folders, found))) return found;
    if (found !== undefined) throw clusterExists(bucket.url, found);
    const beforeCreation = async (): Promise<void> => {
      await checkNoBackups(config, { system, logger }, signal);
      await probeBucket(once, { ...system, onRetry }, signal);
    };
    const uid = local.found === "state" ? local.state.cluster : undefined;
    const saveFounder = (founded: string): Promise<void> =>
      fs.writeFileAtomic(folders.founder, Buffer.from(founded));
    const { cluster, isNew } = await createCluster(
      { ...system, bucket, beforeCreation, saveFounder },
      { name: config.cluster, uid, location: locationOf(config) },
      signal,
    );
    if (!isNew) throw clusterExists(bucket.url, cluster);
    return cluster;
  } finally {
    await once.close();
  }
}

/**
 * Checks in advance that a cluster could be founded. It throws what `foundCluster` would throw
 * because of the bucket, and founds nothing.
 */
export async function checkFoundable(
  config: Config,
  system: System,
  logger: Logger,
  signal: AbortSignal,
): Promise<void> {
  const { once, retrying: bucket, onRetry } = await openStore(config, system, logger);
  try {
    const found = await readCluster(bucket, signal);
    if (found !== undefined) throw clusterExists(bucket.url, found);
    await checkNoBackups(config, { system, logger }, signal);
    await probeBucket(once, { ...system, onRetry }, signal);
  } finally {
    await once.close();
  }
}

/** Whether `foundCluster` has founded this cluster for this data directory. */
export async function isFounder(
  fs: FileSystem,
  { founder }: LocalFolders,
  { uid }: ClusterIdentity,
): Promise<boolean> {
  if ((await fs.stat(founder))?.size !== uid.length) return false;
  return Buffer.from(await fs.readFile(founder, UID_BYTES_MAX)).toString() === uid;
}

/**
 * Throws `ClusterNotFounded` or `HistoryLost` (transient) unless a member may found a cluster in
 * the empty prefix `url`. A resource keeps its `bootstrap` forever. If it has a Lease, it has had a
 * cluster or may have backups, so only the operator's permit on that Lease allows it.
 */
export async function checkMayFound(
  { config, lease, ...wiring }: FoundingDeps,
  url: string,
  signal: AbortSignal,
): Promise<void> {
  const [{ member }, bootstrap] = [config.member, config.bootstrapType];
  const restorer = config.bootstrapFrom?.member;
  if (restorer !== undefined && restorer !== member) {
    throw new MetaMasterError("ClusterNotFounded", `${url} holds no cluster yet.`, {
      hint: `${restorer} founds it from \`bootstrap.from\`: see its status.`,
    });
  }
  await wiring.checkNoBackups?.(signal).catch((error: unknown) => {
    signal.throwIfAborted();
    if (hasCode(error, "HistoryLost")) throw error;
    throw new MetaMasterError(
      "ClusterNotFounded",
      `${url} holds no cluster, and its backups may show that there has been one: ${messageWithHint(error)}`,
      { cause: error, hint: "Check `bucket.url` and `backup.bucket`." },
    );
  });
  if (bootstrap === "Adopt" && !(await wiring.hasData())) {
    const message = `${url} holds no cluster, and this member has no data to adopt.`;
    const hint = "Start the member that has the databases, or check `dataDirectory`.";
    throw new MetaMasterError("ClusterNotFounded", message, { hint });
  }
  if (bootstrap === undefined && restorer === undefined) {
    const hint =
      config.bootstrapFrom &&
      "Check `bucket.url`, that a shared folder is mounted, and that no member's disk has newer data. To found it from `bootstrap.from`, stop one member and run `metamaster bootstrap` there. For the newest backup, add `--backup latest`.";
    const message = `${url} holds no cluster, and this member only joins one.`;
    throw new MetaMasterError("ClusterNotFounded", message, { hint });
  }
  // A pod can start before its permissions are in force.
  const found = await lease?.store.read(signal).catch((error: unknown) => {
    signal.throwIfAborted();
    throw new MetaMasterError(
      "ClusterNotFounded",
      `${url} holds no cluster, and this member must read the Lease before it founds one: ${messageWithHint(error)}`,
      { cause: error, hint: "The member tries again." },
    );
  });
  if (found?.record.mayFound === foundingPermit(config.bootstrapFrom)) return;
  // A Lease may also be missing because it was deleted, or was not restored with the pods.
  if (found === undefined && config.needsPermit !== true) return;
  throw new MetaMasterError(
    "ClusterNotFounded",
    `${url} holds no cluster, and the Lease ${config.cluster} doesn't allow founding one: this resource has had a cluster, or may have backups.`,
    {
      hint: `The operator decides that. See: kubectl metamaster status ${config.cluster}`,
    },
  );
}

/**
 * Checks that a `bucket` that holds no cluster has no backups either. Throws `HistoryLost`
 * (transient) if `backup.bucket` has a backup: then there has been a cluster, and only its backups
 * may take its place.
 */
export async function checkNoBackups(
  config: Config,
  deps: OpenDeps,
  signal: AbortSignal,
): Promise<void> {
  if (config.backup === undefined) return;
  const { store, prefix } = await openBackupPrefix(config, deps);
  try {
    const newest = await (await openBackups(prefix, signal))?.newest(signal);
    if (newest === undefined) return;
    const { time } = newest;
    const backup = newest.names[0] ?? newest.id;
    const ageSeconds = (deps.system.clock.wallMs() - Date.parse(time ?? "")) / 1000;
    const age =
      time === undefined
        ? "can't be read"
        : `is from ${time}, ${approximateDuration(Math.max(0, ageSeconds))} ago`;
    throw new MetaMasterError(
      "HistoryLost",
      `The cluster's history is lost: ${config.bucket.url} holds no cluster, but ${prefix.bucket.url} has backups. The newest one, ${backup}, ${age}.`,
      { details: { backup, ...(time === undefined ? {} : { time }) } },
    );
  } finally {
    await store.once.close();
  }
}

/** Finds the source before anything is founded, so that a mistake in it can be corrected. */
export async function originOf(
  wiring: BucketWiring,
  source: CloneSource,
  signal: AbortSignal,
): Promise<Origin> {
  if (source.location !== undefined && wiring.config.location === undefined)
    wiring.logger.warn({}, `${source.url} is encrypted, but the new cluster's bucket is not.`);
  return await usingSource(source, signal, async () => {
    const store = await wiring.openStore(source.url);
    const { backups } = await readCloneSource(store, source, wiring, signal);
    try {
      const continues = await backups?.continuation(signal);
      return { hasFounder: true, restorer: source.member, ...(continues && { continues }) };
    } finally {
      await store.once.close();
    }
  });
}

/**
 * Opens what a new cluster starts from: the cluster or the backups of `bootstrap.from`. Closes the
 * store if it fails.
 */
export async function readCloneSource(
  store: Store,
  { slot, time, backup, location, isChosen = false }: CloneSource,
  { config, system, logger }: BucketWiring,
  signal: AbortSignal,
): Promise<RestoreSource & { readonly backups?: BackupStore }> {
  const bucket = store.retrying;
  try {
    const cluster = await readIdentity(bucket, signal);
    if (cluster === undefined) throw unusable(`${bucket.url} holds no cluster and no backups.`);
    checkLocation(cluster, location);
    if (time !== undefined && time > system.clock.wallMs())
      throw unusable(`${new Date(time).toISOString()} is in the future.`);
    const history = historyOf(store, cluster, system, logger);
    if (cluster.hasBackups === true) {
      if (slot !== undefined)
        throw unusable(
          `${bucket.url} holds backups. Set \`backup\` to an ID or a name, not \`slot\`.`,
        );
      const backups = new BackupStore({ bucket, compression: system.compression, cluster });
      const snapshot = await (time === undefined
        ? backups.load(backup ?? "latest", signal)
        : backups.loadAt(time, signal));
      // A copy with another name doesn't take the place of the cluster that has these backups.
      if (!isChosen && cluster.name === config.cluster)
        await checkNewestTimeline(backups, backups.positionOf(snapshot), logger, signal);
      return { history, target: { kind: "backup", snapshot }, backups };
    }
    if (backup !== undefined) throw unusable(`${bucket.url} holds a cluster, not its backups.`);
    if (time !== undefined) return { history, target: { kind: "time", wallMs: time } };
    return { history, target: slot === undefined ? { kind: "end" } : { kind: "slot", slot } };
  } catch (error) {
    await store.once.close();
    throw error;
  }
}

/**
 * Throws `BackupTimelineRefused` if a later timeline has a backup. The cluster has then been
 * recovered since `wanted`, and the setting that names it is probably left from that recovery. A
 * newer backup in the same timeline causes only a warning.
 */
async function checkNewestTimeline(
  backups: BackupStore,
  wanted: BackupPosition,
  logger: BucketWiring["logger"],
  signal: AbortSignal,
): Promise<void> {
  // No backup is read: the newest one may be lost, or have the format of a later version.
  const listed = (await backups.listSnapshots(signal)).at(-1)?.position;
  const recorded = (await backups.lastRun(signal))?.newest;
  const newest = compareBackups(recorded, listed) > 0 ? recorded : listed;
  if (newest === undefined || compareBackups(newest, wanted) <= 0) return;
  const id = backupId(wanted);
  if (newest.timeline === wanted.timeline)
    return logger.warn(
      {},
      `\`bootstrap.from\` selects the backup ${id}, and the newest one is ${backupId(newest)}. The cluster will lack the writes between them.`,
    );
  throw new MetaMasterError(
    "BackupTimelineRefused",
    `\`bootstrap.from\` selects the backup ${id}, which is from before the last recovery. The newest backup is ${backupId(newest)}.`,
    {
      hint: `To restore that one, set \`bootstrap.from\` to \`{ backup: latest }\`. If you do want ${id}, run \`metamaster bootstrap --backup ${id}\`, or on Kubernetes see docs/operations/recovery.md.`,
    },
  );
}

function unusable(message: string): MetaMasterError {
  return new MetaMasterError("HistoryMissing", message, {
    hint: "Check `bootstrap.from.url`, or without it `backup.bucket.url`.",
  });
}

/** What decides how a member's disk may begin the history. */
export interface BeginningFacts {
  readonly type: LayerConfig["bootstrapType"];
  /** The cluster was founded for one data directory. */
  readonly hasFounder: boolean;
  /** `foundCluster` has founded it for this one. */
  readonly isFounder: boolean;
  /** This directory has the copy of `bootstrap.from` with which the cluster begins. */
  readonly isCopy: boolean;
}

/** Decides how this member's disk may begin the history. No other code reads these facts. */
export function beginningOf(facts: BeginningFacts): Beginning {
  // No setting lets another directory begin a cluster that has a founder.
  const type = facts.hasFounder || facts.isCopy ? undefined : facts.type;
  const isOwn = facts.isFounder || facts.isCopy;
  return {
    mayBeEmpty: facts.isFounder || type === "New",
    mayAdopt: isOwn || type === "Adopt",
    mayPredate: isOwn || facts.type !== "New",
  };
}

/** Builds the error for an attempt to found a cluster in a prefix that already holds one. */
export function clusterExists(url: string, { name, createdAt }: ClusterIdentity): MetaMasterError {
  return new MetaMasterError(
    "ClusterExists",
    `${url} already holds the cluster ${name}, founded at ${createdAt}.`,
  );
}
