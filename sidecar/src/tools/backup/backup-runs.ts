import type { Clock } from "../../base/clock.ts";
import { withDeadline } from "../../base/concurrency/deadline.ts";
import { pause } from "../../base/concurrency/scope.ts";
import { messageOf, MetaMasterError } from "../../base/errors.ts";
import type { Logger } from "../../base/logger.ts";
import type { Random } from "../../base/random.ts";
import type { Bucket } from "../../bucket/bucket.ts";
import { bytesSource } from "../../bucket/byte-source.ts";
import { WrappedBucket } from "../../bucket/wrapped-bucket.ts";
import { listAll } from "../../replica/restore/backup-store.ts";

// A run is one execution of a command that copies to or from the backup store. Runs use no lock.
// Instead each creates a marker, a small object under `runs/`, and no backup object is deleted
// while a marker exists. A run that makes progress also keeps rewriting a heartbeat,
// `MARKER.alive`.
//
// Others may delete the marker of a run that makes no progress, and that run then stores no backup.
// So clocks only decide which run waits, and never what is safe. We use the store's clock, because
// a machine's clock may be wrong.
//
// A lock would outlive a killed run. And a full store could never be freed, because it would have
// no room for the lock.

const RUN_PREFIX = "runs/";
const RUN_KEY = /^runs\/([a-z]+)-[0-9a-f]{32}(?=(\.alive)?$)/;
const HEARTBEAT_MS = 10_000;
/** A run that has shown no progress for this time delays no other one. */
const ACTIVE_MS = 3 * HEARTBEAT_MS;
/** After this time without progress a run fails, and others may delete its marker. */
const STALLED_MS = 300_000;
/**
 * How long a run waits for another one. It gives up by the time that a schedule can start the next
 * run, so that waiting runs don't pile up.
 */
const WAIT_MS_MAX = 60_000;
const POLL_MS = 2000;
const RELEASE_MS = 10_000;
const MARKER = Buffer.from("\n");

/**
 * `plain` runs have no options and all do the same work, so they take turns. `special` runs, such
 * as one for a named backup, wait for no other run.
 */
export type RunKind = "plain" | "special";

/** What is needed to read and write the markers of runs. */
export interface RunsDeps {
  /** The bucket of the backups, not that of the cluster. */
  readonly bucket: Bucket;
  readonly clock: Clock;
  readonly logger: Logger;
}

/** The handle of a run that is in progress and has a marker. */
export interface Run {
  /** The key of its marker. */
  readonly key: string;
  /** Records progress, which keeps the run alive. Call it whenever a request has succeeded. */
  readonly onProgress: () => void;
  /** Throws `BackupTooSlow` if the marker is gone, because objects may be deleted then. */
  checkMarker(signal: AbortSignal): Promise<void>;
}

/**
 * Runs `work` while a marker object in the backup store keeps others from deleting objects there.
 * Writes a heartbeat while `work` reports progress, and deletes both at the end.
 *
 * A `plain` run first waits for other plain runs, and throws `BackupRunning` after a minute. After
 * 5 minutes without progress, `work` is aborted with `BackupTooSlow`. Both errors are transient.
 */
export async function withRun<T>(
  deps: RunsDeps & { readonly random: Random },
  kind: RunKind,
  signal: AbortSignal,
  work: (run: Run, signal: AbortSignal) => Promise<T>,
): Promise<T> {
  const { bucket, clock, logger, random } = deps;
  const key = `${RUN_PREFIX}${kind}-${Buffer.from(random.bytes(16)).toString("hex")}`;
  if (kind === "plain") await waitForTurn(deps, key, signal);
  // The marker is written only once, so that it stays deleted if another run deletes it.
  await bucket.putIfAbsent(key, MARKER, { signal });

  let steps = 0;
  let stepsAtHeartbeat = 0;
  let stepsAtDeadlineCheck = 0;
  const ended = new AbortController();
  const beating = (async (): Promise<void> => {
    while (await pause(clock, HEARTBEAT_MS, ended.signal)) {
      if (stepsAtHeartbeat === steps) continue;
      stepsAtHeartbeat = steps;
      const put = bucket.put(`${key}.alive`, bytesSource(MARKER), { deadlineMs: HEARTBEAT_MS });
      await put.catch((error: unknown) => logger.debug({ err: error }, messageOf(error)));
    }
  })();

  const run: Run = {
    key,
    onProgress: () => {
      steps++;
    },
    checkMarker: async (inner) => {
      if ((await bucket.head(key, { signal: inner })) === undefined) {
        throw markerDeleted(bucket, key);
      }
    },
  };
  const hasProgressed = (): boolean => {
    const stepsBefore = stepsAtDeadlineCheck;
    stepsAtDeadlineCheck = steps;
    return steps > stepsBefore;
  };
  const deadline = { clock, signal, ms: STALLED_MS, hasProgressed, timeoutError: stalled };

  try {
    return await withDeadline(deadline, (inner) => work(run, inner));
  } finally {
    ended.abort();
    await beating;
    try {
      const writtenKeys = stepsAtHeartbeat > 0 ? [key, `${key}.alive`] : [key];
      for (const each of writtenKeys) {
        await bucket.delete(each, { deadlineMs: RELEASE_MS });
      }
    } catch (error) {
      logger.warn({ err: error }, `${messageOf(error)} A later run deletes ${key}.`);
    }
  }
}

/** Wraps a bucket so that each successful call counts as progress of the backup run. */
export function watchedBucket(bucket: Bucket, { onProgress }: Run): Bucket {
  return new WrappedBucket(bucket, async (_info, call, work) => {
    const result = await work(call);
    onProgress();
    return result;
  });
}

/** The options of `endStalledRuns`. */
export interface RunsCheck {
  /** The key of the caller's own marker, which is ignored because its backup is complete. */
  readonly own?: string;
  /**
   * Whether the store is full. Markers then age by this machine's clock, because the store accepts
   * no write that would show its own time.
   */
  readonly isFull?: boolean;
}

/**
 * Deletes the markers and heartbeats of backup runs that have shown no progress for 5 minutes.
 * Returns true if no other run has a marker afterwards.
 */
export async function endStalledRuns(
  { bucket, clock }: RunsDeps,
  { own, isFull = false }: RunsCheck,
  signal: AbortSignal,
): Promise<boolean> {
  const runs = await listRuns(bucket, signal);
  const nowMs = isFull ? clock.wallMs() : lastAliveMs(runs);
  let isQuiet = true;
  for (const [key, { keys, aliveMs }] of runs) {
    if (key === own) continue;
    if (nowMs - aliveMs > STALLED_MS) {
      for (const each of keys) await bucket.delete(each, { signal });
    } else if (keys.includes(key)) {
      isQuiet = false;
    }
  }
  return isQuiet;
}

/**
 * Waits until no plain backup run is left that has shown progress in the last 30 s. Throws
 * `BackupRunning` after a minute. If it finds a plain run's marker, it briefly writes the heartbeat
 * for the marker key `own` to learn the store's time.
 */
async function waitForTurn(
  { bucket, clock }: RunsDeps,
  own: string,
  signal: AbortSignal,
): Promise<void> {
  let runs = await listRuns(bucket, signal);
  const hasPlainRun = (afterMs: number): boolean =>
    [...runs].some(
      ([key, { keys, aliveMs }]) =>
        key.startsWith(`${RUN_PREFIX}plain`) && keys.includes(key) && aliveMs > afterMs,
    );
  if (!hasPlainRun(-Infinity)) return;

  // The heartbeat's timestamp shows the store's time. Without a marker it blocks no other run.
  await bucket.put(`${own}.alive`, bytesSource(MARKER), { signal });
  runs = await listRuns(bucket, signal);
  const storeMs = lastAliveMs(runs);
  const startMs = clock.monotonicMs();
  await bucket.delete(`${own}.alive`, { signal });

  for (let waitedMs = 0; hasPlainRun(storeMs + waitedMs - ACTIVE_MS);) {
    if (waitedMs >= WAIT_MS_MAX) {
      throw new MetaMasterError(
        "BackupRunning",
        `Another run is still copying to ${bucket.url} after a minute, so this one made no backup.`,
      );
    }
    await clock.sleep(POLL_MS, signal);
    waitedMs = clock.monotonicMs() - startMs;
    runs = await listRuns(bucket, signal);
  }
}

/**
 * Returns the latest time at which any run wrote its marker or heartbeat, or -Infinity without
 * runs. The store's clock has reached at least this time.
 */
function lastAliveMs(runs: ReadonlyMap<string, ListedRun>): number {
  return Math.max(...[...runs.values()].map(({ aliveMs }) => aliveMs));
}

interface ListedRun {
  /** The keys of the run's marker and heartbeat, in this order. Either may be missing. */
  readonly keys: readonly string[];
  /** When the run last wrote one of them, by the store's clock. */
  readonly aliveMs: number;
}

/** Lists the runs that have a marker or heartbeat in the backup store, by the key of the marker. */
async function listRuns(bucket: Bucket, signal: AbortSignal): Promise<Map<string, ListedRun>> {
  const runs = new Map<string, ListedRun>();
  for (const { key, modifiedMs } of await listAll(bucket, RUN_PREFIX, signal)) {
    const [marker] = RUN_KEY.exec(key) ?? [];
    if (marker === undefined) continue;
    const { keys = [], aliveMs = modifiedMs } = runs.get(marker) ?? {};
    runs.set(marker, { keys: [...keys, key], aliveMs: Math.max(aliveMs, modifiedMs) });
  }
  return runs;
}

/** Builds the `BackupTooSlow` error for a run that has made no progress for 5 minutes. */
function stalled(): MetaMasterError {
  return new MetaMasterError("BackupTooSlow", "The backup has made no progress for 5 minutes.");
}

/** Builds the `BackupTooSlow` error for a run whose marker another run has deleted. */
function markerDeleted({ url }: Bucket, key: string): MetaMasterError {
  return new MetaMasterError(
    "BackupTooSlow",
    `Another run has deleted ${key} in ${url}, because this run seemed to make no progress. The objects that this run uploaded may have been deleted too.`,
  );
}
