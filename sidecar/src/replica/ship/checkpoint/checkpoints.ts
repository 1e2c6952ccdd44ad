import type { Clock } from "../../../base/clock.ts";
import {
  rejectAll,
  resolveAll,
  SharedFlush,
  type Batch,
  type Served,
  type Waiter,
} from "../../../base/concurrency/shared-flush.ts";
import { untilAborted } from "../../../base/concurrency/scope.ts";
import { explained, messageOf, MetaMasterError } from "../../../base/errors.ts";
import type { Logger } from "../../../base/logger.ts";
import type { Problems } from "../../../base/problems.ts";
import type { Position } from "../../../log/format/entry.ts";
import type { LogWriter } from "../../../log/log-types.ts";
import { CutOutdated, type Cut } from "../source/cut.ts";
import type { DependentChanges } from "../source/master-files.ts";
import { CheckpointJob, type CheckpointJobDeps } from "./checkpoint-job.ts";
import type { CheckpointMetrics, CheckpointReason, UntilDownloaded } from "./checkpoint-types.ts";
import { KeptLinks } from "./plan-links.ts";
import type { RequiredCheckpoint } from "./required-checkpoint.ts";
import type { Snapshotter } from "./snapshotter.ts";

const RETRY_MS = 50;
/**
 * After so many background checkpoints that were out of date when they were uploaded, WAL waits for
 * the next one, which has little left to upload.
 */
const OUTDATED_MAX = 3;
/** A master causes checkpoints with these reasons for each database that it opens. */
const OPENING_REASONS: ReadonlySet<CheckpointReason> = new Set(["Start", "Reopen", "Options"]);
/** Those checkpoints get no snapshot while there were already this many in the last minute. */
const SNAPSHOTS_PER_MINUTE = 6;

/** A cut whose MANIFESTs were read, and the last required checkpoint that it satisfies. */
export interface FollowedCut {
  readonly cut: Cut;
  readonly requirement: number;
}

/** See `ShipConfig`. */
export interface CheckpointConfig {
  /** These change while the member runs. */
  readonly checkpoint: { readonly intervalMs: number; readonly walBytes: number };
  readonly backlogBytesMax: number;
}

export interface CheckpointDeps extends Omit<CheckpointJobDeps, "kept"> {
  readonly clock: Clock;
  readonly logger: Logger;
  readonly problems: Problems;
  readonly writer: LogWriter;
  readonly metrics: CheckpointMetrics;
  readonly required: RequiredCheckpoint;
  readonly snapshotter: Snapshotter;
  readonly untilDownloaded?: UntilDownloaded | undefined;
  /** A background checkpoint is uploaded: the next round appends it. */
  readonly onUploaded: () => void;
}

/** Reported once the checkpoint is durable. */
interface Request {
  readonly reason: CheckpointReason;
  readonly startedMs: number;
  readonly callers: Batch<Position>;
  /** WAL shipped since the last checkpoint, up to the cut. */
  readonly walBytes: number;
}

interface Background extends Request {
  readonly job: CheckpointJob;
  readonly abort: AbortController;
  /** Never rejects. */
  readonly ended: Promise<void>;
  outcome: { readonly error: unknown } | "uploaded" | undefined;
}

/**
 * Decides when a checkpoint is due, and makes it: while WAL waits, or in the background while WAL
 * is shipped. Everything happens within the shipper's rounds, except uploads and snapshots.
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
  /** Shipped since the last checkpoint. */
  #walBytes = 0;
  #hasChanged = true;
  /** The last snapshot has failed or was put off, so a checkpoint is due also without a change. */
  #lacksSnapshot = false;
  /** When the last few snapshots were stored, monotonic. */
  #snapshotsMs: readonly number[] = [];
  lastWallMs: number | undefined;
  lastSlot: number | undefined;

  constructor(config: CheckpointConfig, deps: CheckpointDeps) {
    this.#config = config;
    this.#deps = { ...deps, kept: this.#kept };
    this.#callers = new SharedFlush(deps.clock);
    this.#lastMs = deps.clock.monotonicMs();
  }

  /** Would a round now advance a checkpoint that doesn't wait for the interval? */
  get isUrgent(): boolean {
    if (this.#background !== undefined) return this.#background.outcome !== undefined;
    if (this.#deps.clock.monotonicMs() < this.#notBeforeMs) return false;
    return this.#callers.any || this.#callersBeforeCut.length > 0 || this.#dueAtOnce !== undefined;
  }

  /** Did the image or the disk change since the last checkpoint? */
  get hasChanged(): boolean {
    return this.#hasChanged;
  }

  request(reason: CheckpointReason, signal: AbortSignal): Promise<Served<Position>> {
    this.#requested = reason;
    return this.#callers.wait(signal);
  }

  /** A checkpoint of the cut that begins now serves all who have asked. */
  beginCut(): void {
    this.#callersBeforeCut = [
      ...this.#callersBeforeCut.filter(({ open }) => open),
      ...this.#callers.take(),
    ];
  }

  walShipped(bytes: number): void {
    this.#walBytes += bytes;
    this.#hasChanged = true;
  }

  manifestGrew(): void {
    this.#hasChanged = true;
  }

  /**
   * A checkpoint while WAL waits. It leaves out the databases whose WAL can replace a backlog of
   * tables. Throws `CutOutdated`.
   */
  async blocking(
    followed: FollowedCut,
    reason: CheckpointReason,
    signal: AbortSignal,
  ): Promise<void> {
    const { databases, required } = this.#deps;
    const deferred = databases().filter((each) => !required.concerns(each.name) && each.mayDefer);
    const backlogBytes = deferred.reduce((sum, each) => sum + each.newTableBytes, 0);
    if (backlogBytes <= this.#config.backlogBytesMax)
      return await this.#blockingOfAll(followed, reason, signal);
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

  async #blockingOfAll(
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
   * Dependent MANIFEST edits with their tables, and extra files, in one group with the WAL of the
   * cut. Throws `CutOutdated`.
   */
  async dependent(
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
      // The MANIFEST is past the damage that WAL could not be shipped past.
      for (const { database, minimumWal } of job.plan.databases) {
        if (database.wals.problem() !== undefined) await database.wals.dropBelow(minimumWal);
      }
    } finally {
      await job.close();
    }
  }

  /** After the WAL of `cut` was shipped: appends what is uploaded, starts what is due. */
  async continueInBackground(cut: FollowedCut, signal: AbortSignal): Promise<void> {
    await this.#completeBackground();
    if (this.#background !== undefined) return;
    const reason = this.#due();
    if (reason === undefined) return;
    if (this.#outdated < OUTDATED_MAX) return await this.#startBackground(cut, reason, signal);
    this.#deps.logger.warn(
      { reason, tries: this.#outdated },
      "The master changes its files faster than a checkpoint is uploaded: WAL waits for this one.",
    );
    await this.#blockingOfAll(cut, reason, signal);
  }

  /**
   * The background checkpoint retains too much on the disk. One of a newer cut retains less, and
   * does not upload again what is uploaded.
   */
  async restartBackground(): Promise<void> {
    await this.#kept.release();
    if (this.#background === undefined) return;
    const message =
      "The limit wal.maxRetained is reached: the checkpoint in progress starts again.";
    this.#deps.problems.set("Checkpoint", new MetaMasterError("RetentionExceeded", message));
    await this.#dropBackground();
  }

  async stop(error: unknown): Promise<void> {
    try {
      await this.#dropBackground();
      await this.#kept.release();
    } catch (cause) {
      const what = "Can't remove the links of a checkpoint, the next term removes them";
      this.#deps.logger.warn({ err: cause }, `${what}: ${messageOf(cause)}`);
    }
    rejectAll([...this.#callersBeforeCut.splice(0), ...this.#callers.take()], error);
    await this.#snapshotting;
  }

  /** Resolves when the snapshots of all checkpoints so far are stored, or failed. */
  async snapshotsStored(): Promise<void> {
    await this.#snapshotting;
  }

  get #dueAtOnce(): CheckpointReason | undefined {
    const databases = this.#deps.databases();
    // Until this checkpoint, each start of a master replays all WAL of the earlier epochs.
    if (databases.some(({ continuesImage }) => continuesImage)) return "Reopen";
    return databases.some(({ hasNewOptions }) => hasNewOptions) ? "Options" : undefined;
  }

  #due(): CheckpointReason | undefined {
    const { intervalMs, walBytes } = this.#config.checkpoint;
    const nowMs = this.#deps.clock.monotonicMs();
    if (nowMs < this.#notBeforeMs) return undefined;
    if (this.#callersBeforeCut.length > 0) return this.#requested ?? "OnDemand";
    const atOnce = this.#dueAtOnce;
    if (atOnce !== undefined) return atOnce;
    if (!this.#hasChanged && !this.#lacksSnapshot) return undefined;
    if (this.#walBytes >= walBytes) return "WalBytes";
    return nowMs - this.#lastMs >= intervalMs ? "Interval" : undefined;
  }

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

  async #upload(
    job: CheckpointJob,
    signal: AbortSignal,
    onEnd: (outcome: NonNullable<Background["outcome"]>) => void,
  ): Promise<void> {
    try {
      await job.upload(signal);
      // Otherwise a standby could take over only after this download.
      const { entries, progress } = this.#deps.uploader;
      const slot = await untilAborted(entries.written(), signal);
      const uploads = { slot, expectedMs: progress.downloadedMs };
      if (slot >= 0) await this.#deps.untilDownloaded?.(uploads, signal);
      onEnd("uploaded");
    } catch (error) {
      onEnd({ error });
    }
  }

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
      throw error;
    } finally {
      await job.close();
    }
  }

  async #dropBackground(): Promise<void> {
    const background = this.#background;
    if (background === undefined) return;
    this.#background = undefined;
    background.abort.abort(new CutOutdated("another checkpoint comes first"));
    await background.ended;
    this.#callersBeforeCut.push(...background.callers);
    await background.job.close();
  }

  #checkRequirement({ plan }: CheckpointJob): void {
    if (this.#deps.required.version !== plan.requirement)
      throw new CutOutdated("a checkpoint of everything is required");
  }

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
   * Waits beside the rounds until the checkpoint is durable, stores the snapshot, answers the
   * callers. Never rejects.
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

  /** Whether this checkpoint leaves the snapshot to a later one. */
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

  /** Resolves with its error: without a snapshot, restores only take longer. */
  async #storeSnapshot(): Promise<Error | undefined> {
    const { appendQueue, clock, problems, snapshotter } = this.#deps;
    let failure: Error | undefined;
    try {
      await snapshotter.store(appendQueue.signal);
      this.#snapshotsMs = [...this.#snapshotsMs, clock.monotonicMs()].slice(-SNAPSHOTS_PER_MINUTE);
      problems.clear("Retention");
    } catch (error) {
      failure = explained("Can't store the snapshot of a checkpoint", error);
      problems.set("Retention", failure);
    }
    this.#lacksSnapshot = failure !== undefined;
    return failure;
  }
}

async function dropObsoleteWals({ plan }: CheckpointJob): Promise<void> {
  for (const { database, minimumWal } of plan.databases) await database.wals.dropBelow(minimumWal);
}
