import { eachParallel } from "../../base/concurrency/each-parallel.ts";
import { MetaMasterError } from "../../base/errors.ts";
import type { Logger } from "../../base/logger.ts";
import type { Bucket } from "../../bucket/bucket.ts";
import { bytesSource } from "../../bucket/byte-source.ts";
import { pagesOf } from "../../bucket/list-pages.ts";
import { CLUSTER_KEY, LOG_PREFIX, logKey } from "../../formats/entry.ts";
import { deletedIdentity, encodeCluster, isDeleted, readIdentity } from "../cluster-identity.ts";
import type { ClusterIdentity } from "../log-types.ts";
import {
  endSlotsUpTo,
  checkNoPrimary,
  fence,
  hasEndedCleanly,
  type FenceDeps,
  type Liveness,
  type LivenessConfig,
} from "./fence.ts";
import { slotOfLogKey } from "../log-reader.ts";
import { readEntryAt } from "./log-end.ts";
import { ownMarkers, reserveLogStore } from "../log-store.ts";
import { folders, isOurs } from "../own-objects.ts";
import type { Survey } from "./survey.ts";

export interface PurgeConfig extends LivenessConfig {
  readonly evenIfAlive: boolean;
  /** Who deletes the cluster. Shown to people. */
  readonly by: string;
  /**
   * How long to wait after fencing a primary that did not release its epoch, milliseconds. By then
   * all puts that were in flight have ended.
   */
  readonly settleMs: number;
  readonly parallel: number;
}

export interface PurgeDeps extends FenceDeps {
  readonly logger: Logger;
  readonly liveness: Liveness;
  readonly onDeleted: (objects: number, bytes: number) => void;
  /**
   * Number of retried puts and deletes of this process. The first attempt of each may still be in
   * flight.
   */
  readonly retryCount: () => number;
}

export interface Purged {
  readonly objects: number;
  readonly bytes: number;
}

/** Objects that are deleted between two checks of the prefix's owner. */
const DELETE_BATCH = 200;
/** Objects that appear during the deletion are deleted too, in at most so many rounds. */
const ROUNDS_MAX = 10;

/**
 * Deletes a cluster. A purge may be interrupted at any point, and the next one continues:
 *
 * 1. An end entry closes the log. No barrier succeeds any more, and running members halt.
 * 2. `cluster.json` is replaced by one that says "deleted". Members that start refuse it.
 * 3. All other objects are deleted, then the end entries, then the markers in the log's store, then
 *    `cluster.json`.
 *
 * This process may sleep while another purge finishes and a new cluster starts below the prefix. So
 * it checks the owner of the prefix before each step. Throws `ForeignCluster`, or `PurgeIncomplete`
 * if there is no cluster any more.
 *
 * As long as `cluster.json` exists no new cluster can start. So the purge waits for requests that
 * may still be in flight before it deletes that file. A late delete would hit the next cluster. The
 * markers keep the clusters of other main buckets out of the log's store in the same way.
 */
export async function purge(
  survey: Survey,
  config: PurgeConfig,
  deps: PurgeDeps,
  signal: AbortSignal,
): Promise<Purged> {
  const { bucket, clock, logger, retryCount } = deps;
  const { identity, deletionStarted } = survey;
  if (identity === undefined) return { objects: 0, bytes: 0 };
  const { uid } = identity;
  const settle = async (): Promise<void> => {
    logger.info({}, `waiting ${config.settleMs / 1000} s for requests that may still be in flight`);
    await clock.sleep(config.settleMs, signal);
  };
  const checkPrefix = async (key?: string): Promise<void> => {
    await checkBeingDeleted(bucket, uid, signal);
    // The log's store has no `cluster.json`, so its entries say whose they are.
    if (key?.startsWith(LOG_PREFIX) === true)
      await readEntryAt(bucket, slotOfLogKey(key, bucket.url), uid, signal);
  };
  const { parallel } = config;
  const emptyPrefix = async (keep: readonly string[], from = folders): Promise<Purged> =>
    await empty(deps, { parallel, keep: new Set(keep), folders: from, checkPrefix }, signal);
  if (identity.logUrl !== undefined) {
    await checkSameCluster(bucket, uid, signal);
    await reserveLogStore(bucket, uid, signal);
  }
  const endSlots = await closeLog(survey, uid, config, deps, signal);
  // It is unknown what an earlier run still has in flight.
  let settledRetries = deletionStarted ? -1 : 0;
  if (!deletionStarted) {
    if (!isIdle(survey, endSlots)) {
      settledRetries = retryCount();
      await settle();
    }
    await checkSameCluster(bucket, uid, signal);
    await bucket.put(CLUSTER_KEY, bytesSource(encodeCluster(deletedIdentity(identity))), {
      signal,
    });
  }
  const endKeys = endSlots.map(logKey);
  let { objects, bytes } = await emptyPrefix(endKeys);
  for (const key of endKeys) {
    await checkPrefix();
    await bucket.delete(key, { signal });
    objects += 1;
  }
  while (settledRetries !== retryCount()) {
    settledRetries = retryCount();
    await settle();
    const late = await emptyPrefix([]);
    objects += late.objects;
    bytes += late.bytes;
  }
  if (identity.logUrl !== undefined) objects += (await emptyPrefix([], [ownMarkers(uid)])).objects;
  await checkPrefix();
  await bucket.delete(CLUSTER_KEY, { signal });
  if (settledRetries !== retryCount()) await settle();
  return { objects: objects + 1, bytes };
}

/** True if the last primary released its epoch and no entry followed. Then no put is in flight. */
function isIdle({ end }: Survey, [first]: readonly number[]): boolean {
  return !end.fenced && hasEndedCleanly(end, undefined) && first === end.slot + 1;
}

/** Returns the slots that hold end entries. */
async function closeLog(
  { deletionStarted, end }: Survey,
  uid: string,
  config: PurgeConfig,
  deps: PurgeDeps,
  signal: AbortSignal,
): Promise<readonly number[]> {
  const { by } = config;
  // An interrupted purge may have deleted the log already.
  if (deletionStarted && (end.slot < 0 || end.fenced))
    return await endSlotsUpTo(deps.bucket, uid, end, signal);
  const evenIfAlive = config.evenIfAlive || deletionStarted;
  if (!evenIfAlive) await checkNoPrimary(deps, deps.liveness, end, config, signal);
  await checkSameCluster(deps.bucket, uid, signal);
  return await fence(deps, { uid, by, evenIfAlive }, end, signal);
}

interface EmptyConfig {
  readonly parallel: number;
  readonly keep: ReadonlySet<string>;
  readonly folders: readonly string[];
  /** Rejects if the prefix, or the object `key`, belongs to another cluster by now. */
  readonly checkPrefix: (key?: string) => Promise<void>;
}

async function empty(
  { bucket, onDeleted }: PurgeDeps,
  { parallel, keep, folders: prefixes, checkPrefix }: EmptyConfig,
  signal: AbortSignal,
): Promise<{ objects: number; bytes: number }> {
  const done = { objects: 0, bytes: 0 };
  for (let round = 1, found = true; found; round++) {
    if (round > ROUNDS_MAX) throw incomplete(bucket.url);
    found = false;
    for (const folder of prefixes) {
      for await (const page of pagesOf(bucket, folder, signal)) {
        const ours = page.filter(({ key }) => isOurs(key) && !keep.has(key));
        if (ours.length === 0) continue;
        found = true;
        for (let from = 0; from < ours.length; from += DELETE_BATCH) {
          const some = ours.slice(from, from + DELETE_BATCH);
          await checkPrefix(some[0]?.key);
          await eachParallel(some, parallel, signal, ({ key }) => bucket.delete(key, { signal }));
        }
        done.objects += ours.length;
        done.bytes += ours.reduce((sum, { size }) => sum + size, 0);
        onDeleted(done.objects, done.bytes);
      }
    }
  }
  return done;
}

/** Throws if the prefix no longer belongs to this cluster. */
async function checkSameCluster(
  bucket: Bucket,
  uid: string,
  signal: AbortSignal,
): Promise<ClusterIdentity> {
  const found = await readIdentity(bucket, signal);
  if (found?.uid === uid) return found;
  if (found === undefined) {
    throw new MetaMasterError(
      "PurgeIncomplete",
      `Another purge deleted ${CLUSTER_KEY} in ${bucket.url}.`,
      {
        hint: "The cluster is deleted. To verify it, run the same command again.",
      },
    );
  }
  throw new MetaMasterError(
    "ForeignCluster",
    `${bucket.url} now belongs to the cluster ${found.uid}. Another purge deleted ${uid}. Nothing more is deleted.`,
    {
      details: { found: found.uid, expected: uid },
      hint: "Check that the new cluster is meant to use this `bucket.url`.",
    },
  );
}

async function checkBeingDeleted(bucket: Bucket, uid: string, signal: AbortSignal): Promise<void> {
  if (!isDeleted(await checkSameCluster(bucket, uid, signal))) throw incomplete(bucket.url);
}

function incomplete(url: string): MetaMasterError {
  return new MetaMasterError(
    "PurgeIncomplete",
    `New objects appear in ${url} while it is being emptied.`,
    {
      hint: "Stop the process that still writes there, then run the same command again.",
    },
  );
}
