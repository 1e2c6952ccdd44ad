import { DamageFound } from "./source/damage-found.ts";
import { Notify } from "../../base/concurrency/notify.ts";
import { Scope, untilAborted } from "../../base/concurrency/scope.ts";
import { StateSaver } from "./state-saver.ts";
import { Suspicion } from "../disk/suspicion.ts";
import { provenDamage } from "./source/damage-found.ts";
import {
  rejectAll,
  resolveAll,
  SharedFlush,
  type Batch,
} from "../../base/concurrency/shared-flush.ts";
import { MetaMasterError, hasCode } from "../../base/errors.ts";
import type { Position, ImagePath } from "../../log/format/entry.ts";
import type { ImageState } from "../../log/format/image-state.ts";
import type { Appended, Draft, LogWriter, NewestSnapshot } from "../../log/log-types.ts";
import type { LastEpoch } from "./source/master-files.ts";
import { isWithin } from "../../base/glob.ts";
import { appendGroup } from "./append/entry-batcher.ts";
import { CoveredSaver } from "./covered-saver.ts";
import { LastDurableCut, type DurableCut } from "./durable-cut.ts";
import { Image } from "../../log/format/image.ts";
import { FailedRounds, type LocalFailure } from "./failed-rounds.ts";
import { GroupCommit } from "./group-commit.ts";
import { Lag } from "./lag.ts";
import { Pacer, type Outcome } from "./pacer.ts";
import type { ShipConfig, ShipDeps } from "./ship-config.ts";
import { makeShipParts, type ShipParts } from "./ship-parts.ts";
import { barrierFailed } from "./ship-errors.ts";
import type { CheckpointReason, ShippedCut, Shipper, ShipStatus } from "./ship-types.ts";
import { type ChangingFile, type Cut } from "./source/cut.ts";
import type { RemovedDatabases } from "../disk/database/removed-databases.ts";
import type { IsShipped } from "../disk/primary-state.ts";

/** Less than this is encoded and cut in a fraction of the time that a put takes. */
const GATHER_BYTES_MAX = 256 * 1024;

/** A master that starts for the first time creates its databases within this time. */
const CREATION_MS_MAX = 10_000;

type Shipped = Omit<ShippedCut, "waitedMs">;

/**
 * Ships the primary's files for one epoch: one round after the other, each from one cut. See
 * docs/reference/shipping.md.
 */
export class PrimaryShipper implements Shipper {
  readonly writer: LogWriter;
  readonly #config: ShipConfig;
  readonly #deps: ShipDeps;
  /** Ends everything of this epoch. */
  readonly #life = new AbortController();
  readonly #files: ShipParts["files"];
  /** As the stored entries make it. */
  readonly #image: Image;
  readonly #required: ShipParts["required"];
  readonly #cuts: ShipParts["cuts"];
  readonly #appendQueue: ShipParts["appendQueue"];
  readonly #uploader: ShipParts["uploader"];
  readonly #newTables: ShipParts["newTables"];
  readonly #snapshotter: ShipParts["snapshotter"];
  readonly #checkpoints: ShipParts["checkpoints"];
  readonly #barriers: SharedFlush<Shipped>;
  readonly #groupCommit: GroupCommit;
  readonly #pacer: Pacer;
  readonly #walRetention: ShipParts["walRetention"];
  readonly #suspicion: Suspicion;
  readonly #saver: StateSaver;
  readonly #coveredSaver: CoveredSaver;
  readonly #lag = new Lag();
  readonly #failedRounds = new FailedRounds();
  readonly #startedMs: number;
  #shippedBytes = 0;
  #isFinishing = false;
  /** Set when the master has ended. It has everything that the master wrote. */
  #lastCut: Shipped | undefined;
  readonly #durableCut = new LastDurableCut();
  /** Set while the master has ended and will start again: another object each time. */
  #restart: object | undefined;
  /** The master starts with exactly the image. */
  #startsWithImage = false;
  /** The disk was ahead of the image only by WAL. */
  #isResumed = false;
  #hasMasterStarted = false;
  /** The master has ended because this member asked it to. */
  #wasStopped = false;
  #running: Promise<void> | undefined;
  #saving: Promise<unknown> | undefined;

  constructor(config: ShipConfig, deps: ShipDeps) {
    this.#config = config;
    this.#deps = deps;
    const { fs, clock, writer } = deps;
    const { signal } = this.#life;
    this.#startedMs = clock.monotonicMs();
    const problems = deps.problems.until(signal);
    problems.watch("Shipping", () => this.#absentError);
    problems.watch("Verification", () => this.#files.use.doubt?.error);
    problems.watch("Disk", () => this.#files.linkError);
    this.writer = writer;
    this.#image = new Image(deps.image);
    const isShipped: IsShipped = (path, file, stat) =>
      file.kind === "table"
        ? this.#uploader.digestOf(stat) === file.sha256
        : this.#files.extraFiles.isShipped(path, file, stat);
    this.#saver = new StateSaver({ ...deps, image: this.#image, isShipped });
    this.#coveredSaver = new CoveredSaver(deps);
    this.#suspicion = new Suspicion(fs, clock, () => this.#files.databaseDirectories());
    this.#barriers = new SharedFlush(clock);
    this.#groupCommit = new GroupCommit(clock, this.#barriers);
    ({
      required: this.#required,
      files: this.#files,
      appendQueue: this.#appendQueue,
      uploader: this.#uploader,
      newTables: this.#newTables,
      snapshotter: this.#snapshotter,
      checkpoints: this.#checkpoints,
      cuts: this.#cuts,
      walRetention: this.#walRetention,
    } = makeShipParts(config, deps, {
      signal,
      image: this.#image,
      lag: this.#lag,
      master: () => (this.#isMasterRunning ? "Running" : this.#wasStopped ? "Stopped" : "Unknown"),
      isFinishing: () => this.#isFinishing,
      onStored: (draft, appended) => this.#stored(draft, appended),
      onSynced: (ms) => this.#groupCommit.putTook(ms),
      onShipped: (bytes) => (this.#shippedBytes += bytes),
      onUploaded: () => this.#pacer.wake(),
    }));
    this.#pacer = new Pacer(fs, clock, {
      wal: config.wal,
      directories: () => this.#files.directories(),
      peek: () => this.#files.peek(),
      dueInMs: () => this.#saver.roundDueInMs(),
      isUrgent: () => this.#isUrgent,
    });
    this.#required.require({ reason: "Start", message: `epoch ${writer.epoch} begins` });
  }

  /**
   * Call it before the master starts, if the disk holds exactly the image: then new WAL and extra
   * files that only grow are shipped at once.
   */
  async diskEqualsImage(): Promise<void> {
    await this.#files.diskEqualsImage(this.#deps.image, this.#life.signal);
    this.#required.satisfy(this.#required.version);
    this.#startsWithImage = true;
  }

  /**
   * Call it before the master starts, if the disk is ahead of the image. If only by WAL and
   * compactions, writes wait for no table.
   */
  async diskIsAhead(last: LastEpoch): Promise<void> {
    const { version } = this.#required;
    // The first round meets the same error, and reports it.
    this.#isResumed = await this.#files
      .resume(this.#deps.image, last, this.#life.signal)
      .catch(() => false);
    if (this.#isResumed) this.#required.satisfy(version);
  }

  async catchUp(signal: AbortSignal): Promise<void> {
    await (this.#isResumed ? this.#shipBeforeStart(signal) : this.checkpoint("Start", signal));
  }

  async run(signal: AbortSignal): Promise<void> {
    const onAbort = (): void => this.#life.abort(signal.reason);
    if (signal.aborted) onAbort();
    signal.addEventListener("abort", onAbort, { once: true });
    try {
      if (this.#lastCut !== undefined) return;
      await this.#files.prepare();
      this.#saving = Promise.all(
        [this.#saver, this.#coveredSaver].map((each) => each.run(this.#life.signal)),
      );
      this.#running = this.#loop();
      await this.#running;
    } catch (error) {
      this.#failedRounds.recordFailure(error, this.#deps.clock.monotonicMs());
      // If it could not begin (a database on another file system) it may be run again.
      if (this.#running !== undefined || this.#life.signal.aborted) await this.#end(error);
      throw error;
    } finally {
      signal.removeEventListener("abort", onAbort);
    }
  }

  async barrier(signal: AbortSignal): Promise<ShippedCut> {
    const durable = this.#durableCut.value;
    const isUnchanged = durable?.isNew === false && (await this.#isUnchanged(durable.cut));
    if (this.#lastCut !== undefined && this.writer.fenced === undefined)
      return { ...this.#lastCut, waitedMs: 0 };
    this.#refuseIfOver();
    if (isUnchanged && this.#durableCut.value === durable)
      return { position: this.writer.position, absent: durable.absent, waitedMs: 0 };
    const served = this.#barriers.wait(signal);
    this.#pacer.wake();
    const { value, waitedMs } = await served;
    return { ...value, waitedMs };
  }

  /** A barrier needs no round while the disk holds exactly a cut that is durable. */
  async #isUnchanged(cut: Cut): Promise<boolean> {
    // Others wait because something is new, and a restart needs the round itself.
    if (this.#barriers.any || this.#isFinishing || this.#restart !== undefined) return false;
    // If the files can't be measured, the round reports why.
    return !this.#required.cause && (await this.#files.isUnchanged(cut).catch(() => false));
  }

  fileSynced(inode: bigint | "All", isMapping: boolean): void {
    this.#files.extraFiles.synced(inode, isMapping);
  }

  get activity(): Shipper["activity"] {
    return this.#files.activity;
  }

  get databaseUse(): Shipper["databaseUse"] {
    return this.#files.use;
  }

  changingFiles(): readonly ChangingFile[] {
    return this.#files.changingFiles(this.#durableCut.value?.cut);
  }

  async checkpoint(reason: CheckpointReason, signal: AbortSignal): Promise<Position> {
    this.#refuseIfOver();
    const served = this.#checkpoints.request(reason, signal);
    this.#pacer.wake();
    return (await served).value;
  }

  async beforeRestart(signal: AbortSignal): Promise<void> {
    const { absent } = await this.#shipBeforeStart(signal);
    if (absent !== undefined) throw barrierFailed(absent);
  }

  async #shipBeforeStart(signal: AbortSignal): Promise<ShippedCut> {
    this.#restart = {};
    this.#files.extraFiles.compareAll();
    const shipped = await this.barrier(signal);
    // The disk is compared with the image next.
    await untilAborted(this.#appendQueue.stored(), signal);
    return shipped;
  }

  masterStarting(): void {
    this.#hasMasterStarted = true;
    this.#files.extraFiles.lists.masterEnded(false);
    for (const database of this.#files.databases) database.masterStarting();
    this.#restart = undefined;
    if (!this.#startsWithImage)
      this.#required.require({ reason: "Reopen", message: "the master starts" });
    this.#startsWithImage = false;
    this.#pacer.wake();
  }

  async finish(signal: AbortSignal, wasStopped = false): Promise<Position> {
    this.#refuseIfOver();
    this.#wasStopped = wasStopped;
    const onAbort = (): void => this.#life.abort(signal.reason);
    if (signal.aborted) onAbort();
    signal.addEventListener("abort", onAbort, { once: true });
    try {
      this.#isFinishing = true;
      this.#pacer.wake();
      // The master may have opened its older databases at the last moment.
      if (this.#files.use.mustDiscard) await this.#files.use.review();
      const { substitute, mustDiscard } = this.#files.use;
      if (substitute !== undefined && mustDiscard) {
        await this.#discardSubstitute();
        await this.#end(substitute.error);
        return this.writer.position;
      }
      await this.#running;
      this.#uploader.progress.startOver();
      await this.#shipTheRest();
      this.#lastCut = { position: this.writer.position, absent: this.#files.absent };
      this.#coveredSaver.covered(this.#files.coveredManifests);
      resolveAll(this.#barriers.take(), this.#lastCut);
      const error = new MetaMasterError(
        "ShippingEnded",
        "The master has ended, and everything it wrote is shipped.",
      );
      await this.#end(error);
      this.#saver.shippedThrough(Infinity, []);
      await this.#coveredSaver.save();
      await this.#saver.save().catch((cause: unknown) => {
        this.#deps.problems.set("Disk", cause, "Can't save the state of this disk");
      });
      return this.writer.position;
    } catch (error) {
      await this.#end(error);
      throw error;
    } finally {
      signal.removeEventListener("abort", onAbort);
    }
  }

  get status(): ShipStatus {
    const tables = this.#newTables.status;
    return {
      durable: this.writer.position,
      durableLagSeconds: this.#lag.seconds(this.#deps.clock.monotonicMs()),
      durableLagBytes: this.#lag.bytes + tables.tableLagBytes,
      ...tables,
      awaitedFile: this.#uploader.awaited.largest,
      unprotectedFiles: this.#files.unprotected,
      retainedBytes: this.#walRetention.retainedBytes,
      lastCheckpointSlot: this.#checkpoints.lastSlot,
      lastCheckpointWallMs: this.#checkpoints.lastWallMs,
      gaps: this.#required.gaps,
    };
  }

  get localFailure(): LocalFailure | undefined {
    return this.#failedRounds.lasting(this.#deps.clock.monotonicMs());
  }

  get #absentError(): Error | undefined {
    const { absent } = this.#files;
    const isStarting = this.#deps.clock.monotonicMs() - this.#startedMs < CREATION_MS_MAX;
    return isStarting ? undefined : absent;
  }

  /** Trims and uploads change the image's lists of objects. */
  othersStored(draft: Draft, appended: Appended): void {
    if (draft.kind !== "wal" && draft.kind !== "checkpoint") this.#apply(draft, appended);
    this.#uploader.forgetTrimmed(draft.operations);
  }

  /** It stays valid after the epoch has ended. */
  get removedDatabases(): RemovedDatabases {
    return this.#files.removedDatabases;
  }

  get hasEnded(): boolean {
    return this.#life.signal.aborted;
  }

  /** Does a database need this file of the image, by the last cut? False if that isn't certain. */
  needs(file: ImagePath): boolean {
    return this.#files.databases.some((database) => database.owns(file) && database.needs(file));
  }

  get image(): ImageState {
    return this.#image.state();
  }

  /** Objects that are stored and that no entry refers to yet: a collector must leave them alone. */
  pinnedKeys(): readonly string[] {
    return [...this.#uploader.pinnedKeys(), ...this.#snapshotter.pinnedKeys()];
  }

  /** Objects of this epoch that no entry will ever refer to. */
  readonly abandonedKeys = (): readonly string[] => [...this.#uploader.abandoned];

  /** The size of an entry of this epoch; undefined if it is not known. */
  entrySize(slot: number): number | undefined {
    return this.#snapshotter.entrySize(slot);
  }

  /** The newest snapshot of this epoch. */
  get newestSnapshot(): NewestSnapshot | undefined {
    return this.#snapshotter.newest;
  }

  get snapshotStored(): Notify {
    return this.#snapshotter.stored;
  }

  /** The next snapshot needs nothing that is in the bucket up to this slot, except tables. */
  startOver(lostThrough: number, lostKeys: ReadonlySet<string> = new Set()): void {
    this.#uploader.lost = new Set(lostKeys);
    this.#files.extraFiles.wantPlan();
    this.#snapshotter.startOver(lostThrough);
  }

  get #isMasterRunning(): boolean {
    return this.#hasMasterStarted && this.#restart === undefined && !this.#isFinishing;
  }

  get #isUrgent(): boolean {
    return (
      this.#isFinishing ||
      this.#barriers.any ||
      this.#checkpoints.isUrgent ||
      this.#required.cause !== undefined
    );
  }

  async #loop(): Promise<void> {
    const { signal } = this.#life;
    const walRetention = this.#walRetention.run(signal);
    walRetention.catch(() => undefined);
    const ended = new Scope(signal);
    const newTables = this.#newTables.run(ended.signal);
    try {
      while (!this.#isFinishing) {
        const startedMs = this.#deps.clock.monotonicMs();
        const outcome = await this.#round();
        if (this.#isFinishing) break;
        if (outcome !== "failed") this.#newTables.roundEnded();
        await this.#pacer.pause(outcome, startedMs, signal);
      }
    } finally {
      ended.abort(new Error("the master has ended"));
      await newTables;
    }
    this.#walRetention.stop();
    await walRetention;
  }

  /** Ships one cut and serves every barrier that was asked for before it. */
  async #round(): Promise<Outcome> {
    await this.#appendQueue.ready();
    // The later the cut, the more callers it serves. An entry that is worth encoding while another
    // is in flight does not wait.
    const expectsMore = this.#appendQueue.isBusy || this.#groupCommit.expectsMore;
    if (this.#barriers.any && expectsMore && (await this.#files.peek()) < GATHER_BYTES_MAX) {
      await this.#appendQueue.idle();
      await this.#groupCommit.gather(this.#life.signal);
    }
    this.#checkAlive();
    const callers = this.#barriers.take();
    const restart = this.#restart;
    const bytesBefore = this.#shippedBytes;
    this.#walRetention.roundBegins();
    const round = { wallMs: this.#deps.clock.wallMs(), remember: this.#durableCut.roundBegins() };
    try {
      const cut = await this.#cuts.ship();
      if (cut === undefined) {
        this.#barriers.putBack(callers);
        return "shipped";
      }
      // The cut of an earlier round lacks what the master wrote before it ended.
      if (restart !== undefined && restart === this.#restart)
        this.#startsWithImage = this.#required.cause === undefined && this.#files.expectRestart();
      const isNew = this.#shippedBytes > bytesBefore;
      this.#saver.cutTaken(round.wallMs, cut.extraFiles);
      void this.#answer(callers, { cut, isNew, absent: this.#files.absent }, round);
      this.#deps.problems.clear("Shipping");
      this.#failedRounds.recordSuccess();
      this.#suspicion.clear();
      return isNew ? "shipped" : "nothing";
    } catch (error) {
      await this.#failed(error, "Can't ship the master's files, retrying").finally(() =>
        rejectAll(callers, barrierFailed(error)),
      );
      return "failed";
    } finally {
      this.#uploader.awaited.endRound();
    }
  }

  /** Throws if nothing more can be shipped in this epoch. */
  async #failed(error: unknown, what: string): Promise<void> {
    const damage = await provenDamage(error, this.#isMasterRunning, this.#suspicion);
    if (damage !== undefined) {
      // First, so that the member finds that this shipper has ended.
      this.#life.abort(new DamageFound(damage, true));
      throw this.#deps.damage.report(damage);
    }
    this.#checkAlive();
    if (hasCode(error, "GroupUnfinished")) throw error;
    this.#failedRounds.recordFailure(error, this.#deps.clock.monotonicMs());
    this.#deps.problems.set("Shipping", error, what);
  }

  /**
   * All of the cut is with the log writer, so it is durable once everything appended so far is.
   * That holds for a round with nothing new, too: a foreign claim after those entries does not take
   * them back, and one before them makes the wait reject.
   */
  async #answer(
    callers: Batch<Shipped>,
    shipped: DurableCut,
    round: { readonly wallMs: number; readonly remember: (cut: DurableCut) => void },
  ): Promise<void> {
    const extraBytes = this.#files.extraFiles.takeLag();
    const manifests = this.#required.cause ? undefined : this.#files.coveredManifests;
    try {
      // Both now, so that neither waits for the entries of later rounds.
      const stored = this.#appendQueue.stored("Eventually").then(
        () => true,
        () => false,
      );
      await this.#appendQueue.acknowledged();
      this.#lag.settled(extraBytes);
      round.remember(shipped);
      if (callers.length > 0) this.#groupCommit.answering(callers.length);
      resolveAll(callers, { position: this.writer.position, absent: shipped.absent });
      if (!(await stored)) return;
      this.#saver.shippedThrough(round.wallMs, shipped.cut.extraFiles);
      if (manifests !== undefined) this.#coveredSaver.covered(manifests);
      await this.#files.releaseShipped();
    } catch (error) {
      rejectAll(callers, barrierFailed(error));
    }
  }

  /** Moves the substitute to quarantine, and removes what the log has of it as extra files. */
  async #discardSubstitute(): Promise<void> {
    const { use, extraFiles } = this.#files;
    use.reject();
    const discarded = await use.filesToDiscard();
    await this.#deps.quarantine(discarded, "the master has used it instead of the replicated data");

    await this.#running;
    await this.#appendQueue.stored();
    const isDiscarded = (file: ImagePath): boolean => {
      const local = extraFiles.toLocal(file);
      return local !== undefined && discarded.some((path) => isWithin(path, local));
    };
    // A directory is removed after the files in it.
    const files = [...this.image.files.keys()].filter(isDiscarded).toSorted().toReversed();
    const group = { kind: "wal", bodyBytesMax: this.#config.entryBodyBytesMax } as const;
    await appendGroup(this.#appendQueue, group, async (batcher) => {
      for (const file of files) await batcher.add({ type: "remove", file });
    });
    await this.#appendQueue.stored();
  }

  /** The master has ended: its last whole records, then a checkpoint if anything changed. */
  async #shipTheRest(): Promise<void> {
    await this.#files.prepare();
    this.#files.extraFiles.compareAll();
    for (;;) {
      this.#files.masterEnded();
      const outcome = await this.#round();
      if (outcome !== "failed" && this.#required.cause === undefined) break;
      await this.#pacer.pause(outcome, this.#deps.clock.monotonicMs(), this.#life.signal);
    }
    await this.#appendQueue.stored();
    if (this.#checkpoints.hasChanged) await this.#lastCheckpoint();
    await this.#appendQueue.stored();
    await this.#uploader.entries.written();
    await this.#checkpoints.snapshotsStored();
    await this.#files.releaseShipped();
  }

  async #lastCheckpoint(): Promise<void> {
    const { signal } = this.#life;
    for (;;) {
      try {
        await this.#checkpoints.blocking(await this.#cuts.takeCut(), "Stop", signal);
        return;
      } catch (error) {
        await this.#failed(error, "The last checkpoint failed, retrying");
        await this.#pacer.pause("failed", this.#deps.clock.monotonicMs(), signal);
      }
    }
  }

  async #end(error: unknown): Promise<void> {
    this.#life.abort(error);
    this.#walRetention.stop();
    rejectAll(this.#barriers.take(), barrierFailed(error));
    await this.#checkpoints.stop(error);
    await this.#saving;
    await this.#files.close();
  }

  #stored(draft: Draft, appended: Appended): void {
    this.#apply(draft, appended);
    if (draft.isAcknowledged !== true)
      this.#groupCommit.putTook(this.#deps.clock.monotonicMs() - appended.sentMs);
    this.#lag.settled(this.#files.durable(draft));
  }

  #apply(draft: Draft, appended: Appended): void {
    this.#image.push({ ...appended, operations: draft.operations });
    this.#snapshotter.appended(appended);
    this.#saver.appended(draft);
  }

  #refuseIfOver(): void {
    if (this.#life.signal.aborted) throw barrierFailed(this.#life.signal.reason);
    this.#checkAlive();
  }

  /** Throws what ended this epoch, if it has ended. */
  #checkAlive(): void {
    if (this.writer.fenced !== undefined) throw this.writer.fenced;
    this.#life.signal.throwIfAborted();
    this.#appendQueue.check();
  }
}
