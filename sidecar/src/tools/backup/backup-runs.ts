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

// Each run has a marker in the prefix, and no object is deleted while a marker exists. The marker
// of a run that makes no progress is deleted first, and that run then stores no backup. So times
// decide only which run waits (docs/decisions/0045). They are the store's, because a machine's clock
// may be wrong.

const RUN_PREFIX = "runs/";
const RUN_KEY = /^runs\/([a-z]+)-[0-9a-f]{32}(?=(\.alive)?$)/;
const HEARTBEAT_MS = 10_000;
/** A run that has shown no progress for this time delays no other one. */
const ACTIVE_MS = 3 * HEARTBEAT_MS;
/** After this time without progress a run ends itself, and others may delete its marker. */
const STALLED_MS = 300_000;
/** The next run of a schedule has begun by then, so waiting runs don't pile up. */
const WAIT_MS_MAX = 60_000;
const POLL_MS = 2000;
const RELEASE_MS = 10_000;
const MARKER = Buffer.from("\n");

/** Plain runs all do the same work, so they take turns. The others have options. */
export type RunKind = "plain" | "special";

export interface RunsDeps {
  /** Of the backups. */
  readonly bucket: Bucket;
  readonly clock: Clock;
  readonly logger: Logger;
}

export interface Run {
  /** The key of its marker. */
  readonly key: string;
  /** Call it whenever a request has succeeded. */
  readonly onProgress: () => void;
  /** Throws `BackupTooSlow` if the marker is gone, because objects may be deleted then. */
  checkMarker(signal: AbortSignal): Promise<void>;
}

/** Runs `work` with a marker. Throws `BackupRunning` and `BackupTooSlow` (transient). */
export async function withRun<T>(
  deps: RunsDeps & { readonly random: Random },
  kind: RunKind,
  signal: AbortSignal,
  work: (run: Run, signal: AbortSignal) => Promise<T>,
): Promise<T> {
  const { bucket, clock, logger, random } = deps;
  const key = `${RUN_PREFIX}${kind}-${Buffer.from(random.bytes(16)).toString("hex")}`;
  if (kind === "plain") await waitForTurn(deps, key, signal);
  // Never written again, so that a deletion is final.
  await bucket.putIfAbsent(key, MARKER, { signal });
  let [steps, shown, watched] = [0, 0, 0];
  const ended = new AbortController();
  const beating = (async (): Promise<void> => {
    while (await pause(clock, HEARTBEAT_MS, ended.signal)) {
      if (shown === steps) continue;
      shown = steps;
      const put = bucket.put(`${key}.alive`, bytesSource(MARKER), { deadlineMs: HEARTBEAT_MS });
      await put.catch((error: unknown) => logger.debug({ err: error }, messageOf(error)));
    }
  })();
  const run: Run = {
    key,
    onProgress: () => void steps++,
    checkMarker: async (inner) => {
      if ((await bucket.head(key, { signal: inner })) === undefined) throw givenUp(bucket, key);
    },
  };
  const hasProgressed = (): boolean => watched < (watched = steps);
  const deadline = { clock, signal, ms: STALLED_MS, hasProgressed, timeoutError: stalled };
  try {
    return await withDeadline(deadline, (inner) => work(run, inner));
  } finally {
    ended.abort();
    await beating;
    try {
      for (const each of shown > 0 ? [key, `${key}.alive`] : [key])
        await bucket.delete(each, { deadlineMs: RELEASE_MS });
    } catch (error) {
      logger.warn({ err: error }, `${messageOf(error)} A later run deletes ${key}.`);
    }
  }
}

/** Each answer of the bucket counts as progress of the run. */
export function watchedBucket(bucket: Bucket, { onProgress }: Run): Bucket {
  return new WrappedBucket(bucket, async (_info, call, work) => {
    const result = await work(call);
    onProgress();
    return result;
  });
}

export interface RunsCheck {
  /** The marker of the caller, whose backup is complete. */
  readonly own?: string;
  /** A full store accepts no write that would show its time, so this machine's time counts. */
  readonly isFull?: boolean;
}

/** Deletes the markers of stalled and killed runs. True if no other run has a marker. */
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
    if (nowMs - aliveMs > STALLED_MS)
      for (const each of keys) await bucket.delete(each, { signal });
    else if (keys.includes(key)) isQuiet = false;
  }
  return isQuiet;
}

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
  // This shows the store's time. Without a marker it blocks no other run.
  await bucket.put(`${own}.alive`, bytesSource(MARKER), { signal });
  runs = await listRuns(bucket, signal);
  const [storeMs, startMs] = [lastAliveMs(runs), clock.monotonicMs()];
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

/** The store's clock has reached at least this time. */
function lastAliveMs(runs: ReadonlyMap<string, ListedRun>): number {
  return Math.max(...[...runs.values()].map(({ aliveMs }) => aliveMs));
}

interface ListedRun {
  /** The marker comes first. */
  readonly keys: readonly string[];
  /** By the store's clock. */
  readonly aliveMs: number;
}

/** By the key of the marker. */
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

function stalled(): MetaMasterError {
  return new MetaMasterError("BackupTooSlow", "The backup has made no progress for 5 minutes.");
}

function givenUp({ url }: Bucket, key: string): MetaMasterError {
  return new MetaMasterError(
    "BackupTooSlow",
    `Another run has deleted ${key} in ${url}, because this run seemed to make no progress. Its objects may be deleted too.`,
  );
}
