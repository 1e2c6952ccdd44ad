import { hasCode, MetaMasterError } from "../../base/errors.ts";
import type { Logger } from "../../base/logger.ts";
import { retryDefaults, retrying } from "../../bucket/retrying-bucket.ts";
import type { LoadedConfig } from "../config/load-config.ts";
import { approximateDuration } from "../config/units.ts";
import { readIdentity } from "../../log/cluster-identity.ts";
import { checkLocation } from "../../log/cluster-location.ts";
import { openBackups, type BackupPrefix } from "../../replica/restore/backup-prefix.ts";
import { BackupStore, backupMissing } from "../../replica/restore/backup-store.ts";
import type { CloneSource } from "../../replica/restore/clone.ts";
import type { RestoreTarget } from "../../replica/restore/restore-target.ts";
import { locationOf } from "./layer-config.ts";
import { historyOf, openHistory, type History } from "./open-history.ts";
import { openStore, type Store } from "./store.ts";
import type { System } from "./system.ts";

type Config = LoadedConfig["config"];

interface OpenDeps {
  readonly system: System;
  readonly logger: Logger;
}

/** What a restore reads. The caller closes the store. */
export interface RestoreSource {
  readonly history: History;
  readonly target: RestoreTarget;
}

/**
 * Returns the settings under `backup` for a command that needs them. Throws `UsageInvalid` if they
 * are missing.
 */
export function backupSettings({ backup }: Config): NonNullable<Config["backup"]> {
  if (backup !== undefined) return backup;
  throw new MetaMasterError("UsageInvalid", "The setting `backup.bucket.url` is missing.", {
    hint: "Set it to the bucket and prefix of the backups.",
  });
}

/** A run frees space itself, so it doesn't wait for it. */
const isFinal = (error: unknown): boolean => hasCode(error, "BucketFull");

/**
 * Opens `backup.bucket`, and never `bucket`, which may be lost. The caller closes the store.
 * `totalMs`: for how long a request is retried.
 */
export async function openBackupPrefix(
  config: Config,
  { system, logger }: OpenDeps,
  totalMs = retryDefaults.totalMs,
): Promise<{ readonly store: Store; readonly prefix: BackupPrefix }> {
  const own = { ...config, bucket: backupSettings(config).bucket };
  const store = await openStore(own, system, logger);
  const { compression, clock, random } = system;
  const policy = { ...retryDefaults, totalMs };
  const bucket = retrying(store.hedged, { clock, random, onRetry: store.onRetry, isFinal, policy });
  return { store, prefix: { bucket, compression, location: locationOf(own) } };
}

/**
 * Checks that a `bucket` that holds no cluster has no backups either. Throws `HistoryLost`
 * (transient) if `backup.bucket` has a backup: then there has been a cluster, and an empty one must
 * not take its place.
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

/**
 * Opens what a restore reads from: the backup that `selector` names. Without one, the target in the
 * cluster's log.
 */
export async function openRestoreSource(
  config: Config,
  { selector, target }: { readonly selector: string | undefined; readonly target: RestoreTarget },
  deps: OpenDeps,
  signal: AbortSignal,
): Promise<RestoreSource> {
  const { system, logger } = deps;
  if (selector === undefined)
    return { history: await openHistory(config, system, logger, signal), target };
  const { store, prefix } = await openBackupPrefix(config, deps);
  try {
    const backups = await openBackups(prefix, signal);
    if (backups === undefined) throw backupMissing(prefix.bucket, "");
    const snapshot = await backups.load(selector, signal);
    const history = historyOf(store, backups.cluster, system, logger);
    return { history, target: { kind: "backup", snapshot } };
  } catch (error) {
    await store.once.close();
    throw error;
  }
}

/**
 * Opens what a new cluster starts from: the cluster or the backups of `bootstrap.from`. Closes the
 * store if it fails.
 */
export async function readCloneSource(
  store: Store,
  { slot, time, backup, location }: CloneSource,
  { system, logger }: OpenDeps,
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

function unusable(message: string): MetaMasterError {
  return new MetaMasterError("HistoryMissing", message, {
    hint: "Check `bootstrap.from.url`, or without it `backup.bucket.url`.",
  });
}
