import { allowIdleRounds, barriersOnly, preventIdleRounds } from "./barriers-only.ts";
import { diskDeps } from "./disk-deps.ts";
import { KnownDamage } from "../../disk/known-damage.ts";
import { mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import type { FileSystem } from "../../../base/file-system.ts";
import type { Logger } from "../../../base/logger.ts";
import { NodeFileSystem } from "../../../base/system/node-file-system.ts";
import type { Bucket } from "../../../bucket/bucket.ts";
import { MemoryBucket } from "../../../bucket/testing/memory-bucket.ts";
import { SystemClock } from "../../../base/system/system-clock.ts";
import { SystemRandom } from "../../../base/system/system-random.ts";
import type { ReadEntry } from "../../../log/format/entry.ts";
import { MutableFileSet } from "../../../log/format/mutable-file-set.ts";
import { EMPTY_FILE_SET, type FileSet } from "../../../log/format/file-set.ts";
import type { DatabaseLocation } from "../../disk/files/layout.ts";
import { shipDefaults, type ShipDeps, type ShipConfig } from "../ship-config.ts";
import { PrimaryShipper } from "../shipper.ts";
import { ModelDatabase, type ModelOptions } from "./model-database.ts";
import { prefixLength, replay, rowsOf, type Files } from "./recover.ts";
import { TestEpochWriter } from "./test-epoch-writer.ts";
import { silent } from "../../../base/testing/silent-logger.ts";
import { testProblems } from "../../../base/testing/test-problems.ts";
import type { ProblemSource } from "../../../../../api/src/problems.ts";
import type { ErrorCode } from "../../../base/errors.ts";
import type { Problems } from "../../../base/problems.ts";
import { noMetrics } from "./no-metrics.ts";

export interface BenchOptions {
  readonly config?: Partial<Omit<ShipConfig, "layout">>;
  readonly databases?: readonly string[];
  readonly exclude?: readonly string[];
  readonly model?: Omit<ModelOptions, "path">;
  readonly separateWal?: boolean;
  /** The first epoch has a successor. */
  readonly hasTails?: boolean;
  readonly fs?: FileSystem;
  readonly clock?: ShipDeps["clock"];
  readonly bucket?: Bucket;
  readonly logger?: Logger;
  readonly state?: ShipDeps["state"];
  readonly findMapped?: ShipDeps["findMapped"];
  readonly isTextLog?: ShipDeps["isTextLog"];
}

/**
 * A data directory on the real file system with model databases, and shippers of one epoch after
 * the other.
 */
export class Bench {
  readonly damage = new KnownDamage(silent);
  readonly differing: string[] = [];
  /** The master has a database open whose directory was removed. */
  isLocked = false;
  /** LOCK files in the data directory that the master doesn't hold. */
  readonly closed = new Set<string>();
  readonly directory: string;
  readonly fs: FileSystem;
  readonly bucket: Bucket;
  readonly snapshots: FileSet[] = [];
  /** The database of every gap that the metrics counted. */
  readonly gaps: string[] = [];
  /** While it is set, no snapshot can be stored. */
  snapshotError: Error | undefined;
  /** Those of the current shipper. */
  problems!: Problems;
  writer: TestEpochWriter;
  shipper: PrimaryShipper;
  readonly #options: BenchOptions;
  #abort = new AbortController();
  #running: Promise<unknown> = Promise.resolve();

  private constructor(directory: string, options: BenchOptions) {
    this.directory = directory;
    this.#options = options;
    this.fs = options.fs ?? new NodeFileSystem();
    this.bucket = options.bucket ?? new MemoryBucket();
    this.writer = new TestEpochWriter(1, { slot: 0, chain: "claim" }, options.hasTails);
    this.shipper = this.#make({ ...EMPTY_FILE_SET, position: this.writer.position, epoch: 1 });
  }

  static async open(options: BenchOptions = {}): Promise<Bench> {
    if (options.config?.wal === barriersOnly.wal) preventIdleRounds();
    return new Bench(await mkdtemp(join(tmpdir(), "ship-")), options);
  }

  location(name: string): DatabaseLocation {
    const path = `${this.directory}/${name}`;
    return this.#options.separateWal === true
      ? { name, path, walPath: `${this.directory}/${name}-wal` }
      : { name, path };
  }

  async create(name = "db"): Promise<ModelDatabase> {
    const { path, walPath } = this.location(name);
    const where = walPath === undefined ? { path } : { path, walPath };
    return await ModelDatabase.create(new NodeFileSystem(), { ...this.#options.model, ...where });
  }

  start(): void {
    this.#running = this.shipper.run(this.#abort.signal).catch((error: unknown) => error);
  }

  /** How `run` ended. */
  ended(): Promise<unknown> {
    return this.#running;
  }

  async barrier(): Promise<void> {
    const { absent } = await this.shipper.barrier(AbortSignal.timeout(20_000));
    if (absent !== undefined) throw absent;
  }

  async checkpoint(): Promise<void> {
    await this.shipper.checkpoint("OnDemand", AbortSignal.timeout(20_000));
  }

  /** The sidecar dies, as if by SIGKILL. */
  async die(): Promise<void> {
    this.#abort.abort(new Error("killed"));
    await this.#running;
  }

  /** It comes back in a new epoch, on the file set of the log so far. */
  restart(fileSet: FileSet = this.fileSet()): void {
    const slot = this.writer.position.slot + 1;
    const next = new TestEpochWriter(this.writer.epoch + 1, { slot, chain: `chain-${slot}` });
    next.entries.push(...this.writer.entries);
    this.writer = next;
    this.#abort = new AbortController();
    this.shipper = this.#make({ ...fileSet, position: next.position, epoch: next.epoch });
  }

  /**
   * At every entry the file set opens at a prefix of what was written, without a hole; at the end
   * it has so many rows.
   */
  async prefixes(name = "db"): Promise<bigint> {
    await this.replay((files) => {
      const found = rowsOf(files, name);
      if (found !== undefined) prefixLength(found);
    });
    return prefixLength(await this.rows(name));
  }

  /** The file set of the log so far, as a new epoch would be given it. */
  fileSet(): FileSet {
    const fileSet = new MutableFileSet({ ...EMPTY_FILE_SET, epoch: 0 });
    const claim = (epoch: number, slot: number): ReadEntry => ({
      header: {
        version: 1,
        cluster: "",
        slot,
        epoch,
        kind: "claim",
        previous: "",
        writer: this.writer.writer,
        wallTimeMs: 0,
        more: false,
        sequences: [],
      },
      operations: [],
      position: { slot, chain: "claim" },
      size: 0,
    });
    let epoch = 0;
    for (const entry of this.writer.entries) {
      if (entry.header.epoch > epoch) fileSet.push(claim(++epoch, entry.header.slot - 1));
      fileSet.push(entry);
    }
    return fileSet.state();
  }

  /** Resolves when `ready` says so; fails after ten seconds. */
  async until(ready: () => boolean | Promise<boolean>): Promise<void> {
    const end = performance.now() + 10_000;
    while (!(await ready())) {
      if (performance.now() > end) throw new Error("it did not come to pass");
      await new Promise((resolve) => setTimeout(resolve, 5));
    }
  }

  hasProblem(source: ProblemSource, code: ErrorCode, text: string): boolean {
    return this.problems
      .list()
      .some((each) => each.source === source && each.code === code && each.message.includes(text));
  }

  async untilNoProblem(): Promise<void> {
    await this.until(() => this.problems.list().length === 0);
  }

  /** Every file set that the log went through. */
  async replay(onState: (files: Files) => void = () => undefined): Promise<Files> {
    return await replay(this.writer.entries, this.bucket, onState);
  }

  /** Rows of the file set at the log's end. */
  async rows(name = "db"): Promise<Set<bigint>> {
    return rowsOf(await this.replay(), name) ?? new Set();
  }

  async close(): Promise<void> {
    allowIdleRounds();
    this.#abort.abort(new Error("the test is over"));
    this.writer.back();
    await this.#running;
    await rm(this.directory, { recursive: true, force: true });
  }

  #make(fileSet: FileSet): PrimaryShipper {
    const config: ShipConfig = {
      ...shipDefaults,
      wal: { ...shipDefaults.wal, maxDelayMs: 20 },
      ...this.#options.config,
      layout: {
        dataDirectory: this.directory,
        databases: this.#options.databases ?? [],
        exclude: this.#options.exclude ?? [],
      },
    };
    const { logger = silent, state } = this.#options;
    this.problems = testProblems(logger);
    const deps: ShipDeps = {
      ...diskDeps(this.fs, silent),
      ...(state && { state }),
      problems: this.problems,
      damage: this.damage,
      findMapped: this.#options.findMapped,
      isTextLog: this.#options.isTextLog,
      onDiffers: (file) => void this.differing.push(file),
      isLocked: (path) => (path.includes("/.metamaster/") ? this.isLocked : !this.closed.has(path)),
      fs: this.fs,
      clock: this.#options.clock ?? new SystemClock(),
      random: new SystemRandom(),
      bucket: this.bucket,
      writer: this.writer,
      logger,
      progress: { report: () => undefined },
      metrics: { ...noMetrics, gapFound: (database) => void this.gaps.push(database) },
      fileSet,
      snapshots: {
        put: async (snapshot) => {
          if (this.snapshotError !== undefined) throw this.snapshotError;
          this.snapshots.push(snapshot);
        },
      },
    };
    return new PrimaryShipper(config, deps);
  }
}
