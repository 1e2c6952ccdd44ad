import { sha256Hex } from "../../../base/sha256.ts";
import { JumpingClock } from "../../../base/testing/test-clock.ts";
import { MemoryBucket } from "../../../bucket/testing/memory-bucket.ts";
import {
  CLUSTER_KEY,
  snapshotKey,
  type EntryKind,
  type Operation,
  type Position,
} from "../../../log/format/entry.ts";
import { MutableFileSet } from "../../../log/format/mutable-file-set.ts";
import { EMPTY_FILE_SET, type FileSet } from "../../../log/format/file-set.ts";
import { manifestFileName, walFileName } from "../../../rocksdb/file-names.ts";
import { buildBatch, type BatchOperation } from "../../../rocksdb/testing/batch-builder.ts";
import { ManifestWriter, type EditSpec } from "../../../rocksdb/testing/manifest-writer.ts";
import { WalWriter, type WalWriterOptions } from "../../../rocksdb/testing/wal-writer.ts";
import { encodeSnapshot } from "../../../log/format/snapshot.ts";
import { encodeCluster } from "../../../log/cluster-identity.ts";
import { BucketLogReader } from "../../../log/log-reader.ts";
import { BucketSnapshotReader } from "../../../log/snapshot-reader.ts";
import {
  CLUSTER,
  compression,
  FaultyBucket,
  header,
  never,
  poke,
} from "../../../log/testing/log-harness.ts";
import { FileSetLayout } from "../../../replica/disk/files/file-set-layout.ts";
import { RecordingLogger } from "../../../replica/testing/replica-world.ts";
import type { Change } from "../change.ts";
import { textLines } from "../change-lines.ts";
import type { ChangesDeps } from "../change-start.ts";
import { readChanges, type ChangesRequest } from "../read-changes.ts";
import { formatCurrent } from "../../../rocksdb/testing/format-current.ts";

const cluster = { formatVersion: 1, name: "test", uid: CLUSTER, createdAt: "2026-01-01T00:00:00Z" };

/** Slot N is written N seconds after this time. */
export const FIRST_MS = 1_800_000_000_000;

/** A log that a test writes operation by operation, so that it can have any shape. */
export class WrittenLog {
  readonly store = new MemoryBucket();
  /** It only allows reading. */
  readonly bucket = new FaultyBucket(this.store);
  readonly clock = new JumpingClock();
  readonly logger = new RecordingLogger();
  /** The file set after each slot that is not inside a group. */
  readonly fileSets = new Map<number, FileSet>();
  position: Position = EMPTY_FILE_SET.position;
  /** Is added to the time of new entries and snapshots. Without it, each slot takes a second. */
  clockOffsetMs = 0;
  readonly #fileSet = new MutableFileSet(EMPTY_FILE_SET);
  readonly #style: WalWriterOptions;
  readonly #wals = new Map<string, WalWriter>();
  readonly #manifests = new Map<string, ManifestWriter>();
  /** The appends of each file that took effect, by the slot of their file set. */
  readonly #contents = new Map<number, ReadonlyMap<string, readonly Uint8Array[]>>();
  #content = new Map<string, readonly Uint8Array[]>();
  #epoch = 0;

  private constructor(style: WalWriterOptions) {
    this.#style = style;
    this.store.poke(CLUSTER_KEY, encodeCluster(cluster));
    this.bucket.fate = (call) => (["get", "head", "list"].includes(call) ? "right" : "denied");
  }

  /** Slot 0 is a claim, and slot 1 creates the empty database `db` with MANIFEST 1. */
  static async create(style: WalWriterOptions = {}): Promise<WrittenLog> {
    const log = new WrittenLog(style);
    await log.entry("claim");
    await log.write(log.manifest(1, [{ logNumber: 0 }]));
    return log;
  }

  /** Appends a batch to a WAL. */
  batch(
    wal: number,
    sequence: number,
    operations: readonly BatchOperation[] | Uint8Array,
    database = "db",
  ): Operation[] {
    const payload =
      operations instanceof Uint8Array ? operations : buildBatch(BigInt(sequence), operations);
    return this.record(wal, (writer) => writer.append(payload), database);
  }

  record(wal: number, write: (writer: WalWriter) => Uint8Array, database = "db"): Operation[] {
    const file = `${database}/${walFileName(wal)}`;
    const writer = this.#wals.get(file) ?? new WalWriter(wal, this.#style);
    this.#wals.set(file, writer);
    return [{ type: "append", file, offset: writer.offset, bytes: write(writer) }];
  }

  /** Appends edits to a MANIFEST, and makes it the current one. */
  manifest(number: number, edits: readonly EditSpec[], database = "db"): Operation[] {
    const file = `${database}/${manifestFileName(number)}`;
    const writer = this.#manifests.get(file) ?? new ManifestWriter();
    this.#manifests.set(file, writer);
    const { offset } = writer;
    const bytes = Buffer.concat(edits.map((edit) => writer.append(edit)));
    const current = { file: `${database}/CURRENT`, bytes: formatCurrent(number) };
    return [
      { type: "append", file, offset, bytes },
      { type: "write", permissions: 0o644, ...current },
    ];
  }

  /** Without names: all files. A later write to one of them starts a new file. */
  remove(...names: string[]): Operation[] {
    const files = names.length === 0 ? [...this.#fileSet.files.keys()] : names;
    for (const file of files) this.forget(file);
    return files.map((file) => ({ type: "remove", file }));
  }

  forget(file: string): void {
    this.#wals.delete(file);
    this.#manifests.delete(file);
  }

  write(...operations: Operation[][]): Promise<void> {
    return this.entry("checkpoint", operations.flat());
  }

  /** Writes one group in which no entry has more than `bytesMax` of a file. */
  async writeSplit(bytesMax: number, ...operations: Operation[][]): Promise<void> {
    for (const operation of operations.flat()) {
      if (operation.type !== "append") await this.entry("checkpoint", [operation], true);
      for (let at = 0; operation.type === "append" && at < operation.bytes.length; at += bytesMax) {
        const bytes = operation.bytes.subarray(at, at + bytesMax);
        const piece = { ...operation, offset: operation.offset + at, bytes };
        await this.entry("checkpoint", [piece], true);
      }
    }
    await this.write();
  }

  async entry(kind: EntryKind, operations: readonly Operation[] = [], more = false): Promise<void> {
    const slot = this.position.slot + 1;
    if (kind === "claim") this.#epoch++;
    const links = { slot, epoch: this.#epoch, previous: this.position.chain };
    const wallTimeMs = FIRST_MS + slot * 1000 + this.clockOffsetMs;
    const entry = { header: header({ ...links, kind, more, wallTimeMs }), operations };
    this.position = await poke(this.store, entry);
    const effective = this.#fileSet.push({ ...entry, position: this.position, size: 0 });
    if (this.#fileSet.position.slot !== slot) return;
    const content = new Map(this.#content);
    for (const each of effective.flatMap((one) => one.operations)) {
      if (each.type === "remove") content.delete(each.file);
      if (each.type === "append") {
        content.set(each.file, [...(content.get(each.file) ?? []), each.bytes]);
      }
    }
    this.#content = content;
    this.#contents.set(slot, content);
    this.fileSets.set(slot, this.#fileSet.state());
  }

  /** `baseShare` of each WAL and MANIFEST goes into a base. */
  async snapshot(slot: number, baseShare = 0): Promise<void> {
    const fileSet = this.fileSets.get(slot)!;
    const files = new Map(fileSet.files);
    for (const [path, file] of fileSet.files) {
      if (file.kind !== "append" || baseShare === 0) continue;
      const size = Math.ceil(file.size * baseShare);
      const bytes = Buffer.concat(this.#contents.get(slot)!.get(path)!).subarray(0, size);
      const part = {
        key: `tables/1/db/${slot}-${sha256Hex(bytes)}`,
        size,
        sha256: sha256Hex(bytes),
      };
      this.store.poke(part.key, bytes);
      files.set(path, { ...file, base: { size, parts: [part] } });
    }
    const wallTimeMs = FIRST_MS + slot * 1000 + this.clockOffsetMs + 1;
    const snapshot = { ...fileSet, files, cluster: CLUSTER, wallTimeMs };
    this.store.poke(snapshotKey(slot), await encodeSnapshot(snapshot, compression));
  }

  get deps(): ChangesDeps {
    const { bucket, clock, logger } = this;
    const config = { readAhead: 64, readAheadBytes: 2 ** 24 };
    const reader = new BucketLogReader({ cluster, bucket, compression }, config);
    const layout = new FileSetLayout({ dataDirectory: "/data", exclude: [], databases: [] });
    return {
      replica: { bucket, clock, logger, reader, layout, progress: { report: () => undefined } },
      snapshots: new BucketSnapshotReader({ cluster: CLUSTER, bucket, compression }),
    };
  }

  open(request: Partial<ChangesRequest> = {}): ReturnType<typeof readChanges> {
    return readChanges(this.deps, { start: { kind: "oldest" }, ...request }, never);
  }

  async read(request: Partial<ChangesRequest> = {}): Promise<Change[]> {
    const batches: (readonly Change[])[] = [];
    for await (const batch of this.open(request)) batches.push(batch);
    return batches.flat();
  }
}

/** Like `3 default put #7 key value` and `4 gap ingested`, without `resolved`. */
export function brief(changes: readonly Change[]): string[] {
  return changes.flatMap((change) => {
    if (change.op === "resolved") return [];
    if (change.op === "gap") return `${change.slot} gap ${change.reason}`;
    const [slot, , , family, op, ...rest] = textLines([change]).trimEnd().split("  ");
    const sequence = "sequence" in change ? [`#${change.sequence}`] : [];
    return [slot, family, op, ...sequence, ...rest].join(" ");
  });
}

export function put(key: string | Uint8Array, columnFamily = 0): BatchOperation {
  return { type: "put", key, value: "v", columnFamily };
}
