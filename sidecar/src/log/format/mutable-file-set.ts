import { assert } from "../../base/assert.ts";
import { extendCrc, combineCrc } from "../../rocksdb/crc32c.ts";
import { MetaMasterError } from "../../base/errors.ts";
import { chunkCount, chunksFault, patchedChunks } from "./chunks.ts";
import type {
  Access,
  Chunk,
  EntryKind,
  ReplicatedPath,
  Operation,
  PatchOperation,
  Position,
  ReadEntry,
  StoredPart,
} from "./entry.ts";
import {
  databaseOfCurrentFile,
  type ReplicatedFile,
  type FileSet,
  type PendingTrim,
  type PendingUpload,
} from "./file-set.ts";
import { undoIn, type Undo } from "./undos.ts";

type OperationOf<T extends Operation["type"]> = Extract<Operation, { readonly type: T }>;

function historyInvalidError(slot: number, reason: string): MetaMasterError {
  return new MetaMasterError(
    "HistoryInvalid",
    `The entry in slot ${slot} does not fit the entries before it: ${reason}.`,
    { details: { slot } },
  );
}

/**
 * The file set, computed in memory from the log entry by entry. It touches neither the disk nor the
 * bucket.
 *
 * A change may span several entries, a group, which takes effect as a whole with its last entry.
 * Until then the group is open. Every operation is checked against the current state, and an
 * invalid entry or group is rolled back.
 */
export class MutableFileSet {
  #position: Position;
  /** The slot of the last entry, including those of an open group. */
  #seen: number;
  #epoch: number;
  #trimmedThrough: number;
  #claims: readonly number[];
  #trims: readonly PendingTrim[];
  #lastUndo: Undo | undefined;
  #clockSetbacks: readonly number[];
  /** The time of the last entry in ms since 1970, or 0 if that is unknown or was a claim. */
  #lastWallMs = 0;
  readonly #files: Map<ReplicatedPath, ReplicatedFile>;
  readonly #sequences: Map<string, string>;
  readonly #garbage: Map<string, number>;
  readonly #uploads: Map<string, PendingUpload>;
  /** How many files use an object. */
  readonly #referenceCounts = new Map<string, number>();
  readonly #trimmedKeys = new Set<string>();
  readonly #group = new GroupAssembler();
  /**
   * The trims and uploads that arrived inside the open group. They take effect when it ends,
   * because `position` stays before the group until then.
   */
  #waiting: ReadEntry[] = [];
  /** The steps that roll back the entries which are being applied. */
  #rollbackSteps: (() => void)[] = [];
  /** The files for which `#rollbackSteps` has the state before a patch. */
  readonly #patched = new Set<ReplicatedPath>();

  constructor(state: FileSet) {
    this.#position = state.position;
    this.#seen = state.position.slot;
    this.#epoch = state.epoch;
    this.#trimmedThrough = state.trimmedThrough;
    this.#claims = state.claims;
    this.#trims = state.trims;
    this.#lastUndo = state.lastUndo;
    this.#clockSetbacks = state.clockSetbacks ?? [];
    this.#files = new Map(state.files);
    this.#sequences = new Map(state.sequences);
    this.#garbage = new Map(state.garbage);
    this.#uploads = new Map(state.uploads);
    for (const { keys } of state.trims) for (const key of keys) this.#trimmedKeys.add(key);
    for (const { key } of [...this.#files.values()].flatMap(trackedObjectsOf)) {
      this.#referenceCounts.set(key, (this.#referenceCounts.get(key) ?? 0) + 1);
    }
  }

  /**
   * Returns the position of the last entry that took effect. It does not advance inside an open
   * group.
   */
  get position(): Position {
    return this.#position;
  }

  /** Returns the epoch of the last claim. */
  get epoch(): number {
    return this.#epoch;
  }

  /** Returns all files by path, as a live view that later entries change. */
  get files(): ReadonlyMap<ReplicatedPath, ReplicatedFile> {
    return this.#files;
  }

  /** Returns the uploaded tables that no file uses yet, by key, as a live view. */
  get uploads(): ReadonlyMap<string, PendingUpload> {
    return this.#uploads;
  }

  /** Returns a copy of the current state, which later entries don't change. */
  state(): FileSet {
    const clockSetbacks = this.#clockSetbacks.filter(
      (slot) => slot > this.#trimmedThrough && slot <= this.#position.slot,
    );
    return {
      position: this.#position,
      epoch: this.#epoch,
      files: new Map(this.#files),
      sequences: new Map(this.#sequences),
      garbage: new Map(this.#garbage),
      uploads: new Map(this.#uploads),
      claims: this.#claims,
      trimmedThrough: this.#trimmedThrough,
      trims: this.#trims,
      ...(this.#lastUndo && { lastUndo: this.#lastUndo }),
      ...(clockSetbacks.length > 0 && { clockSetbacks }),
    };
  }

  /**
   * Applies the next log entry, and returns the entries that are complete now. The entries of a
   * group are held back, and are applied and returned with its last one. A claim discards the open
   * group and returns []. A `trim` or `upload` entry inside a group is returned at once, but is
   * applied only when the group ends.
   *
   * Throws `HistoryInvalid` (corrupt) if an entry doesn't fit the state. The files are then
   * unchanged, but the open group is lost, so continue with a new file set from `state()`.
   */
  push(entry: ReadEntry): readonly ReadEntry[] {
    const { slot, epoch, kind } = entry.header;
    if (slot <= this.#seen) {
      throw historyInvalidError(slot, `slot ${this.#seen} was already applied`);
    }
    const expectedEpoch = kind === "claim" ? this.#epoch + 1 : this.#epoch;
    if (epoch !== expectedEpoch) {
      throw historyInvalidError(slot, `epoch ${epoch} (${kind}) follows epoch ${this.#epoch}`);
    }

    const effective = this.#group.push(entry);
    assert(kind !== "claim" || !this.#group.open, "a group stays open after a claim");
    this.#seen = slot;
    this.#recordTime(entry);
    if (this.#group.open) {
      if (isAboutObjects(kind)) this.#waiting.push(entry);
      return effective;
    }

    const due = [...this.#waiting, ...effective].toSorted((a, b) => a.header.slot - b.header.slot);
    this.#waiting = [];
    this.#applyAll(due);
    if (kind === "claim") this.#claims = [...this.#claims, slot];
    this.#lastUndo = undoIn(entry) ?? this.#lastUndo;
    this.#epoch = epoch;
    this.#position = entry.position;
    return effective;
  }

  /** Adds the entry's slot to the clock's setbacks if its time is before that of the last entry. */
  #recordTime({ header: { slot, kind, wallTimeMs } }: ReadEntry): void {
    // A new primary applies a stand-in for its claim, which has no time.
    if (kind !== "claim" && wallTimeMs < this.#lastWallMs) {
      const kept = this.#clockSetbacks.filter((each) => each > this.#trimmedThrough);
      this.#clockSetbacks = [...kept, slot];
    }
    this.#lastWallMs = kind === "claim" ? 0 : wallTimeMs;
  }

  /**
   * Applies the entries' operations and sequence numbers. On an error it rolls them all back and
   * rethrows.
   */
  #applyAll(entries: readonly ReadEntry[]): void {
    this.#rollbackSteps = [];
    try {
      for (const { header, operations } of entries) {
        for (const operation of operations) this.#apply(operation, header.slot);
        for (const { database, last } of header.sequences) {
          this.#put(this.#sequences, database, last);
        }
      }
    } catch (error) {
      for (const step of this.#rollbackSteps.toReversed()) step();
      throw error;
    } finally {
      this.#rollbackSteps = [];
      this.#patched.clear();
    }
  }

  /**
   * Applies one operation of the entry in `slot`. Throws `HistoryInvalid` if it doesn't fit the
   * state.
   */
  #apply(operation: Operation, slot: number): void {
    switch (operation.type) {
      case "append":
        return this.#append(operation, slot);
      case "write": {
        const { file, bytes } = operation;
        const small = { kind: "small", ...fullAccessOf(operation) } as const;
        return this.#replace(file, { ...small, bytes: new Uint8Array(bytes) }, slot);
      }
      case "table":
        return this.#addTable(operation, slot);
      case "patch":
        return this.#patch(operation, slot);
      case "directory":
        return this.#replace(
          operation.file,
          { kind: "directory", ...fullAccessOf(operation) },
          slot,
        );
      case "remove":
        if (!this.#files.has(operation.file)) {
          throw historyInvalidError(slot, `it removes ${operation.file}, which does not exist`);
        }
        return this.#remove(operation.file, slot);
      case "upload":
        return this.#recordUpload(operation, slot);
      case "discard":
        return this.#put(this.#uploads, operation.key, undefined);
      case "trim":
        return this.#trim(operation, slot);
      case "handover":
      case "failure":
      case "undo":
        return undefined;
    }
  }

  /**
   * Creates or extends a WAL or MANIFEST in the file set, which keeps its size and checksum but not
   * its bytes. Throws `HistoryInvalid` unless the offset is the end of the file.
   */
  #append(operation: OperationOf<"append">, slot: number): void {
    const { file, offset, bytes } = operation;
    const known = this.#files.get(file);
    if (known !== undefined && known.kind !== "append") {
      throw historyInvalidError(slot, `it appends to ${file}, which is not a WAL or MANIFEST`);
    }
    const size = known?.size ?? 0;
    if (offset !== size) {
      throw historyInvalidError(
        slot,
        `it appends to ${file} at ${offset}, which has ${size} bytes`,
      );
    }
    const grown = size + bytes.length;
    if (!Number.isSafeInteger(grown)) throw historyInvalidError(slot, `${file} becomes too large`);

    const next = known ?? { kind: "append", firstSlot: slot };
    const crc32c = checksumAfter(known?.crc32c ?? 0, operation);
    this.#put(this.#files, file, { ...next, ...accessOf(operation), size: grown, crc32c });
  }

  /** Adds or replaces an immutable file, and counts the reference to its object. */
  #addTable(operation: OperationOf<"table">, slot: number): void {
    const { file, size, sha256, key } = operation;
    const table: ReplicatedFile = { kind: "table", size, sha256, key, ...fullAccessOf(operation) };
    this.#replace(file, table, slot);
    this.#addReference(key, slot);
  }

  /**
   * Creates, resizes or changes a chunked extra file, and updates the reference counts of its
   * chunks' objects. Throws `HistoryInvalid` if the patch doesn't fit the file.
   */
  #patch(operation: PatchOperation, slot: number): void {
    const { file: path, creates, size, chunkBytes } = operation;
    if (creates) {
      const empty = { size: 0, chunkBytes, chunks: new Map(), ...fullAccessOf(operation) };
      this.#replace(path, { kind: "chunked", ...empty }, slot);
    }
    const known = this.#files.get(path);
    if (known?.kind !== "chunked" || known.chunkBytes !== chunkBytes) {
      throw historyInvalidError(
        slot,
        `it patches ${path}, which has no chunks of ${chunkBytes} bytes`,
      );
    }

    const chunks = patchedChunks(known, operation);
    const file = { kind: known.kind, size, chunkBytes, chunks, ...fullAccessOf(operation) };
    const changed = new Set(operation.changes.map(({ index }) => index));
    if (size < known.size) {
      for (const index of known.chunks.keys()) {
        if (index >= chunkCount(file) - 1) changed.add(index);
      }
    }
    const among = (all: ReadonlyMap<number, Chunk>): [number, Chunk][] =>
      [...changed].flatMap((index) => {
        const chunk = all.get(index);
        return chunk === undefined ? [] : [[index, chunk]];
      });

    const fault = chunksFault(file, among(chunks));
    if (fault !== undefined) throw historyInvalidError(slot, `${path} ${fault}`);

    for (const [, { object }] of among(chunks)) if (object) this.#addReference(object.key, slot);
    for (const [, { object }] of among(known.chunks)) {
      if (object) this.#removeReference(object.key, slot);
    }

    // Record only the file's first version for a rollback. Each version has its own list of chunks,
    // so keeping them all would take quadratic memory.
    if (this.#patched.has(path)) this.#files.set(path, file);
    else this.#put(this.#files, path, file);
    this.#patched.add(path);
  }

  /**
   * Records an uploaded table that no file uses yet. It ignores a key that is in use, garbage or
   * trimmed, because an entry of the same group may have used the key already.
   */
  #recordUpload({ key, size, sha256 }: StoredPart, slot: number): void {
    if (this.#referenceCounts.has(key) || this.#garbage.has(key) || this.#trimmedKeys.has(key)) {
      return;
    }
    this.#put(this.#uploads, key, { key, size, sha256, slot });
  }

  /**
   * Counts one more reference to an object, and removes it from the garbage and the pending
   * uploads. Throws `HistoryInvalid` if it is marked for deletion.
   */
  #addReference(key: string, slot: number): void {
    if (this.#trimmedKeys.has(key)) {
      throw historyInvalidError(slot, `it refers to ${key}, which is scheduled for deletion`);
    }
    this.#put(this.#referenceCounts, key, (this.#referenceCounts.get(key) ?? 0) + 1);
    this.#put(this.#garbage, key, undefined);
    this.#put(this.#uploads, key, undefined);
  }

  /**
   * Sets the file at `path`, and releases the objects of the file that was there. Throws
   * `HistoryInvalid` if that was a WAL or MANIFEST.
   */
  #replace(path: ReplicatedPath, file: ReplicatedFile, slot: number): void {
    const known = this.#files.get(path);
    if (known?.kind === "append") {
      throw historyInvalidError(slot, `it replaces ${path}, which can only grow`);
    }
    if (known !== undefined) this.#drop(path, slot);
    this.#put(this.#files, path, file);
  }

  /**
   * Removes a file and releases its objects. For `CURRENT` it also forgets the database's sequence
   * number.
   */
  #remove(path: ReplicatedPath, slot: number): void {
    const database = databaseOfCurrentFile(path);
    if (database !== undefined) this.#put(this.#sequences, database, undefined);
    this.#drop(path, slot);
  }

  /** Removes a file from the file set, and releases its references to objects. */
  #drop(path: ReplicatedPath, slot: number): void {
    const file = this.#files.get(path);
    this.#put(this.#files, path, undefined);
    for (const { key } of file === undefined ? [] : trackedObjectsOf(file)) {
      this.#removeReference(key, slot);
    }
  }

  /**
   * Counts one reference less to an object. After the last one, the object is garbage as of `slot`.
   */
  #removeReference(key: string, slot: number): void {
    const users = (this.#referenceCounts.get(key) ?? 0) - 1;
    assert(users >= 0, "an object loses a reference that was not counted");
    this.#put(this.#referenceCounts, key, users > 0 ? users : undefined);
    if (users === 0) this.#put(this.#garbage, key, slot);
  }

  /**
   * Records that slots and objects are marked for deletion, and forgets the earlier trims that this
   * one reports as executed. Throws `HistoryInvalid` if the range is invalid or an object is in
   * use.
   */
  #trim({ fromSlot, throughSlot, keys, executedThrough }: OperationOf<"trim">, slot: number): void {
    if (throughSlot >= slot || fromSlot > throughSlot + 1) {
      throw historyInvalidError(slot, `it trims slots ${fromSlot} to ${throughSlot}`);
    }

    const trims = this.#trims;
    const through = this.#trimmedThrough;
    const trimmed = [...keys];
    for (const key of keys) {
      if (this.#referenceCounts.has(key)) {
        throw historyInvalidError(slot, `it deletes ${key}, which is in use`);
      }
      this.#put(this.#garbage, key, undefined);
      this.#put(this.#uploads, key, undefined);
    }

    const executed = trims.filter((each) => each.slot <= executedThrough);
    this.#rollbackSteps.push(() => {
      this.#trims = trims;
      this.#trimmedThrough = through;
      for (const key of trimmed) this.#trimmedKeys.delete(key);
      for (const each of executed) for (const key of each.keys) this.#trimmedKeys.add(key);
    });

    for (const each of executed) for (const key of each.keys) this.#trimmedKeys.delete(key);
    for (const key of keys) this.#trimmedKeys.add(key);
    this.#trims = [
      ...trims.filter((each) => each.slot > executedThrough),
      { slot, throughSlot, keys },
    ];
    this.#trimmedThrough = Math.max(through, throughSlot);
  }

  /**
   * Sets a value in the map, or deletes it if `value` is undefined, and records how to roll that
   * back.
   */
  #put<V>(map: Map<string, V>, key: string, value: V | undefined): void {
    const before = map.get(key);
    this.#rollbackSteps.push(() => (before === undefined ? map.delete(key) : map.set(key, before)));
    if (value === undefined) map.delete(key);
    else map.set(key, value);
  }
}

/**
 * Whether entries of this kind only keep track of objects in the bucket. Such an entry changes the
 * file set, but none of its files.
 */
export function isAboutObjects(kind: EntryKind): boolean {
  return kind === "trim" || kind === "upload";
}

/**
 * Returns a copy of an append operation with the CRC32C of its bytes, or any other operation as it
 * is. A file set can apply the result even after the memory of those bytes was reused.
 */
export function withChecksum(operation: Operation): Operation {
  if (operation.type !== "append") return operation;
  return { ...operation, crc32c: extendCrc(0, operation.bytes) };
}

/** Returns the CRC32C of a file that had the checksum `before`, after this append. */
export function checksumAfter(before: number, { bytes, crc32c }: OperationOf<"append">): number {
  return crc32c === undefined ? extendCrc(before, bytes) : combineCrc(before, crc32c, bytes.length);
}

/** Picks the permissions and the owner that an operation sets for a file. */
export function accessOf({ permissions, owner }: Access): Access {
  if (permissions === undefined) return owner === undefined ? {} : { owner };
  return owner === undefined ? { permissions } : { permissions, owner };
}

/**
 * Picks the permissions, and the owner if there is one, from an operation that always has
 * permissions.
 */
function fullAccessOf<T extends Access>(access: T): Pick<T, "permissions" | "owner"> {
  const { permissions, owner } = access;
  return owner === undefined ? { permissions } : { permissions, owner };
}

/**
 * Collects the entries of a group, which take effect together with its last one (see
 * `EntryHeader.more`).
 */
export class GroupAssembler {
  #pending: ReadEntry[] = [];

  /** Whether a group has begun, and its last entry is still to come. */
  get open(): boolean {
    return this.#pending.length > 0;
  }

  /**
   * Takes the next entry, and returns the entries that are complete now. A `wal` or `checkpoint`
   * entry is held back until the last one of its group. A claim discards the open group and returns
   * []. Any other entry is returned at once.
   */
  push(entry: ReadEntry): readonly ReadEntry[] {
    const { kind, more } = entry.header;
    if (kind === "claim") {
      this.#pending = [];
      return [];
    }
    if (kind !== "wal" && kind !== "checkpoint") return [entry];
    this.#pending.push(entry);
    if (more) return [];
    const effective = this.#pending;
    this.#pending = [];
    return effective;
  }
}

/**
 * Returns the first slot that a restore must read to build this file set's WALs and MANIFESTs. If
 * it needs none, this returns the slot after the file set.
 */
export function oldestSlotNeeded(fileSet: Pick<FileSet, "files" | "position">): number {
  let oldest = fileSet.position.slot + 1;
  for (const file of fileSet.files.values()) {
    if (file.kind === "append" && (file.base === undefined || file.base.size < file.size)) {
      oldest = Math.min(oldest, file.firstSlot);
    }
  }
  return oldest;
}

/** Returns the objects with the first bytes of a WAL or MANIFEST, or [] for any other file. */
export function partsOf(file: ReplicatedFile): readonly StoredPart[] {
  return file.kind === "append" ? (file.base?.parts ?? []) : [];
}

/**
 * Returns the object of a table, or the objects of a file's chunks, and [] for other files. Log
 * entries refer to these objects, and the file set counts their references.
 */
export function trackedObjectsOf(file: ReplicatedFile): readonly StoredPart[] {
  if (file.kind === "table") return [file];
  if (file.kind !== "chunked") return [];
  return [...file.chunks.values()].flatMap(({ object }) => object ?? []);
}

/**
 * Returns the objects in the bucket that a `table` or `patch` operation uses, or [] for any other.
 */
export function objectsIn(operation: Operation): readonly StoredPart[] {
  if (operation.type === "table") return [operation];
  return operation.type === "patch" ? operation.changes.flatMap(({ object }) => object ?? []) : [];
}

/** Returns all objects in the bucket that hold content of the file. */
export function objectsOf(file: ReplicatedFile): readonly StoredPart[] {
  return [...trackedObjectsOf(file), ...partsOf(file)];
}

/** Returns the keys of all objects that the file set's files use. */
export function objectKeysOf(fileSet: Pick<FileSet, "files">): Set<string> {
  return new Set([...fileSet.files.values()].flatMap(objectsOf).map(({ key }) => key));
}

/**
 * Returns the paths of the files that only one file set has, or whose content differs. Permissions
 * count too, except those of WALs and MANIFESTs.
 */
export function differentFiles(
  left: Pick<FileSet, "files">,
  right: Pick<FileSet, "files">,
): ReplicatedPath[] {
  return [...new Set([...left.files.keys(), ...right.files.keys()])].filter((path) => {
    const one = left.files.get(path);
    const two = right.files.get(path);
    return one === undefined || two === undefined || fileFingerprint(one) !== fileFingerprint(two);
  });
}

/**
 * Returns a string by which files are compared. It covers the kind, the content and, except for a
 * WAL or MANIFEST, the permissions.
 */
function fileFingerprint(file: ReplicatedFile): string {
  if (file.kind === "append") return `append ${file.size} ${file.crc32c}`;
  if (file.kind === "table") return `table ${file.size} ${file.sha256} ${file.permissions}`;
  if (file.kind === "chunked") {
    const chunks = [...file.chunks].map(([index, { digest }]) => `${index}:${digest}`);
    return `chunked ${file.size} ${file.permissions} ${chunks.toSorted().join()}`;
  }
  if (file.kind === "small") {
    return `small ${file.permissions} ${Buffer.from(file.bytes).toString("base64")}`;
  }
  return `directory ${file.permissions}`;
}
