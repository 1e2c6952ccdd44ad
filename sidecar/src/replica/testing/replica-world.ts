import { BEGINNINGS } from "./beginnings.ts";
import { PrimaryState } from "../disk/primary-state.ts";
import { ParsedManifests } from "../disk/database/parsed-manifests.ts";
import { diskDeps } from "../ship/testing/disk-deps.ts";
import { KnownDamage } from "../disk/known-damage.ts";
import { setTimeout as sleep } from "node:timers/promises";
import { createHash } from "node:crypto";
import { mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import type { FileSystem } from "../../base/file-system.ts";
import type { Logger } from "../../base/logger.ts";
import { NodeFileSystem } from "../../base/system/node-file-system.ts";
import { SystemClock } from "../../base/system/system-clock.ts";
import { SystemRandom } from "../../base/system/system-random.ts";
import { ZstdCompression } from "../../base/system/zstd-compression.ts";
import type { Bucket } from "../../bucket/bucket.ts";
import { MemoryBucket } from "../../bucket/testing/memory-bucket.ts";
import {
  CLUSTER_KEY,
  snapshotKey,
  type Position,
  type PrimarySettings,
  type ReadEntry,
} from "../../log/format/entry.ts";
import { encodeCluster } from "../../log/cluster-identity.ts";
import { EMPTY_FILE_SET, type FileSet } from "../../log/format/file-set.ts";
import { encodeSnapshot } from "../../log/format/snapshot.ts";
import { makeClaim } from "../../log/claim.ts";
import { BucketLogReader } from "../../log/log-reader.ts";
import type { ClusterIdentity, LogWriter, SnapshotReader } from "../../log/log-types.ts";
import { BucketSnapshotReader } from "../../log/snapshot-reader.ts";
import type { Layout } from "../disk/files/layout.ts";
import { parseFileName } from "../../rocksdb/file-names.ts";
import { databaseFileKind, FileSetLayout } from "../disk/files/file-set-layout.ts";
import { LocalFolders } from "../disk/files/local-folders.ts";
import { FAR_SLOTS } from "../reconcile/far-behind.ts";
import { LocalReplica } from "../reconcile/local-replica.ts";
import type { Follower } from "../follow/follower.ts";
import type { Reconciled } from "../reconcile/reconciled.ts";
import type { ReconcileDeps, ReconcileConfig } from "../reconcile/reconcile.ts";
import { shipDefaults } from "../ship/ship-config.ts";
import { PrimaryShipper } from "../ship/shipper.ts";
import { ModelDatabase } from "../ship/testing/model-database.ts";
import { prefixLength, replay, rowsOf, type Files } from "../ship/testing/recover.ts";
import { StateStore } from "../disk/local-state.ts";
import { fetchDefaults } from "../disk/table-fetch.ts";
import type { ReplicaDeps } from "../disk/replica-deps.ts";
import type { VerifiedDisk } from "../disk/verified-disk.ts";
import { noMetrics } from "../ship/testing/no-metrics.ts";

export const deadline = (): AbortSignal => AbortSignal.timeout(20_000);

/** Throws after the time of `deadline`. */
export async function eventually(reached: () => boolean): Promise<void> {
  for (const signal = deadline(); !reached(); signal.throwIfAborted()) await sleep(5);
}

/** Records log lines. */
export class RecordingLogger implements Logger {
  readonly lines: { readonly level: string; readonly message: string; readonly fields: object }[] =
    [];
  debug = (fields: object, message: string): unknown =>
    this.lines.push({ level: "debug", message, fields });
  info = (fields: object, message: string): unknown =>
    this.lines.push({ level: "info", message, fields });
  warn = (fields: object, message: string): unknown =>
    this.lines.push({ level: "warn", message, fields });
  error = (fields: object, message: string): unknown =>
    this.lines.push({ level: "error", message, fields });

  has(level: string, part: string): boolean {
    return this.lines.some((line) => line.level === level && line.message.includes(part));
  }
}

/** A bucket, and members with real directories and log writers. */
export class World {
  readonly root: string;
  readonly bucket: MemoryBucket;
  readonly snapshots: SnapshotReader;
  readonly cluster: ClusterIdentity;
  readonly compression = new ZstdCompression();
  readonly clock = new SystemClock();
  readonly random = new SystemRandom();
  readonly members: Member[] = [];
  /** What the members' later claims say about their settings. */
  settings: PrimarySettings | undefined;

  private constructor(root: string, uid: string) {
    this.root = root;
    this.cluster = { formatVersion: 1, name: "test", uid, createdAt: "2026-01-01T00:00:00Z" };
    this.bucket = new MemoryBucket();
    this.bucket.poke(CLUSTER_KEY, encodeCluster(this.cluster));
    this.snapshots = this.snapshotsOf(this.bucket);
  }

  snapshotsOf(bucket: Bucket): SnapshotReader {
    const { cluster, compression } = this;
    return new BucketSnapshotReader({ cluster: cluster.uid, bucket, compression });
  }

  static async open(uid = "c0ffee"): Promise<World> {
    return new World(await mkdtemp(join(tmpdir(), "metamaster-replica-")), uid);
  }

  /** A primary with 30 rows in the bucket: 10 in a table, 20 in a WAL. */
  async primary(name = "a"): Promise<{ member: Member; database: ModelDatabase }> {
    const member = this.member(name);
    await member.lead();
    const database = await member.create();
    await database.put(10);
    await member.checkpoint();
    await database.flush();
    await member.checkpoint();
    await database.put(20);
    await member.barrier();
    return { member, database };
  }

  /** The files in which the member's disk differs from the log. */
  async differencesFromLog(member: Member): Promise<string[]> {
    return differences(await member.disk(), await this.files());
  }

  member(name: string, options: MemberOptions = {}): Member {
    const member = new Member(this, name, options);
    this.members.push(member);
    return member;
  }

  reader(bucket: Bucket = this.bucket): BucketLogReader {
    return new BucketLogReader({ cluster: this.cluster, bucket, compression: this.compression });
  }

  async entries(): Promise<ReadEntry[]> {
    const reader = this.reader();
    const entries: ReadEntry[] = [];
    for (let position: Position = EMPTY_FILE_SET.position; ;) {
      const entry = await reader.next(position, deadline());
      if (entry === undefined) return entries;
      entries.push(entry);
      ({ position } = entry);
    }
  }

  /**
   * The files of the file set after slot `until`, computed by another implementation than the
   * product's.
   */
  async files(until = Infinity): Promise<Files> {
    const entries = (await this.entries()).filter(({ position }) => position.slot <= until);
    return await replay(entries, this.bucket, () => undefined);
  }

  async putSnapshot(fileSet: FileSet): Promise<void> {
    const snapshot = { ...fileSet, cluster: this.cluster.uid, wallTimeMs: this.clock.wallMs() };
    const bytes = await encodeSnapshot(snapshot, this.compression);
    await this.bucket.putIfAbsent(snapshotKey(fileSet.position.slot), bytes, {});
  }

  async close(): Promise<void> {
    for (const member of this.members) await member.die();
    await rm(this.root, { recursive: true, force: true });
  }
}

export interface MemberOptions {
  readonly fs?: FileSystem;
  readonly bucket?: Bucket;
  /** For the shipper's uploads. */
  readonly tableBucket?: Bucket;
  /** A standby that takes over begins without a checkpoint, as in the product. */
  readonly continuesFileSet?: boolean;
  readonly separateWal?: boolean;
  readonly exclude?: readonly string[];
  readonly isRoleAware?: boolean;
  readonly databases?: readonly string[];
  readonly config?: Partial<ReconcileConfig>;
  readonly directory?: string;
  readonly snapshots?: boolean;
  readonly baseAfterSlots?: number;
  readonly backlogBytesMax?: number;
  /** Until writes are shipped without a barrier. */
  readonly maxDelayMs?: number;
}

/** One member's directory and the processes that use it one after another. */
export class Member {
  readonly name: string;
  readonly directory: string;
  readonly world: World;
  readonly layout: Layout;
  readonly logged = new RecordingLogger();
  bootId = "boot-1";
  nonce: string;
  /** How often it waited for the bucket's conformance check. */
  conformanceWaits = 0;
  fs: FileSystem;
  bucket: Bucket;
  localReplica: LocalReplica;
  reconciled: Reconciled | undefined;
  follower: (Follower & VerifiedDisk) | undefined;
  writer: LogWriter | undefined;
  shipper: PrimaryShipper | undefined;
  snapshots: boolean;
  /** Whether the master holds this LOCK. By default, it has closed each database that it removes. */
  isLocked = (path: string): boolean => !path.includes("/.metamaster/");
  #manifests: ParsedManifests;
  #damage: KnownDamage | undefined;
  readonly #options: MemberOptions;
  #runs = 0;
  #abort = new AbortController();
  #running: Promise<unknown> = Promise.resolve();

  constructor(world: World, name: string, options: MemberOptions) {
    this.world = world;
    this.name = name;
    this.#options = options;
    this.directory = options.directory ?? `${world.root}/${name}`;
    this.layout = {
      dataDirectory: this.directory,
      databases: options.databases ?? [],
      exclude: options.exclude ?? [],
      isRoleAware: options.isRoleAware ?? false,
    };
    this.fs = options.fs ?? new NodeFileSystem();
    this.#manifests = new ParsedManifests(this.fs);
    this.bucket = options.bucket ?? world.bucket;
    this.snapshots = options.snapshots ?? true;
    this.nonce = "";
    this.localReplica = this.#run();
  }

  get damage(): KnownDamage {
    return (this.#damage ??= new KnownDamage(this.logged));
  }

  get replica(): ReplicaDeps {
    return {
      fs: this.fs,
      clock: this.world.clock,
      bucket: this.bucket,
      reader: this.world.reader(this.bucket),
      logger: this.logged,
      progress: { report: () => undefined },
      layout: new FileSetLayout(this.layout),
      folders: new LocalFolders(this.directory),
      fetch: fetchDefaults,
      damage: this.damage,
      manifests: this.#manifests,
    };
  }

  get deps(): ReconcileDeps {
    const { replica } = this;
    return {
      replica,
      snapshots: this.world.snapshotsOf(this.bucket),
      store: new StateStore(this.fs, replica.folders),
      run: { member: this.name, nonce: this.nonce, bootId: this.bootId },
      untilConformant: async () => {
        this.conformanceWaits += 1;
      },
    };
  }

  /** Starts a new process of the sidecar. */
  #run(): LocalReplica {
    this.nonce = createHash("sha256")
      .update(`${this.name} ${++this.#runs}`)
      .digest("hex")
      .slice(0, 32);
    return new LocalReplica(this.deps, {
      beginning: BEGINNINGS.New,
      farSlots: FAR_SLOTS,
      ...this.#options.config,
    });
  }

  async restart(): Promise<void> {
    await this.die();
    this.#manifests = new ParsedManifests(this.fs);
    this.localReplica = this.#run();
  }

  async die(): Promise<void> {
    this.#abort.abort(new Error("killed"));
    await this.#running;
    this.#abort = new AbortController();
    // The kernel would close the files of a killed process.
    await this.localReplica.closeFollower();
    this.follower = undefined;
    this.shipper = undefined;
  }

  async reconcile(): Promise<Reconciled> {
    this.reconciled = await this.localReplica.reconcile(deadline());
    return this.reconciled;
  }

  /** Reconciles, follows to the end of the log, and saves. */
  async follow(): Promise<Follower> {
    const reconciled = await this.reconcile();
    if (reconciled.state !== "Following" && reconciled.state !== "Empty") {
      throw new Error(`unexpected state ${reconciled.state}`);
    }
    this.follower = this.localReplica.makeFollower(
      reconciled.state === "Following" ? reconciled.fileSet : EMPTY_FILE_SET,
    );
    await this.catchUp();
    await this.follower.save();
    return this.follower;
  }

  async catchUp(): Promise<ReadEntry[]> {
    const entries: ReadEntry[] = [];
    for (;;) {
      const found = await this.follower?.poll(deadline());
      if (found === undefined || found.length === 0) return entries;
      entries.push(...found);
    }
  }

  /**
   * Claims the next epoch and ships what its model database writes. `openEnd`: of an unfinished
   * group.
   */
  async lead(openEnd?: Position): Promise<void> {
    const reconciled = await this.reconcile();
    let end = EMPTY_FILE_SET.position;
    let epoch = 0;
    if (reconciled.state === "Following" || reconciled.state === "Empty") {
      this.follower = this.localReplica.makeFollower(
        reconciled.state === "Following" ? reconciled.fileSet : EMPTY_FILE_SET,
      );
      await this.catchUp();
      end = this.follower.seen;
      epoch = this.follower.fileSet.epoch;
    } else {
      ({ position: end, epoch } = reconciled.fileSet);
    }
    this.writer = await this.claim(openEnd ?? end, epoch + 1);
    const { position } = this.writer;
    const fileSet =
      this.follower === undefined
        ? await this.localReplica.prepareAhead(
            reconciled.state === "Ahead" || reconciled.state === "Adoptable"
              ? reconciled.fileSet
              : EMPTY_FILE_SET,
            position,
            epoch + 1,
            deadline(),
          )
        : await this.follower.prepareForOpen(position, epoch + 1, deadline());
    const shipper = this.#makeShipper(fileSet);
    const isAhead = this.follower === undefined;
    if (isAhead) await shipper.startAheadOfFileSet(this.localReplica.coveredManifests);
    else if (this.#options.continuesFileSet === true) await shipper.startFromFileSet();
    this.#running = shipper.run(this.#abort.signal).catch((error: unknown) => error);
    if (isAhead) await shipper.catchUp(deadline());
  }

  async claim(end: Position, epoch: number): Promise<LogWriter> {
    const { world } = this;
    const claimant = {
      cluster: world.cluster.uid,
      writer: { member: this.name, nonce: this.nonce },
      settings: world.settings,
    };
    const { bucket, clock, random, compression } = world;
    const claimed = await makeClaim(claimant, {
      bucket,
      clock,
      random,
      compression,
      onError: () => undefined,
    })(end, epoch, deadline());
    if (claimed.outcome === "lost") throw new Error("the claim was lost");
    return claimed.writer;
  }

  #makeShipper(fileSet: FileSet): PrimaryShipper {
    const { world } = this;
    const writer = this.writer;
    if (writer === undefined) throw new Error("no epoch");
    this.shipper = new PrimaryShipper(
      {
        ...shipDefaults,
        wal: { ...shipDefaults.wal, maxDelayMs: this.#options.maxDelayMs ?? 5 },
        layout: this.layout,
        backlogBytesMax: this.#options.backlogBytesMax ?? shipDefaults.backlogBytesMax,
        baseAfterSlots: this.#options.baseAfterSlots ?? shipDefaults.baseAfterSlots,
      },
      {
        fs: this.fs,
        clock: world.clock,
        random: world.random,
        bucket: this.#options.tableBucket ?? world.bucket,
        writer,
        logger: this.logged,
        progress: { report: () => undefined },
        metrics: noMetrics,
        ...diskDeps(this.fs, this.logged),
        isLocked: (path) => this.isLocked(path),
        damage: this.damage,
        manifests: this.#manifests,
        identities: this.localReplica.identitiesIn(fileSet),
        state: new PrimaryState(this.replica, this.deps.store),
        fileSet,
        snapshots: {
          put: async (state) => (this.snapshots ? await world.putSnapshot(state) : undefined),
        },
      },
    );
    return this.shipper;
  }

  async create(name = "db"): Promise<ModelDatabase> {
    const path = `${this.directory}/${name}`;
    const where = this.#options.separateWal === true ? { path, walPath: `${path}-wal` } : { path };
    return await ModelDatabase.create(new NodeFileSystem(), where);
  }

  async barrier(): Promise<void> {
    await this.shipper?.barrier(deadline());
  }

  async checkpoint(): Promise<void> {
    await this.shipper?.checkpoint("OnDemand", deadline());
  }

  /** The current files of this disk that can be part of a file set. */
  disk(fs: FileSystem = new NodeFileSystem()): Promise<Files> {
    return diskFiles(fs, this.replica.layout);
  }
}

/** All files by replicated path. A directory `db` is a database, and `db-wal` has its WALs. */
export async function diskFiles(fs: FileSystem, { layout }: FileSetLayout): Promise<Files> {
  const files: Files = new Map();
  const walk = async (path: string): Promise<void> => {
    const directory = `${layout.dataDirectory}/${path}`;
    if ((await fs.stat(directory)) === undefined) return;
    const root = { "db/": "db/", "db/archive/": "db/archive/", "db-wal/": "db@wal:db-wal/" }[path];
    for (const { name, kind } of await fs.list(directory)) {
      if (name === ".metamaster") continue;
      const isOwn = root !== undefined && parseFileName(name) !== undefined;
      if (kind === "directory") {
        await walk(`${path}${name}/`);
      } else if (kind === "file" && (!isOwn || databaseFileKind(name) !== undefined)) {
        const bytes = await fs.readFile(`${directory}${name}`, 1e9);
        files.set(isOwn ? `${root}${name}` : `@extra/${path}${name}`, bytes);
      }
    }
  };
  await walk("");
  return files;
}

/** The number of rows that RocksDB would find in these files. Throws if there is a gap. */
export function rowCount(files: Files, database = "db"): bigint {
  return prefixLength(rowsOf(files, database) ?? new Set());
}

function unified(files: Files): Files {
  return new Map(
    [...files].map(([path, bytes]) => {
      const isOwn = path.startsWith("@extra/db/") && parseFileName(path.slice(10)) !== undefined;
      return [isOwn ? path.slice("@extra/".length) : path, bytes];
    }),
  );
}

/** Describes the files that differ. Ignores empty directories. */
export function differences(some: Files, others: Files): string[] {
  // The files of a database are extra files until all of them are created.
  const left = unified(some);
  const right = unified(others);
  const found: string[] = [];
  for (const path of new Set([...left.keys(), ...right.keys()])) {
    const one = left.get(path);
    const two = right.get(path);
    if (/^@extra\/|\/$/.test(path) && (one ?? two)?.length === 0) continue;
    if (one === undefined) {
      found.push(`${path}: only right`);
    } else if (two === undefined) {
      found.push(`${path}: only left`);
    } else if (Buffer.compare(one, two) !== 0) {
      found.push(`${path}: ${one.length} and ${two.length} bytes`);
    }
  }
  return found;
}
