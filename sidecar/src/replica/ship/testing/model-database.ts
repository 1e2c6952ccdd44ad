import type { FileSystem } from "../../../base/file-system.ts";
import { manifestFileName, tableFileName, walFileName } from "../../../rocksdb/file-names.ts";
import { buildBatch, prepared } from "../../../rocksdb/testing/batch-builder.ts";
import { ByteWriter } from "../../../rocksdb/testing/bytes.ts";
import { RecordWriter } from "../../../rocksdb/testing/record-writer.ts";
import { WalWriter, type WalWriterOptions } from "../../../rocksdb/testing/wal-writer.ts";
import { formatCurrent } from "../../../rocksdb/testing/format-current.ts";

interface Table {
  readonly number: number;
  readonly size: number;
  readonly rows: readonly bigint[];
  /** The number of leading rows that the flush merged into a later one. */
  readonly merged?: number;
}

export interface ModelOptions extends WalWriterOptions {
  /** Absolute; created. */
  readonly path: string;
  readonly walPath?: string;
  /** Deleted WALs are kept in archive/. */
  readonly archive?: boolean;
  /** OPTIONS have `allow_2pc`. */
  readonly twoPhase?: boolean;
  /** The MANIFEST names the oldest WAL to keep, as since RocksDB 7.1. */
  readonly namesMinimum?: boolean;
  /** A flush writes no edit for the empty column families, as in RocksDB. */
  readonly leavesIdleFamilies?: boolean;
}

interface Edit {
  readonly logNumber?: number;
  readonly added?: readonly Table[];
  readonly deleted?: readonly number[];
  readonly addFamily?: string;
  readonly maxFamily?: number;
}

/**
 * A master's database, written byte for byte as RocksDB writes WAL, MANIFEST and CURRENT. Row N is
 * the operation with sequence number N, so that what a file set holds can be told from its files: a
 * table of this model is the list of its rows.
 */
export class ModelDatabase {
  readonly path: string;
  readonly walPath: string;
  readonly #fs: FileSystem;
  readonly #options: ModelOptions;
  #nextFile = 4;
  #sequence = 0n;
  #wal: WalWriter;
  #manifest: RecordWriter;
  #manifestNumber: number;
  /** In the memtable. */
  #unflushed: bigint[] = [];
  #tables: Table[] = [];
  #wals: number[] = [];
  #families = 0;
  /** In the memtables of the other column families. */
  readonly #familyRows = new Map<number, bigint[]>();
  /** The number of rows, by the name of the transaction. */
  readonly #prepared = new Map<string, number>();
  /** In the last edit of the MANIFEST. */
  #logNumber: number;
  /** Where a recycled WAL is written next. */
  #overwrite: number | undefined;

  private constructor(fs: FileSystem, options: ModelOptions) {
    this.#fs = fs;
    this.#options = options;
    this.path = options.path;
    this.walPath = options.walPath ?? options.path;
    this.#manifestNumber = this.#nextFile++;
    this.#manifest = new RecordWriter(this.#manifestNumber, false);
    this.#wal = this.#newWal();
    this.#logNumber = this.#wal.fileNumber;
  }

  static async create(fs: FileSystem, options: ModelOptions): Promise<ModelDatabase> {
    const database = new ModelDatabase(fs, options);
    for (const directory of new Set([database.path, database.walPath])) {
      await fs.makeDirectory(directory);
    }
    if (options.archive === true) await fs.makeDirectory(`${database.walPath}/archive`);
    await database.#fs.writeFileAtomic(`${database.path}/IDENTITY`, Buffer.from("model"));
    await database.#startManifest();
    await database.#append(
      `${database.walPath}/${walFileName(database.#wal.fileNumber)}`,
      new Uint8Array(0),
    );
    return database;
  }

  /**
   * The state of now, to go on from with a copy of the files in `path`: the next thing must be a
   * `reopen`.
   */
  clone(path = this.path): ModelDatabase {
    const copy = new ModelDatabase(this.#fs, { ...this.#options, path });
    copy.#nextFile = this.#nextFile;
    copy.#sequence = this.#sequence;
    copy.#wal = this.#wal;
    copy.#manifestNumber = this.#manifestNumber;
    copy.#unflushed = [...this.#unflushed];
    copy.#tables = [...this.#tables];
    copy.#wals = [...this.#wals];
    copy.#logNumber = this.#logNumber;
    return copy;
  }

  /** Rows 1 to `last` were written. */
  get last(): bigint {
    return this.#sequence;
  }

  get walNumber(): number {
    return this.#wal.fileNumber;
  }

  get walFile(): string {
    return `${this.walPath}/${walFileName(this.#wal.fileNumber)}`;
  }

  get manifestFile(): string {
    return `${this.path}/${manifestFileName(this.#manifestNumber)}`;
  }

  get tableFiles(): string[] {
    return this.#tables.map(({ number }) => `${this.path}/${tableFileName(number)}`);
  }

  /** One batch of `count` rows with values of `valueBytes`. */
  async put(count = 1, valueBytes = 10): Promise<void> {
    await this.#append(this.walFile, this.batch(count, valueBytes));
  }

  /** One row in another column family. Only `flushFamily` flushes it. */
  async putInto(family: number): Promise<void> {
    const row = ++this.#sequence;
    this.#familyRows.set(family, [...(this.#familyRows.get(family) ?? []), row]);
    const put = { type: "put", columnFamily: family, key: `row-${row}`, value: "v" } as const;
    await this.appendRaw(this.#wal.append(buildBatch(row, [put])));
  }

  /** Begins a new WAL, and deletes none. */
  async flushFamily(family: number): Promise<void> {
    await this.switchWal();
    const table = await this.#writeTable(this.#familyRows.get(family) ?? []);
    this.#familyRows.delete(family);
    await this.#edit({ logNumber: this.#wal.fileNumber, added: [table] }, family);
  }

  /** The bytes of a batch that the caller writes (in part). */
  batch(count = 1, valueBytes = 10): Uint8Array {
    const first = this.#sequence + 1n;
    const operations = this.#take(count).map((row) => ({
      type: "put" as const,
      key: `row-${row}`,
      value: "v".repeat(valueBytes),
    }));
    return this.#wal.append(buildBatch(first, operations));
  }

  /** The first phase of a transaction. Its rows get their numbers from `commit`. */
  async prepare(name: string, count: number): Promise<void> {
    const put = { type: "put", key: name, value: "v" } as const;
    const operations = prepared(
      name,
      Array.from({ length: count }, () => put),
    );
    this.#prepared.set(name, count);
    await this.appendRaw(this.#wal.append(buildBatch(this.#sequence + 1n, operations)));
  }

  async commit(name: string): Promise<void> {
    const batch = buildBatch(this.#sequence + 1n, [{ type: "commit", name }]);
    this.#take(this.#prepared.get(name) ?? 0);
    await this.appendRaw(this.#wal.append(batch));
  }

  /** A batch whose value is in a blob file that no MANIFEST knows. */
  async putBlobReference(): Promise<void> {
    const [row] = this.#take(1);
    const reference = { type: "blobIndex", key: `row-${row}`, value: "reference" } as const;
    await this.#append(this.walFile, this.#wal.append(buildBatch(row!, [reference])));
  }

  async appendRaw(bytes: Uint8Array): Promise<void> {
    await this.#append(this.walFile, bytes);
  }

  /** The last rows never were. */
  async forget(count: number): Promise<void> {
    this.#sequence -= BigInt(count);
    this.#unflushed = this.#unflushed.filter((row) => row <= this.#sequence);
    await Promise.resolve();
  }

  /**
   * As `recycle_log_file_num` does: everything is flushed, and the inode of `old` becomes the next
   * WAL, with its bytes still in it.
   */
  async recycle(old: string): Promise<void> {
    const table = await this.#writeTable(this.#unflushed);
    this.#unflushed = [];
    this.#tables.push(table);
    const number = this.#nextFile++;
    this.#wals = this.#wals.filter((each) => !old.endsWith(walFileName(each)));
    this.#wals.push(number);
    this.#wal = new WalWriter(number, this.#options);
    this.#overwrite = 0;
    await this.#fs.rename(old, this.walFile);
    await this.#edit({ logNumber: number, added: [table] });
    await this.deleteOldWals();
  }

  /** Written with disableWAL: they are nowhere until a flush. */
  putUnlogged(count = 1): void {
    this.#take(count);
  }

  /** A new WAL is begun; the old one stays until the flush. */
  async switchWal(): Promise<void> {
    this.#overwrite = undefined;
    this.#wal = this.#newWal();
    await this.#append(this.walFile, new Uint8Array(0));
  }

  /**
   * The memtable becomes a table, a new WAL is begun, older ones are deleted. `walFirst`: as
   * RocksDB does it, so that the numbers of the WALs adjoin. `merged`: see `Table`.
   */
  async flush({
    keepWals = false,
    switchWal = true,
    walFirst = false,
    merged = 0,
  } = {}): Promise<void> {
    if (walFirst) await this.switchWal();
    const table = { ...(await this.#writeTable(this.#unflushed)), merged };
    this.#unflushed = [];
    if (switchWal && !walFirst) await this.switchWal();
    this.#tables.push(table);
    await this.#edit(
      switchWal ? { logNumber: this.#wal.fileNumber, added: [table] } : { added: [table] },
    );
    if (switchWal && this.#options.leavesIdleFamilies !== true) await this.#advanceFamilies();
    if (!keepWals) await this.deleteOldWals();
  }

  async deleteOldWals(): Promise<void> {
    for (const number of this.#wals.filter((each) => each < this.#wal.fileNumber)) {
      const name = walFileName(number);
      if (this.#options.archive === true) {
        await this.#fs.rename(`${this.walPath}/${name}`, `${this.walPath}/archive/${name}`);
      } else {
        await this.#fs.unlink(`${this.walPath}/${name}`);
      }
    }
    this.#wals = [this.#wal.fileNumber];
  }

  /** So many of the newest tables become one. */
  async compact(newest = this.#tables.length, { keepInputs = false } = {}): Promise<void> {
    const old = this.#tables.slice(-newest);
    const merged = await this.#writeTable(old.flatMap(({ rows }) => rows));
    this.#tables = [...this.#tables.slice(0, -newest), merged];
    await this.#edit({ added: [merged], deleted: old.map(({ number }) => number) });
    for (const { number } of keepInputs ? [] : old) {
      await this.#fs.unlink(`${this.path}/${tableFileName(number)}`);
    }
  }

  /** Like a write with `disableWAL` that leaves no row, and whose number only the MANIFEST has. */
  async skipSequence(): Promise<void> {
    this.#sequence++;
  }

  /** Rows that no WAL has, in a table of their own. */
  async ingest(count = 1, bytesMin = 0): Promise<void> {
    const rows = Array.from({ length: count }, () => ++this.#sequence);
    const table = await this.#writeTable(rows, bytesMin);
    this.#tables.push(table);
    await this.#edit({ added: [table] });
  }

  async addFamily(): Promise<void> {
    this.#families++;
    await this.#edit({ addFamily: `family-${this.#families}` }, this.#families);
  }

  /** The other column families are empty: they need no older WAL either. */
  async #advanceFamilies(): Promise<void> {
    for (let family = 1; family <= this.#families; family++) {
      await this.#edit({ logNumber: this.#wal.fileNumber }, family);
    }
  }

  async rollManifest(): Promise<void> {
    const old = this.manifestFile;
    this.#manifestNumber = this.#nextFile++;
    await this.#startManifest();
    await this.#fs.unlink(old);
  }

  /** The first step of `reopen` in RocksDB 6: a new MANIFEST with the same state. */
  async beginRecovery(): Promise<void> {
    const old = this.manifestFile;
    this.#manifestNumber = this.#nextFile++;
    this.#manifest = new RecordWriter(this.#manifestNumber, false);
    await this.#edit({});
    const logNumber = this.#logNumber;
    for (let family = 1; family <= this.#families; family++) {
      await this.#edit({ addFamily: `family-${family}`, logNumber }, family);
    }
    await this.#edit({ logNumber, added: this.#tables });
    await this.#fs.writeFileAtomic(`${this.path}/CURRENT`, formatCurrent(this.#manifestNumber));
    await this.#fs.unlink(old);
  }

  /**
   * The process died and was started again: what the WALs hold is flushed, MANIFEST and WAL are
   * new. `lost`: so many last rows are lost.
   */
  async reopen(lost = 0, { keepWals = false } = {}): Promise<void> {
    this.#sequence -= BigInt(lost);
    this.#unflushed = this.#unflushed.filter((row) => row <= this.#sequence);
    const old = this.manifestFile;
    const recovered = this.#unflushed.length > 0 ? [await this.#writeTable(this.#unflushed)] : [];
    this.#unflushed = [];
    await this.switchWal();
    this.#manifestNumber = this.#nextFile++;
    await this.#startManifest(recovered);
    await this.#fs.unlink(old);
    if (!keepWals) await this.deleteOldWals();
  }

  /** Like `RepairDB`, which drops the `lost` oldest tables. */
  async repair(lost: number): Promise<void> {
    const old = this.manifestFile;
    this.#tables.splice(0, lost);
    this.#tables.push(await this.#writeTable(this.#unflushed));
    this.#unflushed = [];
    await this.switchWal();
    this.#manifestNumber = this.#nextFile++;
    this.#manifest = new RecordWriter(this.#manifestNumber, false);
    await this.#edit({});
    await this.#edit({ logNumber: 0, added: this.#tables });
    await this.#edit({ logNumber: this.#wal.fileNumber });
    await this.#fs.writeFileAtomic(`${this.path}/CURRENT`, formatCurrent(this.#manifestNumber));
    await this.#fs.unlink(old);
    await this.deleteOldWals();
  }

  #take(count: number): bigint[] {
    const rows = Array.from({ length: count }, () => ++this.#sequence);
    this.#unflushed.push(...rows);
    return rows;
  }

  #newWal(): WalWriter {
    const number = this.#nextFile++;
    this.#wals.push(number);
    return new WalWriter(number, this.#options);
  }

  async #writeTable(rows: readonly bigint[], bytesMin = 0): Promise<Table> {
    const number = this.#nextFile++;
    const bytes = Buffer.from(JSON.stringify({ number, rows: rows.map(String) }).padEnd(bytesMin));
    await this.#append(`${this.path}/${tableFileName(number)}`, bytes);
    return { number, size: bytes.length, rows };
  }

  /** A MANIFEST that says everything, with an edit for the `recovered` rows, then CURRENT. */
  async #startManifest(recovered?: readonly Table[]): Promise<void> {
    this.#manifest = new RecordWriter(this.#manifestNumber, false);
    // The comparator, in an edit of its own.
    await this.#edit({});
    const logNumber = this.#wal.fileNumber;
    const former = recovered === undefined ? logNumber : this.#logNumber;
    for (let family = 1; family <= this.#families; family++) {
      await this.#edit({ addFamily: `family-${family}`, logNumber: former }, family);
    }
    if (recovered === undefined) {
      await this.#edit({ logNumber, added: this.#tables });
    } else {
      await this.#edit({ logNumber: former, added: this.#tables });
      await this.#edit({ maxFamily: this.#families });
      this.#tables.push(...recovered);
      await this.#edit({ logNumber, added: recovered });
      await this.#advanceFamilies();
    }
    await this.#fs.writeFileAtomic(`${this.path}/CURRENT`, formatCurrent(this.#manifestNumber));
    const twoPhase = this.#options.twoPhase === true ? "[DBOptions]\n  allow_2pc=true\n" : "";
    const walDirectory = this.walPath === this.path ? "" : `  wal_dir=${this.walPath}\n`;
    const options = `${this.path}/OPTIONS-${String(this.#nextFile++).padStart(6, "0")}`;
    await this.#fs.writeFileAtomic(options, Buffer.from(`[Version]\n${twoPhase}${walDirectory}`));
  }

  async #edit(edit: Edit, family = 0): Promise<void> {
    const out = new ByteWriter();
    if (edit.addFamily !== undefined) {
      // As RocksDB does: a column family's first edit names its comparator.
      out.varint(1).prefixed("leveldb.BytewiseComparator");
      out.varint(2).varint(edit.logNumber ?? this.#wal.fileNumber);
      out
        .varint(200)
        .varint(family)
        .varint(201)
        .prefixed(edit.addFamily)
        .varint(203)
        .varint(family);
    } else {
      if (this.#manifest.offset === 0) out.varint(1).prefixed("leveldb.BytewiseComparator");
      if (edit.logNumber !== undefined) out.varint(2).varint(edit.logNumber);
      if (edit.logNumber !== undefined && family === 0 && this.#options.namesMinimum === true) {
        out.varint(10).varint(edit.logNumber);
      }
      if (edit.maxFamily !== undefined) out.varint(203).varint(edit.maxFamily);
      this.#logNumber = edit.logNumber ?? this.#logNumber;
      if (family > 0) out.varint(200).varint(family);
      for (const number of edit.deleted ?? []) out.varint(6).varint(0).varint(number);
      for (const table of edit.added ?? []) newFile(out, table);
    }
    out.varint(3).varint(this.#nextFile).varint(4).varint(this.#sequence);
    await this.#append(this.manifestFile, this.#manifest.append(out.done()));
  }

  async #append(path: string, bytes: Uint8Array): Promise<void> {
    const file = await this.#fs.open(path, "readWrite");
    try {
      const overwrite = path === this.walFile ? this.#overwrite : undefined;
      if (overwrite !== undefined) this.#overwrite = overwrite + bytes.length;
      await file.write(bytes, overwrite ?? (await file.stat()).size);
    } finally {
      await file.close();
    }
  }
}

/** NewFile4 (tag 103) with no custom field. */
function newFile(out: ByteWriter, { number, size, rows, merged = 0 }: Table): void {
  const first = rows[merged] ?? 0n;
  const last = rows.at(-1) ?? 0n;
  out
    .varint(103)
    .varint(0)
    .varint(number)
    .varint(size)
    .prefixed(internalKey(first))
    .prefixed(internalKey(last));
  out.varint(first).varint(last).varint(1);
}

function internalKey(row: bigint): Uint8Array {
  return new ByteWriter()
    .raw(Buffer.from(`row-${row}`))
    .fixed64((row << 8n) | 1n)
    .done();
}
