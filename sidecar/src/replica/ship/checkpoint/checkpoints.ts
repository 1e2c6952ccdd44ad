import type { Clock } from "../../../base/clock.ts";
import {
  rejectAll,
  resolveAll,
  SharedFlush,
  type Batch,
  type Waiter,
} from "../../../base/concurrency/shared-flush.ts";
import { Scope } from "../../../base/concurrency/scope.ts";
import { codeOf, errorWithContext, messageOf, MetaMasterError } from "../../../base/errors.ts";
import type { Logger } from "../../../base/logger.ts";
import type { Problems } from "../../../base/problems.ts";
import type { Position } from "../../../log/format/entry.ts";
import type { LogWriter } from "../../../log/log-types.ts";
import type { BacklogWatch } from "../append/backlog-watch.ts";
import { CutOutdated, type Cut } from "../source/cut.ts";
import type { DependentChanges } from "../source/master-files.ts";
import { CheckpointJob, type CheckpointJobDeps } from "./checkpoint-job.ts";
import type { CheckpointMetrics, CheckpointReason, UntilDownloaded } from "./checkpoint-types.ts";
import { KeptLinks } from "./plan-links.ts";
import type { RequiredCheckpoint } from "./required-checkpoint.ts";
import type { Snapshotter } from "./snapshotter.ts";

/** The pause after a background checkpoint whose cut was out of date before it was planned. */
const RETRY_MS = 50;
/** The pause after the bucket has refused an upload of a background checkpoint. */
const REFUSED_RETRY_MS = 5000;
/**
 * After this many outdated background checkpoints in a row, WAL waits for the next checkpoint,
 * which has little left to upload.
 */
const OUTDATED_MAX = 3;
/** A master causes checkpoints with these reasons for each database that it opens. */
const OPENING_REASONS: ReadonlySet<CheckpointReason> = new Set(["Start", "Reopen", "Options"]);
/** Those checkpoints get no snapshot while there were already this many in the last minute. */
const SNAPSHOTS_PER_MINUTE = 6;

/** A cut whose MANIFESTs were read, with the `RequiredCheckpoint.version` at which it was taken. */
export interface FollowedCut {
  readonly cut: Cut;
  readonly requirement: number;
}

/** See `ShipConfig`. */
export interface CheckpointConfig {
  /** These settings can change while the member runs. */
  readonly checkpoint: { readonly intervalMs: number; readonly walBytes: number };
  readonly backlogBytesMax: number;
}

export interface CheckpointDeps extends Omit<CheckpointJobDeps, "kept"> {
  readonly clock: Clock;
  readonly logger: Logger;
  readonly problems: Problems;
  readonly writer: LogWriter;
  readonly metrics: CheckpointMetrics;
  readonly backlog: BacklogWatch;
  /** Returns the most bytes of new tables for whose upload writes may be made to wait. */
  readonly awaitedBytesMax: () => number;
  readonly required: RequiredCheckpoint;
  readonly snapshotter: Snapshotter;
  readonly untilDownloaded?: UntilDownloaded | undefined;
  /**
   * Called when the uploads of a background checkpoint have finished or failed. The next round
   * completes it.
   */
  readonly onUploaded: () => void;
}

/** Why a checkpoint was started and who waits for it. This is reported once it is durable. */
interface Request {
  readonly reason: CheckpointReason;
  readonly startedMs: number;
  readonly callers: Batch<Position>;
  /** WAL shipped since the last checkpoint, up to the cut. */
  readonly walBytes: number;
}

/** The background checkpoint in progress. */
interface Background extends Request {
  readonly job: CheckpointJob;
  readonly abort: AbortController;
  /** Resolves once `outcome` is set. Never rejects. */
  readonly ended: Promise<void>;
  /** The result of its uploads, or undefined while they run. */
  outcome: { readonly error: unknown } | "uploaded" | undefined;
}

/**
 * Decides when a checkpoint is due, and makes it.
 *
 * A blocking checkpoint is planned, uploaded and appended within one round of the shipper, so new
 * WAL waits for it. A background checkpoint is planned in one round, uploads while later rounds
 * ship WAL, and is appended by the first round after that. Only uploads and snapshots run outside
 * the rounds.
 *
 * An uploaded checkpoint travels through the tails like any write, so no later write waits until
 * the bucket has it. Its snapshot and its callers do.
 */
export class Checkpoints {
  readonly #config: CheckpointConfig;
  readonly #deps: CheckpointJobDeps & CheckpointDeps;
  readonly #kept = new KeptLinks();
  readonly #callers: SharedFlush<Position>;
  /** Callers that asked before the current cut began. */
  #callersBeforeCut: Waiter<Position>[] = [];
  #requested: CheckpointReason | undefined;
  #background: Background | undefined;
  /** Background checkpoints in a row that were out of date. */
  #outdated = 0;
  #notBeforeMs = Number.NEGATIVE_INFINITY;
  #snapshotting: Promise<void> = Promise.resolve();
  #lastMs: number;
  /** The bytes of WAL shipped since the last checkpoint. */
  #walBytes = 0;
  #hasChanged = true;
  /** The last snapshot has failed or was put off, so a checkpoint is due also without a change. */
  #lacksSnapshot = false;
  /** When the last few snapshots were stored, monotonic. */
  #snapshotsMs: readonly number[] = [];
  /** When the last checkpoint became durable, in milliseconds since 1970. */
  lastWallMs: number | undefined;
  /** The last slot of the log at that time. */
  lastSlot: number | undefined;

  constructor(config: CheckpointConfig, deps: CheckpointDeps) {
    this.#config = config;
    this.#deps = { ...deps, kept: this.#kept };
    this.#callers = new SharedFlush();
    this.#lastMs = deps.clock.monotonicMs();
  }

  /**
   * Whether a round should begin now, to complete a background checkpoint or to start one that
   * doesn't wait for the interval.
   */
  get isUrgent(): boolean {
    if (this.#background !== undefined) return this.#background.outcome !== undefined;
    if (this.#deps.clock.monotonicMs() < this.#notBeforeMs) return false;
    return (
      this.#callers.hasWaiters ||
      this.#callersBeforeCut.length > 0 ||
      this.#immediateReason !== undefined
    );
  }

  /** Whether the file set or the disk has changed since the last checkpoint. */
  get hasChanged(): boolean {
    return this.#hasChanged;
  }

  /**
   * Requests a checkpoint that has everything written before this call. Resolves with the log's
   * position once the checkpoint is durable and its snapshot was attempted. Rejects if the
   * checkpoint fails, and for an `OnDemand` checkpoint also if its snapshot fails.
   */
  request(reason: CheckpointReason, signal: AbortSignal): Promise<Position> {
    this.#requested = reason;
    return this.#callers.wait(signal);
  }

  /**
   * Records that a cut is about to be taken, so that a checkpoint of that cut answers all requests
   * so far.
   */
  beginCut(): void {
    this.#callersBeforeCut = [
      ...this.#callersBeforeCut.filter(({ open }) => open),
      ...this.#callers.take(),
    ];
  }

  /** Counts shipped WAL toward the next checkpoint. */
  recordShippedWal(bytes: number): void {
    this.#walBytes += bytes;
    this.#hasChanged = true;
  }

  /** Records that a MANIFEST has new edits, so that a checkpoint becomes due after the interval. */
  recordManifestGrowth(): void {
    this.#hasChanged = true;
  }

  /**
   * Uploads and appends a checkpoint while new WAL waits, in place of any background checkpoint.
   * This satisfies a required checkpoint. Throws `CutOutdated` if the files must be measured
   * again.
   *
   * Some databases may not need the checkpoint, because their WAL has all new rows. If their new
   * tables are too many to wait for, it leaves those tables and the waiting requests for a later
   * checkpoint, and stores no snapshot.
   */
  async makeBlocking(
    followed: FollowedCut,
    reason: CheckpointReason,
    signal: AbortSignal,
  ): Promise<void> {
    const { databases, required } = this.#deps;
    const deferred = databases().filter((each) => !required.concerns(each.name) && each.mayDefer);
    const backlogBytes = deferred.reduce((sum, each) => sum + each.newTableBytes, 0);
    // The last checkpoint of an epoch needs the bucket in any case.
    const bytesMax =
      reason === "Stop" ? this.#config.backlogBytesMax : this.#deps.awaitedBytesMax();
    if (backlogBytes <= bytesMax) {
      return await this.#makeBlockingOfAll(followed, reason, signal);
    }

    await this.#dropBackground();
    const others = databases().filter((each) => !deferred.includes(each));
    const request = { ...followed, kind: "blocking", databases: others, extraFiles: true } as const;
    const job = await CheckpointJob.plan(request, this.#deps);
    try {
      await job.upload(signal);
      await job.append();
      await dropObsoleteWals(job);
    } finally {
      await job.close();
    }

    this.#hasChanged = true;
    required.satisfy(followed.requirement);
  }

  /**
   * Uploads and appends a checkpoint of all databases and extra files while new WAL waits, in place
   * of any background checkpoint. If it throws `CutOutdated`, the requests wait for the next
   * checkpoint. Any other error rejects them.
   */
  async #makeBlockingOfAll(
    { cut, requirement }: FollowedCut,
    reason: CheckpointReason,
    signal: AbortSignal,
  ): Promise<void> {
    await this.#dropBackground();
    const { clock, databases, required } = this.#deps;
    const startedMs = clock.monotonicMs();
    const callers = this.#callersBeforeCut.splice(0);

    try {
      const kind = "blocking" as const;
      const request = { kind, cut, databases: databases(), extraFiles: true, requirement };
      const job = await CheckpointJob.plan(request, this.#deps);
      try {
        await job.upload(signal);
        await this.#append(job, { reason, startedMs, callers, walBytes: this.#walBytes });
      } finally {
        await job.close();
      }
      required.satisfy(requirement);
    } catch (error) {
      if (error instanceof CutOutdated) this.#callersBeforeCut.push(...callers);
      else rejectAll(callers, error);
      throw error;
    }
  }

  /**
   * Appends the WAL up to the measured sizes to the log, atomically with the changes that replaying
   * it can't reproduce: changed extra files, and MANIFEST edits such as an ingestion, whose tables
   * it uploads first. Throws `CutOutdated` if the files must be measured again.
   */
  async shipDependent(
    { cut, requirement }: FollowedCut,
    { databases, extraFiles }: DependentChanges,
    signal: AbortSignal,
  ): Promise<void> {
    const kind = "dependent" as const;
    const request = { kind, cut, databases, extraFiles, requirement };
    const job = await CheckpointJob.plan(request, this.#deps);
    try {
      await job.upload(signal);
      this.#checkRequirement(job);
      await job.append();
      this.#hasChanged = true;

      // Damage in a WAL stops its shipping. Drop the WALs that the shipped MANIFEST has made
      // obsolete, to get past it.
      for (const { database, minimumWal } of job.plan.databases) {
        if (database.wals.problem() !== undefined) await database.wals.dropBelow(minimumWal);
      }
    } finally {
      await job.close();
    }
  }

  /**
   * Appends the background checkpoint if its uploads are done, and starts a new one if one is due.
   * After `OUTDATED_MAX` outdated attempts it makes a blocking checkpoint instead, for as long as
   * the log is not behind. Call it after the WAL of `cut` was shipped.
   */
  async continueInBackground(cut: FollowedCut, signal: AbortSignal): Promise<void> {
    await this.#completeBackground();
    if (this.#background !== undefined) return;

    const reason = this.#dueReason();
    if (reason === undefined) return;
    const { backlog } = this.#deps;
    if (this.#outdated < OUTDATED_MAX || backlog.isBehind) {
      return await this.#startBackground(cut, reason, signal);
    }

    this.#deps.logger.warn(
      { reason, tries: this.#outdated },
      "The master changes its files faster than a checkpoint is uploaded, so new WAL is not shipped until this checkpoint is complete.",
    );
    const uploads = new Scope(signal);
    const made = this.#makeBlockingOfAll(cut, reason, uploads.signal);
    try {
      await backlog.waitFor(made);
    } finally {
      uploads.abort(new CutOutdated("writes can't wait for the bucket"));
    }
    await made;
  }

  /**
   * Frees disk space by releasing the links of outdated plans and canceling the background
   * checkpoint, which it reports as a problem. A later round starts again from a newer cut, which
   * retains fewer files and reuses the finished uploads.
   */
  async restartBackground(): Promise<void> {
    await this.#kept.release();
    if (this.#background === undefined) return;
    const message =
      "The limit wal.maxRetained is reached: the checkpoint in progress starts again.";
    this.#deps.problems.set("Checkpoint", new MetaMasterError("RetentionExceeded", message));
    await this.#dropBackground();
  }

  /**
   * Cancels the background checkpoint, releases the links, and rejects the waiting requests with
   * `error`. Then it waits for any snapshot in progress.
   */
  async stop(error: unknown): Promise<void> {
    try {
      await this.#dropBackground();
      await this.#kept.release();
    } catch (cause) {
      const what =
        "Can't remove the hard links of a checkpoint, so they are left for a later cleanup";
      this.#deps.logger.warn({ err: cause }, `${what}: ${messageOf(cause)}`);
    }
    rejectAll([...this.#callersBeforeCut.splice(0), ...this.#callers.take()], error);
    await this.#snapshotting;
  }

  /** Resolves when the snapshots of all checkpoints so far are stored, or failed. */
  async waitForSnapshots(): Promise<void> {
    await this.#snapshotting;
  }

  /**
   * The reason for a checkpoint that must not wait for the interval, because a database was
   * reopened or has new OPTIONS. Otherwise undefined.
   */
  get #immediateReason(): CheckpointReason | undefined {
    const databases = this.#deps.databases();
    // Until this checkpoint, each start of a master replays all WAL of the earlier epochs.
    if (databases.some(({ continuesFileSet }) => continuesFileSet)) return "Reopen";
    return databases.some(({ hasNewOptions }) => hasNewOptions) ? "Options" : undefined;
  }

  /** Returns the reason why a checkpoint should start now, or undefined if none is due. */
  #dueReason(): CheckpointReason | undefined {
    const { intervalMs, walBytes } = this.#config.checkpoint;
    const nowMs = this.#deps.clock.monotonicMs();
    if (nowMs < this.#notBeforeMs) return undefined;

    if (this.#callersBeforeCut.length > 0) return this.#requested ?? "OnDemand";
    const atOnce = this.#immediateReason;
    if (atOnce !== undefined) return atOnce;

    if (!this.#hasChanged && !this.#lacksSnapshot) return undefined;
    // Such a checkpoint would only retain obsolete tables, or queue up for its snapshot.
    if (this.#deps.backlog.isBehind) return undefined;
    if (this.#walBytes >= walBytes) return "WalBytes";
    return nowMs - this.#lastMs >= intervalMs ? "Interval" : undefined;
  }

  /**
   * Plans a background checkpoint and starts its uploads, without waiting for them. If the cut is
   * already out of date, it leaves the checkpoint to a later round.
   */
  async #startBackground(
    { cut, requirement }: FollowedCut,
    reason: CheckpointReason,
    signal: AbortSignal,
  ): Promise<void> {
    const { clock, databases, onUploaded } = this.#deps;
    const kind = "background" as const;
    const startedMs = clock.monotonicMs();
    let job: CheckpointJob;
    try {
      const request = { kind, cut, databases: databases(), extraFiles: false, requirement };
      job = await CheckpointJob.plan(request, this.#deps);
    } catch (error) {
      if (!(error instanceof CutOutdated)) throw error;
      // It is still due: a later round tries again with its own cut.
      this.#outdated++;
      this.#notBeforeMs = clock.monotonicMs() + RETRY_MS;
      return;
    }

    const abort = new AbortController();
    const ended = this.#upload(job, AbortSignal.any([signal, abort.signal]), (outcome) => {
      background.outcome = outcome;
      onUploaded();
    });
    const callers = this.#callersBeforeCut.splice(0);
    const request = { reason, startedMs, callers, walBytes: this.#walBytes };
    const background: Background = { ...request, job, abort, ended, outcome: undefined };
    this.#background = background;
  }

  /**
   * Uploads the tables of a background checkpoint, and waits for the standbys to download them.
   * Passes the result to `onEnd` instead of rejecting.
   */
  async #upload(
    job: CheckpointJob,
    signal: AbortSignal,
    onEnd: (outcome: NonNullable<Background["outcome"]>) => void,
  ): Promise<void> {
    try {
      await job.upload(signal);

      // Wait for the standbys now. Once the checkpoint is in the log, they can't take over without
      // its tables.
      const uploads = await this.#deps.uploader.announcedUploads(signal);
      if (uploads.slot >= 0) await this.#deps.untilDownloaded?.(uploads, signal);
      // What is too large for a piece would stop all later writes until the bucket has it.
      if (!job.fitsPieces) await this.#deps.backlog.untilCaughtUp(signal);
      onEnd("uploaded");
    } catch (error) {
      onEnd({ error });
    }
  }

  /**
   * Appends and closes the background checkpoint if its uploads have ended. If it is out of date,
   * its requests wait for the next one. Any other error rejects them, and is reported as a problem.
   * It is thrown unless it comes from the bucket, which the round's own writes may not need.
   */
  async #completeBackground(): Promise<void> {
    const background = this.#background;
    if (background?.outcome === undefined) return;

    const { job, callers, outcome } = background;
    this.#background = undefined;
    try {
      if (outcome !== "uploaded") throw outcome.error;
      this.#checkRequirement(job);
      await this.#append(job, background);
    } catch (error) {
      if (error instanceof CutOutdated) {
        this.#outdated++;
        this.#callersBeforeCut.push(...callers);
        return;
      }
      rejectAll(callers, error);
      this.#deps.problems.set("Checkpoint", error, "A checkpoint has failed");
      if (!this.#deps.backlog.hasTails || !codeOf(error).startsWith("Bucket")) throw error;
      this.#notBeforeMs = this.#deps.clock.monotonicMs() + REFUSED_RETRY_MS;
    } finally {
      await job.close();
    }
  }

  /**
   * Cancels the background checkpoint, if there is one, and releases its files. Its requests wait
   * for the next checkpoint.
   */
  async #dropBackground(): Promise<void> {
    const background = this.#background;
    if (background === undefined) return;
    this.#background = undefined;
    background.abort.abort(new CutOutdated("another checkpoint comes first"));
    await background.ended;
    this.#callersBeforeCut.push(...background.callers);
    await background.job.close();
  }

  /** Throws `CutOutdated` if a checkpoint has become required since the job's cut was taken. */
  #checkRequirement({ plan }: CheckpointJob): void {
    if (this.#deps.required.version !== plan.requirement) {
      throw new CutOutdated("a checkpoint of everything is required");
    }
  }

  /**
   * Hands an uploaded checkpoint to the log writer, releases the obsolete WALs, and resets the
   * counters for the next checkpoint. It starts `#complete` in the background.
   */
  async #append(job: CheckpointJob, request: Request): Promise<void> {
    const isAppended = await job.append();
    await dropObsoleteWals(job);

    this.#outdated = 0;
    this.#lastMs = this.#deps.clock.monotonicMs();
    this.#walBytes = Math.max(0, this.#walBytes - request.walBytes);
    this.#hasChanged = this.#walBytes > 0;
    this.#snapshotting = this.#complete(isAppended, request, this.#snapshotting);
  }

  /**
   * Waits until the bucket has the checkpoint, stores its snapshot if one is due, reports it, and
   * answers its requests. `before` is the same work for the previous checkpoint, which must finish
   * first. Never rejects.
   */
  async #complete(isAppended: boolean, request: Request, before: Promise<void>): Promise<void> {
    const { reason, startedMs, callers } = request;
    const { appendQueue, clock, writer, metrics, logger } = this.#deps;
    try {
      await appendQueue.stored();
      const position = writer.position;
      this.lastSlot = position.slot;
      this.lastWallMs = clock.wallMs();

      await before;
      const isDue = isAppended || callers.length > 0 || this.#lacksSnapshot;
      let snapshotError: Error | undefined;
      if (isDue && this.#mayPutOffSnapshot(request)) this.#lacksSnapshot = true;
      else if (isDue) snapshotError = await this.#storeSnapshot();

      this.#deps.problems.clear("Checkpoint");
      const tookMs = clock.monotonicMs() - startedMs;
      metrics.checkpointed(reason, tookMs);
      if (isAppended) {
        logger.info(
          { reason, slot: position.slot, tookMs: Math.round(tookMs) },
          "A checkpoint is durable.",
        );
      }

      // A person who asks for a checkpoint wants its snapshot. The member itself can do without.
      if (reason === "OnDemand" && snapshotError !== undefined) throw snapshotError;
      resolveAll(callers, position);
    } catch (error) {
      rejectAll(callers, error);
    }
  }

  /**
   * Returns whether this checkpoint may leave its snapshot to a later one. That requires that no
   * caller waits, and that either the log still has a deleted database, or the master is opening
   * databases and there were many snapshots in the last minute.
   */
  #mayPutOffSnapshot({ reason, callers }: Request): boolean {
    if (callers.length > 0) return false;
    // A snapshot may have to read files from the disk, which a deleted database no longer has.
    if (this.#deps.databases().some(({ isKeptInLog }) => isKeptInLog)) return true;

    // Each snapshot lists all databases. With one for each database that it opens, a master with
    // hundreds of them would keep the sidecar busy for minutes.
    if (!OPENING_REASONS.has(reason)) return false;
    const oldestMs = this.#snapshotsMs.at(-SNAPSHOTS_PER_MINUTE) ?? -Infinity;
    return this.#deps.clock.monotonicMs() - oldestMs < 60_000;
  }

  /**
   * Stores a snapshot, and returns undefined on success. An error is reported as a problem and
   * returned instead of thrown, because restores only take longer without a snapshot.
   */
  async #storeSnapshot(): Promise<Error | undefined> {
    const { appendQueue, clock, problems, snapshotter } = this.#deps;
    let failure: Error | undefined;
    try {
      await snapshotter.store(appendQueue.signal);
      this.#snapshotsMs = [...this.#snapshotsMs, clock.monotonicMs()].slice(-SNAPSHOTS_PER_MINUTE);
      problems.clear("Retention");
    } catch (error) {
      failure = errorWithContext("Can't store the snapshot of a checkpoint", error);
      problems.set("Retention", failure);
    }
    this.#lacksSnapshot = failure !== undefined;
    return failure;
  }
}

/** Stops tracking and retaining the local WALs that the job's MANIFESTs no longer need. */
async function dropObsoleteWals({ plan }: CheckpointJob): Promise<void> {
  for (const { database, minimumWal } of plan.databases) await database.wals.dropBelow(minimumWal);
}
