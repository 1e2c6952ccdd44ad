import { isBlobFileIntact } from "./blob-file.ts";
import type { Disk } from "../environment/disk.ts";
import { Violation } from "../checks/violation.ts";
import { names, numberOf } from "./model-files.ts";
import { readRecordFile } from "./record-file.ts";
import { decodeTable, type Row } from "./table-file.ts";
import { decodeEdit, type TableMetadata, type VersionEdit } from "./encode-edit.ts";
import { decodeBatch, type FamilyRow } from "./encode-batch.ts";
import { PreparedTransactions } from "./prepared-transactions.ts";

interface RecoveredFamily {
  readonly name: string;
  logNumber: number;
  readonly tables: Map<number, TableMetadata & { readonly rows: readonly Row[] }>;
  /** Rows from WALs, from `logNumber` on. */
  readonly memtable: FamilyRow[];
}

export interface Recovered {
  readonly families: Map<number, RecoveredFamily>;
  readonly manifestNumber: number;
  nextFile: number;
  lastSequence: number;
  maxFamily: number;
  /** Replayed WALs, oldest first. */
  readonly wals: readonly number[];
  /** The newest WAL ends in a torn record. */
  tornTail: boolean;
  /** 0: the MANIFEST doesn't say. */
  readonly minLogToKeep: number;
  readonly prepared: PreparedTransactions;
}

interface VersionState {
  readonly families: Map<
    number,
    { readonly name: string; logNumber: number; readonly tables: Map<number, TableMetadata> }
  >;
  nextFile: number;
  lastSequence: number;
  maxFamily: number;
  minLogToKeep: number;
}

export interface DatabaseLocation {
  readonly disk: Disk;
  readonly path: string;
  readonly walPath: string;
  /** `allow_2pc`: also reads the WALs that all column families have flushed. */
  readonly twoPhase: boolean;
  /** Member, epoch and database, for reports. */
  readonly who: string;
}

function broken(location: DatabaseLocation, what: string): Violation {
  return new Violation(
    "DatabaseOpens",
    `${location.who}: RocksDB would refuse ${location.path}: ${what}`,
  );
}

/**
 * Opens a directory as RocksDB does with point-in-time recovery. Throws where RocksDB would refuse
 * to open it.
 */
export function recover(location: DatabaseLocation): Recovered {
  const { disk, path } = location;
  const current = Buffer.from(disk.file(`${path}/CURRENT`).data.view()).toString("latin1");
  const name = /^(MANIFEST-\d+)\n$/.exec(current)?.[1];
  if (name === undefined) throw broken(location, `CURRENT is ${JSON.stringify(current)}`);
  if (!disk.exists(`${path}/${name}`)) {
    throw broken(location, `CURRENT names ${name}, which does not exist`);
  }
  const version = replayManifest(readRecordFile(disk.file(`${path}/${name}`).data.view()).payloads);
  const families = new Map<number, RecoveredFamily>();
  for (const [id, family] of version.families) {
    const tables = new Map(
      [...family.tables].map(([number, mark]) => [
        number,
        { ...mark, rows: rowsOf(location, mark) },
      ]),
    );
    families.set(id, { name: family.name, logNumber: family.logNumber, tables, memtable: [] });
  }
  const recovered: Recovered = {
    families,
    manifestNumber: numberOf(name) ?? 0,
    nextFile: version.nextFile,
    lastSequence: version.lastSequence,
    maxFamily: version.maxFamily,
    wals: walsOf(location, version),
    tornTail: false,
    minLogToKeep: version.minLogToKeep,
    prepared: new PreparedTransactions(),
  };
  replayWals(location, recovered);
  for (const { name: each } of [...disk.list(path), ...disk.list(location.walPath)]) {
    recovered.nextFile = Math.max(recovered.nextFile, (numberOf(each) ?? 0) + 1);
  }
  return recovered;
}

function replayManifest(payloads: readonly Uint8Array[]): VersionState {
  const version: VersionState = {
    families: new Map(),
    nextFile: 2,
    lastSequence: 0,
    maxFamily: 0,
    minLogToKeep: 0,
  };
  let group: VersionEdit[] = [];
  for (const payload of payloads) {
    const edit = decodeEdit(payload);
    group.push(edit);
    if ((edit.remaining ?? 0) > 0) continue;
    for (const each of group) applyEdit(version, each);
    group = [];
  }
  return version;
}

function applyEdit(version: VersionState, edit: VersionEdit): void {
  const id = edit.family ?? 0;
  if (edit.addFamily !== undefined || (id === 0 && !version.families.has(0))) {
    version.families.set(id, {
      name: edit.addFamily ?? "default",
      logNumber: 0,
      tables: new Map(),
    });
  }
  const family = version.families.get(id);
  if (family !== undefined) {
    if (edit.logNumber !== undefined) family.logNumber = Math.max(family.logNumber, edit.logNumber);
    for (const { number } of edit.deleted ?? []) family.tables.delete(number);
    for (const mark of edit.added ?? []) family.tables.set(mark.number, mark);
  }
  if (edit.dropFamily === true) version.families.delete(id);
  version.nextFile = Math.max(version.nextFile, edit.nextFile ?? 0);
  version.lastSequence = Math.max(version.lastSequence, edit.lastSequence ?? 0);
  version.maxFamily = Math.max(version.maxFamily, edit.maxFamily ?? 0);
  version.minLogToKeep = Math.max(version.minLogToKeep, edit.minLogToKeep ?? 0);
}

function rowsOf(location: DatabaseLocation, mark: TableMetadata): readonly Row[] {
  const path = `${location.path}/${names.table(mark.number)}`;
  if (!location.disk.exists(path)) throw broken(location, `table ${path} is missing`);
  const bytes = location.disk.file(path).data.view();
  if (bytes.length !== mark.size) {
    throw broken(location, `table ${path} has ${bytes.length} bytes, not ${mark.size}`);
  }
  const rows = decodeTable(bytes);
  if (rows === undefined) throw broken(location, `table ${path} is damaged`);
  if (mark.blob === undefined) return rows;
  const blob = `${location.path}/${names.blob(mark.blob)}`;
  if (
    !location.disk.exists(blob) ||
    !isBlobFileIntact(mark.blob, location.disk.file(blob).data.view())
  ) {
    throw broken(location, `blob file ${blob} is missing or damaged`);
  }
  return rows;
}

function walsOf({ disk, walPath, twoPhase }: DatabaseLocation, version: VersionState): number[] {
  const { minLogToKeep, families } = version;
  const unflushed = Math.min(...[...families.values()].map(({ logNumber }) => logNumber));
  const oldest = twoPhase ? minLogToKeep : Math.max(minLogToKeep, unflushed);
  return disk
    .list(walPath)
    .filter(({ name }) => name.endsWith(".log"))
    .map(({ name }) => numberOf(name) ?? -1)
    .filter((number) => number >= oldest)
    .toSorted((a, b) => a - b);
}

/**
 * Stops at the first torn record, as point-in-time recovery does, unless a newer WAL continues with
 * the expected sequence.
 */
function replayWals(location: DatabaseLocation, recovered: Recovered): void {
  let expected: number | undefined;
  let stopped = false;
  for (const number of recovered.wals) {
    const file = readRecordFile(
      location.disk.file(`${location.walPath}/${names.wal(number)}`).data.view(),
      number,
    );
    for (const payload of file.payloads) {
      const batch = decodeBatch(payload);
      const { sequence, transaction } = batch;
      if (stopped && sequence !== expected) return;
      stopped = false;
      if (expected !== undefined && sequence < expected) {
        throw new Violation(
          "SequenceReused",
          `${location.who}: ${names.wal(number)} goes back to sequence ${sequence} after ${expected - 1}`,
        );
      }
      const rows =
        transaction === undefined
          ? batch.rows
          : recovered.prepared.apply(transaction, { ...batch, wal: number });
      for (const row of rows) {
        const family = recovered.families.get(row.family);
        if (family !== undefined && number >= family.logNumber) family.memtable.push(row);
      }
      expected = sequence + rows.length;
      recovered.lastSequence = Math.max(recovered.lastSequence, expected - 1);
    }
    stopped = !file.clean;
    recovered.tornTail = !file.clean;
  }
}
