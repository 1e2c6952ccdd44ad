import { encodeBlobFile } from "./blob-file.ts";
import { dirname } from "node:path/posix";
import { RecordWriter } from "../../src/rocksdb/testing/record-writer.ts";
import { WalWriter } from "../../src/rocksdb/testing/wal-writer.ts";
import type { Disk, FileNode } from "../environment/disk.ts";
import type { SeededRandom } from "../environment/seeded-random.ts";
import { byKey, mergedRows, oldestWalOf, tableOf } from "./column-family.ts";
import type { CompactionSize, Family, Table } from "./column-family.ts";
import type { DatabaseConfig } from "./database-config.ts";
import {
  names,
  numberOf,
  writeInPieces,
  writeWhole,
  type Step,
  isObsolete,
} from "./model-files.ts";
import { PreparedTransactions } from "./prepared-transactions.ts";
import { recover } from "./recovery.ts";
import { encodeTable, type Row } from "./table-file.ts";
import { encodeEdit, type VersionEdit } from "./encode-edit.ts";
import { encodeBatch, type FamilyRow, type TransactionStep } from "./encode-batch.ts";

/**
 * A RocksDB reduced to its files: WALs, MANIFESTs, CURRENT and tables, changed in RocksDB's order.
 * Operations are generators: at every `yield` time passes, other processes may read the disk, and
 * this one may be killed.
 */
export class SimulatedRocksDb {
  readonly config: DatabaseConfig;
  readonly #disk: Disk;
  readonly #random: SeededRandom;
  readonly #who: string;
  #families = new Map<number, Family>();
  #nextFile = 2;
  #lastSequence = 0;
  #maxFamily = 0;
  #prepared = new PreparedTransactions();
  /** RocksDB records it with the first flush. 0: not yet. */
  #minLogToKeep = 0;
  #manifest: { number: number; file: FileNode; records: RecordWriter } | undefined;
  #wal: { number: number; file: FileNode; records: WalWriter } | undefined;
  /** Obsolete WALs to recycle. */
  #spare: string[] = [];
  #options = 0;
  /** An ingestion blocks all writes while it assigns sequence numbers. */
  stalled = false;
  /** Forces a flush at the next `open`, so that no truncated WAL is kept. */
  flushesNextOpen = false;
  /** A record is being written: the WAL can't be switched and no row can be added. */
  #writing = false;

  constructor(config: DatabaseConfig, disk: Disk, random: SeededRandom, who: string) {
    this.config = config;
    this.#disk = disk;
    this.#random = random;
    this.#who = who;
  }

  get families(): readonly number[] {
    return [...this.#families.keys()];
  }

  get memtableRows(): number {
    let rows = 0;
    for (const { memtable } of this.#families.values()) rows += memtable.length;
    return rows;
  }

  /** Whether writes are blocked. */
  get busy(): boolean {
    return this.stalled || this.#writing;
  }

  /** Transactions that are neither committed nor rolled back. */
  get prepared(): Pick<PreparedTransactions, "xids" | "rowsOf"> {
    return this.#prepared;
  }

  /** Keys that are only in memtables. */
  *keysInMemory(): Generator<string, void, void> {
    for (const { memtable, immutable } of this.#families.values()) {
      for (const { key } of [...immutable, ...memtable]) yield key;
    }
  }

  /** The newest value of every key. */
  contents(): Map<string, string> {
    const newest = new Map<string, Row>();
    const see = (row: Row): void => {
      const old = newest.get(row.key);
      if (old === undefined || old.sequence <= row.sequence) newest.set(row.key, row);
    };
    for (const { tables, memtable, immutable } of this.#families.values()) {
      for (const { rows } of tables.values()) rows.forEach(see);
      immutable.forEach(see);
      memtable.forEach(see);
    }
    return new Map([...newest].map(([key, { value }]) => [key, value]));
  }

  /**
   * Opens the database or creates it. `onRecovered` is called before anything on the disk changes.
   */
  *open(onRecovered: (facts: { readonly tornTail: boolean }) => void): Step {
    const { path, walPath } = this.config;
    this.#disk.makeDirectory(path);
    this.#disk.makeDirectory(walPath);
    if (!this.#disk.exists(`${path}/LOCK`)) this.#disk.create(`${path}/LOCK`);
    const log = this.#disk.exists(`${path}/LOG`)
      ? this.#disk.file(`${path}/LOG`)
      : this.#disk.create(`${path}/LOG`);
    this.#disk.append(log, Buffer.from("opened\n"));
    let torn = false;
    if (this.#disk.exists(`${path}/CURRENT`)) {
      const { twoPhase } = this.config;
      const found = recover({ disk: this.#disk, path, walPath, twoPhase, who: this.#who });
      const { families, nextFile, lastSequence, maxFamily, tornTail } = found;
      this.#prepared = found.prepared;
      this.#minLogToKeep = found.minLogToKeep;
      this.#families = new Map(
        [...families].map(([id, family]) => [id, { ...family, immutable: [] }]),
      );
      this.#nextFile = nextFile;
      this.#lastSequence = lastSequence;
      this.#maxFamily = maxFamily;
      // No new WAL may follow one with a torn tail.
      torn = tornTail;
      onRecovered({ tornTail });
    } else {
      for (const { name } of [...this.#disk.list(path), ...this.#disk.list(walPath)]) {
        this.#nextFile = Math.max(this.#nextFile, (numberOf(name) ?? 0) + 1);
      }
      this.#families.set(0, {
        name: "default",
        logNumber: 0,
        tables: new Map(),
        memtable: [],
        immutable: [],
      });
      if (!this.#disk.exists(`${path}/IDENTITY`)) {
        writeWhole(this.#disk, `${path}/IDENTITY`, Buffer.from(this.#random.hex(16)));
      }
      onRecovered({ tornTail: false });
    }
    yield;
    yield* this.#openForWriting(
      this.config.flushesOnOpen || this.config.walDisabled || torn || this.flushesNextOpen,
    );
  }

  syncWal(): void {
    this.#wal?.file.data.sync();
    this.#disk.syncDirectory(this.config.walPath);
  }

  *put(rows: readonly Pick<FamilyRow, "family" | "key" | "value">[], skipsWal = false): Step {
    this.#writing = true;
    const numbered = rows.map((row, index) => ({
      ...row,
      sequence: this.#lastSequence + 1 + index,
    }));
    // With two-phase commit a WAL with a torn tail stays, and the next one must continue where
    // recovery stopped. So no edit may name the sequence of a record that is still being written.
    if (!this.config.twoPhase) this.#lastSequence += rows.length;
    if (!skipsWal) yield* this.#log(encodeBatch(numbered[0]?.sequence ?? 0, numbered));
    if (this.config.twoPhase) this.#lastSequence += rows.length;
    for (const row of numbered) this.#families.get(row.family)?.memtable.push(row);
    this.#writing = false;
  }

  /** One step of a two-phase commit. `rows` only for `prepare`. */
  *transact(
    transaction: TransactionStep,
    rows: readonly Pick<FamilyRow, "family" | "key" | "value">[] = [],
  ): Step {
    this.#writing = true;
    const sequence = this.#lastSequence + 1;
    const wal = this.#wal?.number ?? 0;
    yield* this.#log(encodeBatch(sequence, rows, transaction));
    const prepared = rows.map((row) => ({ ...row, sequence }));
    const visible = this.#prepared.apply(transaction, { sequence, rows: prepared, wal });
    this.#lastSequence += visible.length;
    for (const row of visible) this.#families.get(row.family)?.memtable.push(row);
    this.#writing = false;
  }

  *#log(batch: Uint8Array): Step {
    const wal = this.#wal;
    if (this.config.walDisabled || wal === undefined) return;
    const at = wal.records.offset;
    const bytes = wal.records.append(batch);
    yield* writeInPieces(this.#disk, wal.file, at, bytes, this.#split());
    if (this.#random.chance(this.config.syncShare)) wal.file.data.sync();
  }

  /**
   * Flushes memtables and deletes obsolete WALs. Unless the flush is atomic, some column families
   * keep their memtable and their WALs.
   */
  *flush(): Step {
    if (this.memtableRows === 0) return;
    while (this.#writing) yield;
    if (!this.config.walDisabled || this.#random.chance(0.5)) this.#switchWal();
    const log = this.#wal?.number ?? 0;
    const chosen = [...this.#families].filter(
      ([, { memtable }]) =>
        memtable.length > 0 && (this.config.atomicFlush || this.#random.chance(0.8)),
    );
    for (const [, family] of chosen) {
      family.immutable = family.memtable;
      family.memtable = [];
    }
    // A column family with empty memtables needs no older WAL.
    for (const family of this.#families.values()) {
      if (family.memtable.length === 0 && family.immutable.length === 0) family.logNumber = log;
    }
    // A table must not become visible while older rows of another column family may still be lost
    // (db_impl_compaction_flush.cc, SyncClosedWALs).
    if (this.#families.size > 1) this.#disk.syncDirectory(this.config.walPath);
    yield;
    const edits: VersionEdit[] = [];
    const done: [Family, Table][] = [];
    for (const [id, family] of chosen) {
      const table = yield* this.#writeTable(family.immutable, 0);
      done.push([family, table]);
      edits.push({
        family: id,
        logNumber: log,
        added: [table],
        nextFile: this.#nextFile,
        lastSequence: this.#lastSequence,
      });
    }
    for (const [family, table] of done) {
      family.tables.set(table.number, table);
      family.immutable = [];
      family.logNumber = log;
    }
    if (edits.length === 0) return;
    const minLogToKeep = this.#oldestLog();
    yield* this.#logEdits(
      edits.map((edit, index) => ({
        ...edit,
        // Only the last edit: all new tables must be in the MANIFEST before old WALs are deleted.
        ...(index === edits.length - 1 ? { minLogToKeep } : {}),
        ...(this.config.atomicFlush ? { remaining: edits.length - 1 - index } : {}),
      })),
    );
    this.#minLogToKeep = minLogToKeep;
    yield;
    yield* this.#deleteObsolete();
  }

  /**
   * Merges all tables of one column family into one, or with `size` those of the first into many.
   * Rows that `keep` rejects are dropped.
   */
  *compact(keep: (key: string) => boolean, size?: CompactionSize): Step {
    const many = [...this.#families].filter(([, { tables }]) => tables.size > (size ? 0 : 1));
    if (many.length === 0) return;
    const [id, family] = this.#random.pick(size ? many.slice(0, 1) : many);
    const old = [...family.tables.values()].slice(0, size?.inputs);
    const added: Table[] = [];
    yield;
    for (const rows of mergedRows(old, keep, size?.outputs ?? 1)) {
      added.push(yield* this.#writeTable(rows, 1, size?.tableBytes));
    }
    yield* this.#logEdits([{ family: id, deleted: old, added, nextFile: this.#nextFile }]);
    for (const { number } of old) family.tables.delete(number);
    for (const table of added) family.tables.set(table.number, table);
    yield;
    yield* this.#deleteObsolete();
  }

  /**
   * Ingests an external file: its rows get sequence numbers, but no WAL record. `rowsOf` is called
   * while writes are blocked.
   */
  *ingest(rowsOf: () => readonly Pick<FamilyRow, "key" | "value">[]): Step {
    this.stalled = true;
    while (this.#writing) yield;
    const [id, family] = this.#random.pick([...this.#families]);
    const sequence = ++this.#lastSequence;
    const rows = rowsOf().map((row) => ({ ...row, sequence }));
    const table = yield* this.#writeTable(rows, 6);
    // Row numbers must have no gap after a power failure, so earlier rows are synced first.
    this.#wal?.file.data.sync();
    this.#disk.syncDirectory(this.config.walPath);
    yield* this.#logEdits([
      { family: id, added: [table], nextFile: this.#nextFile, lastSequence: sequence },
    ]);
    family.tables.set(table.number, table);
    this.stalled = false;
  }

  *addFamily(name: string): Step {
    const id = ++this.#maxFamily;
    const logNumber = this.#wal?.number ?? 0;
    yield* this.#logEdits([{ family: id, addFamily: name, logNumber, maxFamily: this.#maxFamily }]);
    this.#families.set(id, { name, logNumber, tables: new Map(), memtable: [], immutable: [] });
    yield;
    this.writeOptions();
  }

  /** Creates a RocksDB checkpoint: links to the tables, and a MANIFEST that lists them. */
  *checkpoint(path: string): Step {
    const temporary = `${path}.tmp`;
    this.#disk.removeTree(temporary);
    this.#disk.makeDirectory(temporary);
    const edits = this.#snapshotEdits();
    for (const { tables } of this.#families.values()) {
      for (const number of tables.keys()) {
        this.#disk.link(
          `${this.config.path}/${names.table(number)}`,
          `${temporary}/${names.table(number)}`,
        );
      }
    }
    yield;
    const manifest = new RecordWriter(0, false);
    const bytes = Buffer.concat(edits.map((edit) => manifest.append(encodeEdit(edit))));
    writeWhole(this.#disk, `${temporary}/${names.manifest(1)}`, bytes);
    writeWhole(this.#disk, `${temporary}/CURRENT`, Buffer.from(`${names.manifest(1)}\n`));
    this.#disk.syncDirectory(temporary);
    yield;
    this.#disk.rename(temporary, path);
    const parent = dirname(path);
    this.#disk.syncDirectory(parent);
    this.#disk.syncDirectory(dirname(parent));
  }

  *#openForWriting(flushes: boolean): Step {
    // RocksDB 6 begins a MANIFEST before it replays the WALs, too.
    if (this.#disk.exists(`${this.config.path}/CURRENT`) && this.#random.chance(0.3)) {
      yield* this.beginManifest([], this.#snapshotEdits());
      yield;
    }
    const recovered = [...this.#families.values()].filter(({ memtable }) => memtable.length > 0);
    const tables: [Family, Table][] = [];
    for (const family of flushes ? recovered : []) {
      tables.push([family, yield* this.#writeTable(family.memtable, 0)]);
    }
    const walNumber = this.#nextFile++;
    // The new MANIFEST begins with the state before recovery (db/version_set.cc,
    // ProcessManifestWrites).
    const snapshot = this.#snapshotEdits();
    const edits: VersionEdit[] = [];
    if (flushes) {
      for (const [id, family] of this.#families) {
        const added = tables.flatMap(([each, table]) => (each === family ? [table] : []));
        edits.push({ family: id, logNumber: walNumber, added, lastSequence: this.#lastSequence });
        for (const table of added) family.tables.set(table.number, table);
        if (added.length > 0) family.memtable = [];
        family.logNumber = walNumber;
      }
      // A version that records a minimum also raises it here (db/db_impl/db_impl_open.cc).
      if (!this.config.twoPhase && snapshot[0]?.minLogToKeep !== undefined) {
        edits.push({ family: 0, minLogToKeep: (this.#minLogToKeep = walNumber) });
      }
    }
    yield* this.beginManifest(edits, snapshot);
    yield;
    this.#beginWal(walNumber);
    this.writeOptions();
    yield;
    yield* this.#deleteObsolete();
  }

  #switchWal(): void {
    this.#beginWal(this.#nextFile++);
  }

  #beginWal(number: number): void {
    this.#wal?.file.data.sync();
    const { walPath, walStyle } = this.config;
    const path = `${walPath}/${names.wal(number)}`;
    // A fault may have removed it.
    const spare = this.#spare.splice(0, 1).find((each) => this.#disk.exists(each));
    if (spare !== undefined) this.#disk.rename(spare, path);
    const file = spare === undefined ? this.#disk.create(path) : this.#disk.file(path);
    const records = new WalWriter(number, {
      recyclable: walStyle === "Recycled",
      compressed: walStyle === "Compressed",
    });
    this.#wal = { number, file, records };
  }

  *#writeTable(rows: readonly Row[], level: number, padBytes = 0): Generator<void, Table, void> {
    const number = this.#nextFile++;
    const sorted = rows.toSorted(byKey);
    // A real table has the id of its session, so no two are equal.
    const padding = padBytes === 0 ? undefined : Buffer.alloc(padBytes, this.#random.hex(8));
    const bytes = encodeTable(sorted, padding);
    const file = this.#disk.create(`${this.config.path}/${names.table(number)}`);
    yield* writeInPieces(this.#disk, file, 0, bytes, this.#split());
    file.data.sync();
    const blob = this.config.blobs === true ? this.#nextFile++ : undefined;
    if (blob !== undefined) {
      writeWhole(this.#disk, `${this.config.path}/${names.blob(blob)}`, encodeBlobFile(blob));
    }
    this.#disk.syncDirectory(this.config.path);
    return tableOf({ number, level, size: bytes.length, blob }, sorted);
  }

  *#logEdits(edits: readonly VersionEdit[]): Step {
    const manifest = this.#manifest;
    if (manifest === undefined || manifest.records.offset > this.config.manifestBytesMax) {
      yield* this.beginManifest(edits);
      return;
    }
    for (const edit of edits) {
      const at = manifest.records.offset;
      yield* writeInPieces(
        this.#disk,
        manifest.file,
        at,
        manifest.records.append(encodeEdit(edit)),
        this.#split(),
      );
    }
    manifest.file.data.sync();
  }

  /**
   * Starts a new MANIFEST with the complete state. The old one is deleted once CURRENT has the new
   * name.
   */
  *beginManifest(edits: readonly VersionEdit[], snapshot = this.#snapshotEdits()): Step {
    const { path } = this.config;
    const number = this.#nextFile++;
    const inSnapshot = new Set(
      snapshot.flatMap(({ added = [] }) => added.map((table) => table.number)),
    );
    const old = this.#manifest;
    const file = this.#disk.create(`${path}/${names.manifest(number)}`);
    const records = new RecordWriter(0, false);
    // The snapshot already has some of `edits`: callers update the families before or after
    // logging.
    const all = [
      ...snapshot.map((edit) => ({ ...edit, nextFile: this.#nextFile })),
      ...edits.map((edit) => ({
        ...edit,
        added: (edit.added ?? []).filter((table) => !inSnapshot.has(table.number)),
      })),
    ];
    yield* writeInPieces(
      this.#disk,
      file,
      0,
      Buffer.concat(all.map((edit) => records.append(encodeEdit(edit)))),
      this.#split(),
    );
    file.data.sync();
    this.#disk.syncDirectory(path);
    yield;
    const temporary = `${path}/${String(number).padStart(6, "0")}.dbtmp`;
    writeWhole(this.#disk, temporary, Buffer.from(`${names.manifest(number)}\n`));
    this.#disk.rename(temporary, `${path}/CURRENT`);
    this.#disk.syncDirectory(path);
    this.#manifest = { number, file, records };
    if (old === undefined) return;
    yield;
    this.#disk.unlink(`${path}/${names.manifest(old.number)}`);
  }

  #snapshotEdits(): VersionEdit[] {
    // RocksDB 7 always repeats the minimum. RocksDB 6 has none that the families don't show.
    const logs = [...this.#families.values()].map(({ logNumber }) => logNumber);
    const shown = this.config.twoPhase ? 0 : Math.min(...logs);
    return [...this.#families].map(([id, { name, logNumber, tables }]) => ({
      family: id,
      addFamily: name,
      logNumber,
      added: [...tables.values()],
      nextFile: this.#nextFile,
      lastSequence: this.#lastSequence,
      maxFamily: this.#maxFamily,
      ...(id === 0 && this.#minLogToKeep > shown ? { minLogToKeep: this.#minLogToKeep } : {}),
    }));
  }

  writeOptions(): void {
    const { path, twoPhase } = this.config;
    const number = this.#nextFile++;
    const file = `${path}/${names.options(number)}`;
    const walDirectory = this.config.walPath === path ? "" : `  wal_dir=${this.config.walPath}\n`;
    const text = `[Version]\n  options_file_version=1.1\n[DBOptions]\n${walDirectory}  allow_2pc=${twoPhase}\n[CFOptions "default"]\n  table_factory=BlockBasedTable\n`;
    writeWhole(this.#disk, `${file}.dbtmp`, Buffer.from(text));
    this.#disk.rename(`${file}.dbtmp`, file);
    if (this.#options !== 0) this.#disk.unlink(`${path}/${names.options(this.#options)}`);
    this.#options = number;
  }

  #oldestLog(): number {
    return Math.min(this.#prepared.oldestWal, oldestWalOf(this.#families.values()));
  }

  *#deleteObsolete(): Step {
    const { path, walPath, walStyle } = this.config;
    const tables = [...this.#families.values()].flatMap((family) => [...family.tables.values()]);
    const oldestWal = this.config.twoPhase ? this.#minLogToKeep : this.#oldestLog();
    const needed = { tables, oldestWal, manifest: this.#manifest?.number, options: this.#options };
    for (const directory of new Set([path, walPath])) {
      for (const { name } of this.#disk.list(directory)) {
        const file = `${directory}/${name}`;
        if (!isObsolete(name, needed) || this.#spare.includes(file)) continue;
        if (name.endsWith(".log") && walStyle === "Recycled" && this.#spare.length < 2) {
          this.#spare.push(file);
          continue;
        }
        this.#disk.unlink(file);
        if (this.#random.chance(0.2)) yield;
      }
    }
  }

  #split(): number {
    return this.#random.chance(this.config.tornShare) ? this.#random.float() : 0;
  }
}
