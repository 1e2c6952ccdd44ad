import { databaseOf } from "./database-name.ts";
import type { Owner } from "../../base/file-system.ts";
import type { Chunk, Digest, ReplicatedPath, Position, StoredPart } from "./entry.ts";
import type { Undo } from "./undos.ts";

/** The first bytes of a file: the objects `parts`, one after the other. */
export interface Base {
  /** The total bytes of all parts. */
  readonly size: number;
  readonly parts: readonly StoredPart[];
}

/** One file of a `FileSet`. */
export type ReplicatedFile =
  /**
   * A WAL or a MANIFEST. Its content is `base`, if there is one, followed by the append operations
   * from slot `firstSlot` on.
   */
  | {
      readonly kind: "append";
      readonly permissions?: number | undefined;
      readonly owner?: Owner | undefined;
      readonly size: number;
      /**
       * The checksum of all `size` bytes. It lets a member check its local file without reading the
       * log.
       */
      readonly crc32c: number;
      readonly firstSlot: number;
      readonly base?: Base;
    }
  | {
      readonly kind: "table";
      readonly size: number;
      readonly sha256: Digest;
      readonly key: string;
      readonly permissions: number;
      readonly owner?: Owner | undefined;
    }
  | {
      readonly kind: "chunked";
      readonly permissions: number;
      readonly owner?: Owner | undefined;
      readonly size: number;
      readonly chunkBytes: number;
      /** The chunks by index. A missing chunk consists of zeros. */
      readonly chunks: ReadonlyMap<number, Chunk>;
    }
  | {
      readonly kind: "small";
      readonly permissions: number;
      readonly owner?: Owner | undefined;
      readonly bytes: Uint8Array;
    }
  | {
      readonly kind: "directory";
      readonly permissions: number;
      readonly owner?: Owner | undefined;
    };

/** An immutable file, which is an object of its own in the bucket. */
export type TableFile = Extract<ReplicatedFile, { kind: "table" }>;

/** An extra file that is large, or that the master changes in place. */
export type ChunkedFile = Extract<ReplicatedFile, { kind: "chunked" }>;

/** A WAL or a MANIFEST. */
export type AppendFile = Extract<ReplicatedFile, { kind: "append" }>;

/**
 * A file set: the state of all files at a position of the log, with what garbage collection must
 * know about the objects in the bucket. A snapshot stores one.
 */
export interface FileSet {
  readonly position: Position;
  readonly epoch: number;
  readonly files: ReadonlyMap<ReplicatedPath, ReplicatedFile>;
  /** The last WAL sequence number in the log, per database, as a decimal string. */
  readonly sequences: ReadonlyMap<string, string>;
  /**
   * Objects that no file uses any more, with the slot of the entry that removed the last use. A
   * `trim` removes them from this list.
   */
  readonly garbage: ReadonlyMap<string, number>;
  /** Tables in the bucket that no file uses yet, by key and oldest first. No restore needs them. */
  readonly uploads: ReadonlyMap<string, PendingUpload>;
  /** The slots of all claims, ascending. Claims are never deleted. */
  readonly claims: readonly number[];
  /**
   * The last trimmed slot, or -1. Trimmed entries are deleted or scheduled for deletion, except
   * claims and entries with `by`.
   */
  readonly trimmedThrough: number;
  /**
   * Trims whose deletions may not be done yet, ascending by slot. Their objects are never used
   * again.
   */
  readonly trims: readonly PendingTrim[];
  /**
   * The most recent undo. It stays after its entry is trimmed, so that every member can report it.
   */
  readonly lastUndo?: Undo | undefined;
  /**
   * The slots whose time is before that of the previous entry, ascending. Claims and the entries
   * right after them are left out, and so are trimmed slots. Undefined if there are none.
   */
  readonly clockSetbacks?: readonly number[] | undefined;
}

/** A table that is in the bucket, but that no file uses yet. */
export interface PendingUpload extends StoredPart {
  /** The slot of the `upload` entry. */
  readonly slot: number;
}

/** Slots and objects that are marked for deletion, and may still exist. */
export interface PendingTrim {
  /** The slot of the `trim` entry. */
  readonly slot: number;
  readonly throughSlot: number;
  readonly keys: readonly string[];
}

/** The file set before the first entry of a log. */
export const EMPTY_FILE_SET: FileSet = {
  position: { slot: -1, chain: "" },
  epoch: 0,
  files: new Map(),
  sequences: new Map(),
  garbage: new Map(),
  uploads: new Map(),
  claims: [],
  trimmedThrough: -1,
  trims: [],
};

/**
 * Recognizes a database in a file set by its `CURRENT` file, and returns the database's name.
 * Undefined for other files.
 */
export function databaseOfCurrentFile(file: ReplicatedPath): string | undefined {
  const database = databaseOf(file);
  return file === `${database}/CURRENT` ? database : undefined;
}

/** Lists the names of a file set's databases, sorted. */
export function databaseNames({ files }: Pick<FileSet, "files">): string[] {
  return [...files.keys()].flatMap((file) => databaseOfCurrentFile(file) ?? []).toSorted();
}
