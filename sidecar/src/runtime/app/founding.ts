import { foundingPermit } from "../../../../api/src/labels.ts";
import { hasCode, messageWithHint, MetaMasterError } from "../../base/errors.ts";
import type { FileSystem } from "../../base/file-system.ts";
import type { Logger } from "../../base/logger.ts";
import { probeBucket } from "../../bucket/probe.ts";
import type { LoadedConfig } from "../config/load-config.ts";
import { createCluster, readCluster } from "../../log/cluster-identity.ts";
import type { ClusterIdentity } from "../../log/log-types.ts";
import { LocalFolders } from "../../replica/disk/files/local-folders.ts";
import { StateStore } from "../../replica/disk/local-state.ts";
import { locationOf } from "./layer-config.ts";
import { checkNoBackups } from "./open-backups.ts";
import { openStore } from "./store.ts";
import type { System } from "./system.ts";
import type { Wiring } from "./wiring.ts";

// An empty prefix may also be a mistyped one, or a share that is not mounted. So a cluster is
// founded only on request (docs/decisions/0033).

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
  config: LoadedConfig["config"],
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
  config: LoadedConfig["config"],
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
 * Throws `ClusterNotFounded` (transient) unless a member may found a cluster in the empty prefix
 * `url`. A resource keeps its `bootstrap` forever. If it has a Lease, it has had a cluster or may
 * have backups, so only the operator's permit on that Lease allows it.
 */
export async function checkMayFound(
  { config, lease, ...wiring }: FoundingDeps,
  url: string,
  signal: AbortSignal,
): Promise<void> {
  const { member, bootstrap } = config.member;
  const restorer = config.bootstrapFrom?.member;
  if (restorer !== undefined && restorer !== member) {
    throw new MetaMasterError("ClusterNotFounded", `${url} holds no cluster yet.`, {
      hint: `${restorer} founds it from \`bootstrap.from\`: see its status.`,
    });
  }
  if (restorer === undefined && !(bootstrap === "Adopt" && (await wiring.hasData()))) {
    await wiring.checkNoBackups?.(signal).catch((error: unknown) => {
      signal.throwIfAborted();
      if (hasCode(error, "HistoryLost")) throw error;
      throw new MetaMasterError(
        "ClusterNotFounded",
        `${url} holds no cluster, and its backups may show that there has been one: ${messageWithHint(error)}`,
        { cause: error, hint: "Check `bucket.url` and `backup.bucket`." },
      );
    });
    if (bootstrap === "Adopt") {
      const message = `${url} holds no cluster, and this member has no data to adopt.`;
      const hint = "Start the member that has the databases, or check `dataDirectory`.";
      throw new MetaMasterError("ClusterNotFounded", message, { hint });
    }
    if (bootstrap === undefined) {
      const hint =
        config.bootstrapFrom &&
        "To found it from `bootstrap.from`, stop one member and run `metamaster bootstrap` there.";
      const message = `${url} holds no cluster, and this member only joins one.`;
      throw new MetaMasterError("ClusterNotFounded", message, { hint });
    }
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

/** Builds the error for an attempt to found a cluster in a prefix that already holds one. */
export function clusterExists(url: string, { name, createdAt }: ClusterIdentity): MetaMasterError {
  return new MetaMasterError(
    "ClusterExists",
    `${url} already holds the cluster ${name}, founded at ${createdAt}.`,
  );
}
