import type { Clock } from "../../base/clock.ts";
import { eachParallel } from "../../base/concurrency/each-parallel.ts";
import { MetaMasterError } from "../../base/errors.ts";
import type { Logger } from "../../base/logger.ts";
import { backupMissing, isReadable, partsIn } from "../../replica/restore/backup-store.ts";
import type { BackupStore, ListedBackup } from "../../replica/restore/backup-store.ts";

const DAY_MS = 86_400_000;
/**
 * A run ends after this time, and needs nothing that was not the newest backup or a new object
 * then. All of that is kept for twice as long, so runs need no lock (docs/decisions/0045).
 */
export const RUN_MS_MAX = DAY_MS / 2;
const PARALLEL_DELETES = 8;

/** How many periods keep their last backup. Periods without a backup don't count. */
export interface KeepConfig {
  readonly daily: number;
  readonly weekly: number;
  readonly monthly: number;
}

export interface RetentionDeps {
  readonly store: BackupStore;
  readonly clock: Clock;
  readonly logger: Logger;
}

/** In UTC. Weeks begin on Monday, and 1970 began on a Thursday. */
const PERIODS: readonly (readonly [keyof KeepConfig, (wallMs: number) => number | string])[] = [
  ["daily", (wallMs) => Math.floor(wallMs / DAY_MS)],
  ["weekly", (wallMs) => Math.floor((wallMs / DAY_MS + 3) / 7)],
  ["monthly", (wallMs) => new Date(wallMs).toISOString().slice(0, -17)],
];

/** Deletes the expired backups, then the objects that no backup needs. Returns the slots. */
export async function expireBackups(
  { store, clock, logger }: RetentionDeps,
  keep: KeepConfig,
  signal: AbortSignal,
): Promise<number[]> {
  const { bucket } = store;
  const backups = await store.list(signal);
  const { isOld, mayBeInUse } = agesOf(backups, clock);
  const periods = PERIODS.map(([name, of]) => ({ of, count: keep[name], seen: new Set() }));
  const needed = new Set<string>();
  const expired: number[] = [];
  let isNeededKnown = true;
  for (const backup of backups.toReversed()) {
    const snapshot = await store.read(backup.key, signal);
    if (!isReadable(snapshot)) {
      if (snapshot === undefined) continue;
      isNeededKnown = false;
      logger.warn(
        { key: backup.key },
        `${snapshot.message} No object is deleted in ${bucket.url} until you repair this backup, or run \`metamaster backup delete ${backup.name ?? backup.slot}\`.`,
      );
      continue;
    }
    let isKept = backup.name !== undefined || mayBeInUse(backup);
    for (const { of, count, seen } of backup.name === undefined ? periods : []) {
      const period = of(snapshot.wallTimeMs);
      if (seen.size >= count || seen.has(period)) continue;
      seen.add(period);
      isKept = true;
    }
    if (isKept) for (const { key } of partsIn(snapshot)) needed.add(key);
    else {
      await bucket.delete(backup.key, { signal });
      expired.unshift(snapshot.position.slot);
    }
  }
  if (!isNeededKnown) return expired;
  const objects = [...(await store.listObjects(signal)).values()];
  const unused = objects.filter((each) => !needed.has(each.key) && isOld(each));
  await eachParallel(unused, PARALLEL_DELETES, signal, ({ key }, inner) =>
    bucket.delete(key, { signal: inner }),
  );
  return expired;
}

/**
 * Deletes a name, or the backup of a slot. The next run deletes the objects. Returns the slot, if
 * it is known.
 */
export async function deleteBackup(
  { store, clock }: Pick<RetentionDeps, "store" | "clock">,
  selector: string,
  signal: AbortSignal,
): Promise<number | undefined> {
  const backup = await store.select(selector, signal);
  const { key, name } = backup;
  const snapshot = await store.read(key, signal);
  if (snapshot === undefined) throw backupMissing(store.bucket, ` ${selector}`);
  if (name !== selector && isReadable(snapshot)) {
    const all = await store.summaries(signal);
    const [other] = all.find(({ slot }) => slot === snapshot.position.slot)?.names ?? [];
    const hint = `Run \`metamaster backup delete ${other}\`.`;
    if (other !== undefined) throw kept(selector, `it has the name ${other}`, hint);
  }
  if (isReadable(snapshot) && (await mayBeReused({ store, clock }, key, signal)))
    throw kept(selector, "a running backup may be reusing its objects");
  await store.bucket.delete(key, { signal });
  return isReadable(snapshot) ? snapshot.position.slot : backup.slot;
}

/** May a run that is in progress be reusing the objects of this backup? Then it doesn't expire. */
export async function mayBeReused(
  { store, clock }: Pick<RetentionDeps, "store" | "clock">,
  key: string,
  signal: AbortSignal,
): Promise<boolean> {
  const backups = await store.list(signal);
  return backups.filter((each) => each.key === key).some(agesOf(backups, clock).mayBeInUse);
}

function kept(selector: string, why: string, hint?: string): MetaMasterError {
  return new MetaMasterError("BackupInUse", `The backup ${selector} was not deleted: ${why}.`, {
    hint,
  });
}

interface Ages {
  readonly isOld: (object: { readonly modifiedMs: number }) => boolean;
  /** It was the newest backup at some time during the last day. */
  readonly mayBeInUse: (backup: ListedBackup) => boolean;
}

/** Something is a day old only if both this machine's clock and the store's say so. */
function agesOf(backups: readonly ListedBackup[], clock: Clock): Ages {
  const storeMs = backups.reduce((most, { modifiedMs }) => Math.max(most, modifiedMs), -Infinity);
  const limitMs = Math.min(clock.wallMs(), storeMs) - DAY_MS;
  // False for NaN, when the store reports no times.
  const isOld: Ages["isOld"] = ({ modifiedMs }) => modifiedMs < limitMs;
  const lastOld = backups.findLast((each) => each.slot !== undefined && isOld(each));
  return {
    isOld,
    mayBeInUse: (backup) =>
      backup.slot !== undefined && (!isOld(backup) || backup.key === lastOld?.key),
  };
}
