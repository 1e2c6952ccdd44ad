import { MetaMasterError } from "../../base/errors.ts";
import type { Bucket } from "../../bucket/bucket.ts";
import { databaseOf, walNumberOf } from "../../log/format/database-name.ts";
import { MIB, type ReplicatedPath, type Position, type ReadEntry } from "../../log/format/entry.ts";
import { oldestSlotNeeded } from "../../log/format/mutable-file-set.ts";
import type { AppendFile, FileSet } from "../../log/format/file-set.ts";
import { extendCrc } from "../../rocksdb/crc32c.ts";
import type { ReplicaDeps } from "../../replica/disk/replica-deps.ts";
import type { FileSetChanges } from "./file-set-changes.ts";

type LoadDeps = Pick<ReplicaDeps, "reader" | "progress"> & { readonly bucket: Pick<Bucket, "get"> };

const RANGE_BYTES = 8 * MIB;
/**
 * How many entries of an unfinished group stay in memory. The others are read again when it ends.
 */
const KEPT_ENTRIES_MAX = 2;

/** A WAL or MANIFEST that is being loaded. `size` and `crc32c` cover the bytes so far. */
interface LoadingFile {
  readonly path: ReplicatedPath;
  readonly file: AppendFile;
  /** The WAL's number, or undefined for a MANIFEST. */
  readonly wal: number | undefined;
  size: number;
  crc32c: number;
}

/**
 * Passes the WALs and MANIFESTs of a snapshot to `changes`, in one pass over the log. Each such
 * file consists of an optional base, which is stored in objects of its own, and of later appends in
 * the log. Unlike `LogReplay` this passes each byte once, in order, and none of a discarded group.
 */
export class FileSetLoader {
  readonly #deps: LoadDeps;
  readonly #changes: FileSetChanges;
  readonly #fileSet: FileSet;
  /** The files to load: first the MANIFESTs, then the WALs by ascending number. */
  readonly #files: ReadonlyMap<ReplicatedPath, LoadingFile>;

  constructor(deps: LoadDeps, changes: FileSetChanges, fileSet: FileSet) {
    this.#deps = deps;
    this.#changes = changes;
    this.#fileSet = fileSet;
    const files = [...fileSet.files].flatMap(([path, file]) =>
      file.kind === "append" && changes.needs(path)
        ? [{ path, file, wal: walNumberOf(path), size: 0, crc32c: 0 }]
        : [],
    );
    const sorted = files.toSorted((left, right) => (left.wal ?? -1) - (right.wal ?? -1));
    this.#files = new Map(sorted.map((each) => [each.path, each]));
  }

  /**
   * Reads the snapshot's WALs and MANIFESTs from the bucket into `changes`, and verifies their
   * sizes and checksums. Throws errors of the kind `corrupt` if an object is missing or damaged.
   */
  async run(signal: AbortSignal): Promise<void> {
    const { position } = this.#fileSet;
    const files = new Map([...this.#files].map(([path, { file }]) => [path, file]));
    const oldest = oldestSlotNeeded({ position, files });

    let group: (ReadEntry | number)[] = [];
    let entry: ReadEntry | undefined;
    for (let slot = oldest; slot <= position.slot; slot++) {
      entry = await this.#read(slot, signal, entry?.position);
      const { kind, more } = entry.header;
      this.#deps.progress.report("log", slot - oldest + 1, position.slot - oldest + 1);
      if (kind === "claim") group = [];
      if (kind !== "wal" && kind !== "checkpoint") continue;
      group.push(more && group.length >= KEPT_ENTRIES_MAX ? slot : entry);
      if (more) continue;
      for (const each of group) {
        await this.#loadEntry(
          typeof each === "number" ? await this.#read(each, signal) : each,
          signal,
        );
      }
      group = [];
    }

    for (const loading of this.#files.values()) {
      await this.#loadBase(loading, signal);
      if (loading.size !== loading.file.size || loading.crc32c !== loading.file.crc32c) {
        throw this.#incompleteError(`other bytes of ${loading.path}`);
      }
    }
  }

  /**
   * Reads the entry in `slot`, and checks that it follows `previous` if that is given. Throws
   * `ImageIncomplete` if the slot is empty.
   */
  async #read(slot: number, signal: AbortSignal, previous?: Position): Promise<ReadEntry> {
    const { reader } = this.#deps;
    const entry = await (previous ? reader.next(previous, signal) : reader.read(slot, signal));
    if (entry === undefined) throw this.#incompleteError(`the entry in slot ${slot}`);
    return entry;
  }

  /**
   * Passes on the bytes that an entry appends to the snapshot's files. A file's base is loaded
   * first, and bytes that the base already has are skipped. Throws `ImageIncomplete` if earlier
   * bytes are missing.
   */
  async #loadEntry({ operations, position }: ReadEntry, signal: AbortSignal): Promise<void> {
    for (const operation of operations) {
      if (operation.type !== "append") continue;
      const loading = this.#files.get(operation.file);
      if (loading === undefined || position.slot < loading.file.firstSlot) continue;
      const { offset, bytes } = operation;
      const baseSize = loading.file.base?.size ?? 0;
      if (offset + bytes.length <= baseSize) continue;
      if (loading.size === 0) await this.#loadBasesUpTo(loading, signal);
      if (offset > loading.size) throw this.#incompleteError(`more bytes of ${loading.path}`);
      await this.#load(loading, bytes.subarray(loading.size - offset));
    }
  }

  /**
   * Loads the bases (the separately stored first bytes) of `last` and of the earlier files of its
   * database. A commit needs its prepare record, which may be in the base of an older WAL.
   */
  async #loadBasesUpTo(last: LoadingFile, signal: AbortSignal): Promise<void> {
    for (const loading of this.#files.values()) {
      if (databaseOf(loading.path) === databaseOf(last.path)) await this.#loadBase(loading, signal);
      if (loading === last) return;
    }
  }

  /**
   * Downloads the objects with a file's first bytes and passes them on, unless loading the file has
   * already begun. Throws `ImageIncomplete` if one is missing or too short.
   */
  async #loadBase(loading: LoadingFile, signal: AbortSignal): Promise<void> {
    if (loading.size > 0) return;
    for (const { key, size } of loading.file.base?.parts ?? []) {
      for (let offset = 0; offset < size; offset += RANGE_BYTES) {
        const range = { offset, length: Math.min(RANGE_BYTES, size - offset) };
        const bytes = await this.#deps.bucket.get(key, { signal, range, maxBytes: range.length });
        if (bytes?.length !== range.length) throw this.#incompleteError(`the object ${key}`);
        await this.#load(loading, bytes);
      }
    }
  }

  /**
   * Passes the next bytes of a file to `changes`, and updates the size and checksum in `loading`.
   */
  async #load(loading: LoadingFile, bytes: Uint8Array): Promise<void> {
    loading.size += bytes.length;
    loading.crc32c = extendCrc(loading.crc32c, bytes);
    await this.#changes.load(loading.path, bytes);
  }

  /** Builds the error for something that the snapshot needs and the bucket lacks. */
  #incompleteError(what: string): MetaMasterError {
    const { slot } = this.#fileSet.position;
    return new MetaMasterError(
      "ImageIncomplete",
      `The snapshot at slot ${slot} needs ${what}, which the bucket lacks.`,
      { hint: "Run `metamaster verify --deep`.", details: { slot } },
    );
  }
}
