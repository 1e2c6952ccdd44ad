import { MetaMasterError } from "../base/errors.ts";
import { ByteReader } from "./byte-reader.ts";
import { safeFileNumber } from "./file-names.ts";

/** A table that an edit adds (tags 7, 100, 102, 103). */
export interface AddedTable {
  readonly level: number;
  readonly number: number;
  /** Index in db_paths or cf_paths. 0 is the database's directory by default. */
  readonly pathId: number;
  readonly size: number;
  readonly smallestSequence: bigint;
  readonly largestSequence: bigint;
  readonly oldestBlobFile: number | undefined;
  /**
   * RocksDB's epoch number of the table (since 7.9), which is unrelated to MetaMaster's epochs.
   * Compactions keep the smallest number of their inputs, and other tables get a new one.
   */
  readonly epoch: bigint | undefined;
}

interface AddedBlob {
  readonly number: number;
  readonly blobs: bigint;
  readonly bytes: bigint;
}

/** One record of a MANIFEST (db/version_edit.h). Missing fields are undefined. */
export interface VersionEdit {
  columnFamily: number;
  databaseId?: string;
  comparator?: string;
  logNumber?: number;
  previousLogNumber?: number;
  nextFileNumber?: number;
  lastSequence?: bigint;
  maxColumnFamily?: number;
  minLogNumberToKeep?: number;
  deletedTables: { level: number; number: number }[];
  addedTables: AddedTable[];
  addedBlobs: AddedBlob[];
  blobGarbage: AddedBlob[];
  addedColumnFamily?: string;
  droppedColumnFamily: boolean;
  /** The number of later edits in the same atomic group. */
  remainingInGroup?: number;
  fullHistoryTimestampLow: boolean;
  persistTimestamps?: boolean;
  subcompactionProgress: boolean;
  /** Unknown tags that readers may ignore. */
  ignoredTags: number[];
}

const IGNORABLE_TAG_BIT = 0x2000;
/** Marks a field of a table or blob file that a reader must understand, and may not skip. */
const IGNORABLE_FIELD_BLOCKED_BIT = 0x40;
const PATH_ID_MAX = 3;
/** Internal keys end with 8 bytes of sequence and type (db/dbformat.h). */
const INTERNAL_KEY_BYTES_MIN = 8;

/**
 * Parses one record of a MANIFEST, which describes a change of the database's files. `where` names
 * file and offset. Throws `ManifestCorrupt` or `ManifestUnsupported`.
 */
export function decodeVersionEdit(payload: Uint8Array, where: string): VersionEdit {
  return new EditDecoder(payload, where).decode();
}

function emptyVersionEdit(): VersionEdit {
  return {
    columnFamily: 0,
    deletedTables: [],
    addedTables: [],
    addedBlobs: [],
    blobGarbage: [],
    droppedColumnFamily: false,
    fullHistoryTimestampLow: false,
    subcompactionProgress: false,
    ignoredTags: [],
  };
}

/**
 * Decodes one MANIFEST record, which is a list of tags with their values. The `what` of its methods
 * describes the value for an error message.
 */
class EditDecoder {
  readonly #in: ByteReader;
  readonly #where: string;
  readonly #edit: VersionEdit = emptyVersionEdit();

  constructor(payload: Uint8Array, where: string) {
    this.#in = new ByteReader(payload);
    this.#where = where;
  }

  /** Reads all tags, and returns the edit. Throws `ManifestCorrupt` or `ManifestUnsupported`. */
  decode(): VersionEdit {
    while (this.#in.remaining > 0) {
      const tag = this.#need(this.#in.varint32(), "a tag");
      if (!this.#readScalarTag(tag) && !this.#readStructureTag(tag)) this.#skipUnknownTag(tag);
    }
    return this.#edit;
  }

  /** Reads a tag's single number, string or flag into the edit. Returns false for other tags. */
  #readScalarTag(tag: number): boolean {
    const edit = this.#edit;
    switch (tag) {
      case 1:
        edit.comparator = this.#readText("comparator");
        return true;
      case 2:
        edit.logNumber = this.#readNumber("log number");
        return true;
      case 3:
        edit.nextFileNumber = this.#readNumber("next file number");
        return true;
      case 4:
        edit.lastSequence = this.#need(this.#in.varint64(), "last sequence");
        return true;
      case 9:
        edit.previousLogNumber = this.#readNumber("previous log number");
        return true;
      case 10:
        edit.minLogNumberToKeep = this.#readNumber("min log number to keep");
        return true;
      case 200:
        edit.columnFamily = this.#need(this.#in.varint32(), "column family");
        return true;
      case 201:
        edit.addedColumnFamily = this.#readText("column family name");
        return true;
      case 202:
        edit.droppedColumnFamily = true;
        return true;
      case 203:
        edit.maxColumnFamily = this.#need(this.#in.varint32(), "max column family");
        return true;
      case 300:
        edit.remainingInGroup = this.#need(this.#in.varint32(), "atomic group");
        return true;
      case 8193:
        edit.databaseId = this.#readText("database id");
        return true;
      default:
        return false;
    }
  }

  /**
   * Reads a tag's compound value, such as a new table, and stores in the edit what we need of it.
   * Returns false for other tags.
   */
  #readStructureTag(tag: number): boolean {
    const edit = this.#edit;
    switch (tag) {
      case 5:
        this.#need(this.#in.varint32(), "compaction cursor's level");
        this.#skipInternalKey("compaction cursor");
        return true;
      case 6: {
        const level = this.#need(this.#in.varint32(), "deleted file's level");
        edit.deletedTables.push({ level, number: this.#readNumber("deleted file's number") });
        return true;
      }
      case 7:
      case 100:
      case 102:
      case 103:
        edit.addedTables.push(this.#readTable(tag));
        return true;
      case 400:
      case 8194:
        edit.addedBlobs.push(this.#readBlob(true));
        return true;
      case 401:
      case 8195:
        edit.blobGarbage.push(this.#readBlob(false));
        return true;
      case 8196:
        this.#skipWalAddition(this.#in);
        return true;
      case 8197:
        this.#readNumber("WAL deletion");
        return true;
      case 8199:
        this.#skipWalAddition(this.#readField("WAL addition"));
        return true;
      case 8200:
        this.#need(this.#readField("WAL deletion").safeVarint64(), "WAL deletion");
        return true;
      case 8198:
        this.#readField("full history timestamp");
        edit.fullHistoryTimestampLow = true;
        return true;
      case 8201:
        edit.persistTimestamps =
          this.#need(this.#readField("persist timestamps").byte(), "persist timestamps") === 1;
        return true;
      case 8202:
        this.#readField("subcompaction progress");
        edit.subcompactionProgress = true;
        return true;
      case 8203:
        this.#readField("last MANIFEST size");
        return true;
      default:
        return false;
    }
  }

  /** Skips an unknown tag and lists it in `ignoredTags`. Throws if readers may not ignore it. */
  #skipUnknownTag(tag: number): void {
    if ((tag & IGNORABLE_TAG_BIT) === 0) this.#throwUnsupported(`tag ${tag}`);
    this.#readField(`tag ${tag}`);
    this.#edit.ignoredTags.push(tag);
  }

  /** Reads the description of an added table, in the format that `tag` selects. */
  #readTable(tag: number): AddedTable {
    const level = this.#need(this.#in.varint32(), "new file's level");
    const number = this.#readNumber("new file's number");
    let pathId = tag === 102 ? this.#need(this.#in.varint32(), "new file's path id") : 0;
    const size = this.#readNumber("new file's size");
    this.#skipInternalKey("new file's smallest key");
    this.#skipInternalKey("new file's largest key");

    const sequences = tag !== 7;
    const smallestSequence = sequences
      ? this.#need(this.#in.varint64(), "new file's smallest sequence")
      : 0n;
    const largestSequence = sequences
      ? this.#need(this.#in.varint64(), "new file's largest sequence")
      : 0n;

    const extra = tag === 103 ? this.#readTableFields() : undefined;
    pathId = extra?.pathId ?? pathId;
    if (pathId > PATH_ID_MAX) this.#throwCorrupt(`path id ${pathId} of file ${number}`);
    const { oldestBlobFile, epoch } = extra ?? {};
    return {
      level,
      number,
      pathId,
      size,
      smallestSequence,
      largestSequence,
      oldestBlobFile,
      epoch,
    };
  }

  /**
   * Reads the optional fields of an added table. Each has a tag, a length and a value, and tag 1
   * ends the list. One of them sets the edit's `minLogNumberToKeep`.
   */
  #readTableFields(): { pathId?: number; oldestBlobFile?: number; epoch?: bigint } {
    const fields: { pathId?: number; oldestBlobFile?: number; epoch?: bigint } = {};
    for (;;) {
      const tag = this.#need(this.#in.varint32(), "new file's field");
      if (tag === 1) return fields;
      const value = this.#readField("new file's field");
      if (tag === 3) {
        this.#edit.minLogNumberToKeep = this.#toFileNumber(
          value.fixed64(),
          "new file's min log number",
        );
      } else if (tag === 4) {
        fields.oldestBlobFile = this.#need(value.safeVarint64(), "oldest blob file");
      } else if (tag === 13) {
        fields.epoch = this.#need(value.varint64(), "epoch number");
      } else if (tag === 65) {
        fields.pathId = this.#need(value.byte(), "path id");
      } else if ((tag & IGNORABLE_FIELD_BLOCKED_BIT) !== 0) {
        this.#throwUnsupported(`field ${tag} of a new file`);
      }
    }
  }

  /** Reads the description of an added blob file or, without `addition`, of garbage in one. */
  #readBlob(addition: boolean): AddedBlob {
    const number = this.#readNumber("blob file's number");
    const blobs = this.#need(this.#in.varint64(), "blob count");
    const bytes = this.#need(this.#in.varint64(), "blob bytes");
    if (addition) {
      this.#readField("blob checksum method");
      this.#readField("blob checksum");
    }
    for (;;) {
      const tag = this.#need(this.#in.varint32(), "blob file's field");
      if (tag === 0) return { number, blobs, bytes };
      if ((tag & IGNORABLE_FIELD_BLOCKED_BIT) !== 0) {
        this.#throwUnsupported(`field ${tag} of a blob file`);
      }
      this.#readField("blob file's field");
    }
  }

  /** Reads past the description of an added WAL, and throws if it is invalid. */
  #skipWalAddition(from: ByteReader): void {
    this.#need(from.safeVarint64(), "WAL number");
    for (;;) {
      const tag = this.#need(from.varint32(), "WAL's field");
      if (tag === 1) break;
      if (tag !== 2) this.#throwUnsupported(`field ${tag} of a WAL`);
      this.#need(from.varint64(), "WAL's synced size");
    }
  }

  /** Skips an internal key. Throws `ManifestCorrupt` if it is too short. */
  #skipInternalKey(what: string): void {
    if (this.#readField(what).remaining < INTERNAL_KEY_BYTES_MIN) this.#throwCorrupt(what);
  }

  /** Consumes a length-prefixed value and returns a reader of it, or throws `ManifestCorrupt`. */
  #readField(what: string): ByteReader {
    return this.#need(this.#in.field(), what);
  }

  /** Reads a length-prefixed UTF-8 string, or throws `ManifestCorrupt`. */
  #readText(what: string): string {
    return Buffer.from(this.#need(this.#in.lengthPrefixed(), what)).toString("utf8");
  }

  /** Reads a varint below 2^53, or throws `ManifestCorrupt`. */
  #readNumber(what: string): number {
    return this.#need(this.#in.safeVarint64(), what);
  }

  /**
   * Converts a file number to a `number`. Throws `ManifestCorrupt` if it is missing or too large.
   */
  #toFileNumber(value: bigint | undefined, what: string): number {
    return this.#need(safeFileNumber(this.#need(value, what)), what);
  }

  /** Returns `value`, or throws `ManifestCorrupt` if it is undefined. */
  #need<T>(value: T | undefined, what: string): T {
    return value ?? this.#throwCorrupt(what);
  }

  /** Throws `ManifestCorrupt`, saying that `what` can't be read. */
  #throwCorrupt(what: string): never {
    throw new MetaMasterError("ManifestCorrupt", `${this.#where}: ${what} can't be read`);
  }

  /** Throws `ManifestUnsupported`, saying that `what` is unknown. */
  #throwUnsupported(what: string): never {
    throw new MetaMasterError("ManifestUnsupported", `${this.#where}: ${what} is unknown`);
  }
}
