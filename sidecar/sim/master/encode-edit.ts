import { blobBytes } from "./blob-file.ts";
import { Decoder, Encoder } from "./coding.ts";

export interface TableMetadata {
  readonly number: number;
  readonly size: number;
  readonly level: number;
  readonly smallest: string;
  readonly largest: string;
  readonly firstSequence: number;
  readonly lastSequence: number;
  /** The number of a blob file that belongs to this table only. */
  readonly blob?: number | undefined;
}

/**
 * The part of RocksDB's VersionEdit (db/version_edit.cc) that the model master writes to a
 * MANIFEST.
 */
export interface VersionEdit {
  readonly family?: number;
  readonly addFamily?: string;
  readonly dropFamily?: boolean;
  readonly maxFamily?: number;
  readonly logNumber?: number;
  readonly minLogToKeep?: number;
  readonly nextFile?: number;
  readonly lastSequence?: number;
  readonly deleted?: readonly Pick<TableMetadata, "level" | "number" | "blob">[];
  readonly added?: readonly TableMetadata[];
  /** In an atomic group: number of edits that follow. */
  readonly remaining?: number;
}

const tag = {
  comparator: 1,
  logNumber: 2,
  nextFile: 3,
  lastSequence: 4,
  deletedFile: 6,
  minLogToKeep: 10,
  newFile4: 103,
  family: 200,
  addFamily: 201,
  dropFamily: 202,
  maxFamily: 203,
  atomicGroup: 300,
  blobAdded: 400,
  blobGarbage: 401,
} as const;

const OLDEST_BLOB_FIELD = 4;

/** The internal key with sequence and type (db/dbformat.h). */
function internalKey(key: string, sequence: number): Uint8Array {
  const trailer = new Encoder().fixed64(sequence * 256 + 1).done();
  return Buffer.concat([Buffer.from(key), trailer]);
}

export function encodeEdit(edit: VersionEdit): Uint8Array {
  const out = new Encoder();
  const number = (name: keyof typeof tag, value: number | undefined): void => {
    if (value !== undefined) out.varint(tag[name]).varint(value);
  };
  if (edit.addFamily !== undefined) out.varint(tag.comparator).text("leveldb.BytewiseComparator");
  number("logNumber", edit.logNumber);
  number("nextFile", edit.nextFile);
  number("maxFamily", edit.maxFamily);
  number("minLogToKeep", edit.minLogToKeep);
  number("lastSequence", edit.lastSequence);
  for (const each of edit.deleted ?? []) {
    out.varint(tag.deletedFile).varint(each.level).varint(each.number);
  }
  for (const each of edit.added ?? []) {
    out.varint(tag.newFile4).varint(each.level).varint(each.number).varint(each.size);
    out
      .text(internalKey(each.smallest, each.firstSequence))
      .text(internalKey(each.largest, each.lastSequence));
    out.varint(each.firstSequence).varint(each.lastSequence);
    if (each.blob !== undefined) {
      out.varint(OLDEST_BLOB_FIELD).text(new Encoder().varint(each.blob).done());
    }
    out.varint(1);
  }
  // One blob, without a checksum or further fields.
  for (const { blob } of edit.added ?? []) {
    if (blob !== undefined) {
      out
        .varint(tag.blobAdded)
        .varint(blob)
        .varint(1)
        .varint(blobBytes(blob))
        .text("")
        .text("")
        .varint(0);
    }
  }
  for (const { blob } of edit.deleted ?? []) {
    if (blob !== undefined) {
      out.varint(tag.blobGarbage).varint(blob).varint(1).varint(blobBytes(blob)).varint(0);
    }
  }
  if (edit.family !== undefined && edit.family !== 0) number("family", edit.family);
  if (edit.addFamily !== undefined && edit.family !== 0) {
    out.varint(tag.addFamily).text(edit.addFamily);
  }
  if (edit.dropFamily === true) out.varint(tag.dropFamily);
  number("atomicGroup", edit.remaining);
  return out.done();
}

export function decodeEdit(bytes: Uint8Array): VersionEdit {
  const input = new Decoder(bytes);
  const deleted: Pick<TableMetadata, "level" | "number">[] = [];
  const added: TableMetadata[] = [];
  let edit: VersionEdit = { family: 0 };
  while (input.more) {
    const next = input.varint();
    switch (next) {
      case tag.comparator:
        input.text();
        break;
      case tag.logNumber:
        edit = { ...edit, logNumber: input.varint() };
        break;
      case tag.nextFile:
        edit = { ...edit, nextFile: input.varint() };
        break;
      case tag.lastSequence:
        edit = { ...edit, lastSequence: input.varint() };
        break;
      case tag.minLogToKeep:
        edit = { ...edit, minLogToKeep: input.varint() };
        break;
      case tag.maxFamily:
        edit = { ...edit, maxFamily: input.varint() };
        break;
      case tag.family:
        edit = { ...edit, family: input.varint() };
        break;
      case tag.addFamily:
        edit = { ...edit, addFamily: input.text() };
        break;
      case tag.dropFamily:
        edit = { ...edit, dropFamily: true };
        break;
      case tag.atomicGroup:
        edit = { ...edit, remaining: input.varint() };
        break;
      case tag.deletedFile:
        deleted.push({ level: input.varint(), number: input.varint() });
        break;
      case tag.newFile4:
        added.push(decodeTable(input));
        break;
      case tag.blobAdded:
      case tag.blobGarbage:
        // The tables name their blob files. An empty text is one byte, like these numbers.
        for (let fields = next === tag.blobAdded ? 6 : 4; fields > 0; fields--) input.varint();
        break;
      default:
        throw new Error(`unknown tag ${next}`);
    }
  }
  return { ...edit, deleted, added };
}

function decodeTable(input: Decoder): TableMetadata {
  const level = input.varint();
  const number = input.varint();
  const size = input.varint();
  const smallest = input.text().slice(0, -8);
  const largest = input.text().slice(0, -8);
  const firstSequence = input.varint();
  const lastSequence = input.varint();
  let blob: number | undefined;
  for (let field = input.varint(); field !== 1; field = input.varint()) {
    // Its length, and its value.
    input.varint();
    blob = input.varint();
  }
  return { level, number, size, smallest, largest, firstSequence, lastSequence, blob };
}
