import { extendCrc, combineCrc } from "../../rocksdb/crc32c.ts";
import { MetaMasterError } from "../../base/errors.ts";
import { chunkCount, chunksFault, patchedChunks } from "./chunks.ts";
import type {
  Access,
  Chunk,
  EntryKind,
  ImagePath,
  Operation,
  PatchOperation,
  Position,
  ReadEntry,
  StoredPart,
} from "./entry.ts";
import {
  databaseWith,
  type ImageFile,
  type ImageState,
  type PendingTrim,
  type PendingUpload,
} from "./image-state.ts";
import { undoIn, type Undo } from "./undos.ts";

type OperationOf<T extends Operation["type"]> = Extract<Operation, { readonly type: T }>;

function invalid(slot: number, reason: string): MetaMasterError {
  return new MetaMasterError(
    "HistoryInvalid",
    `The entry in slot ${slot} does not fit the entries before it: ${reason}.`,
    { details: { slot } },
  );
}

/**
 * The state of all files, computed from the log entry by entry (docs/decisions/0004). It checks
 * every operation against the current state. An invalid entry, or group, changes nothing.
 */
export class Image {
  #position: Position;
  /** The slot of the last entry, including those of an open group. */
  #seen: number;
  #epoch: number;
  #trimmedThrough: number;
  #claims: readonly number[];
  #trims: readonly PendingTrim[];
  #lastUndo: Undo | undefined;
  readonly #files: Map<ImagePath, ImageFile>;
  readonly #sequences: Map<string, string>;
  readonly #garbage: Map<string, number>;
  readonly #uploads: Map<string, PendingUpload>;
  /** How many files use an object. */
  readonly #users = new Map<string, number>();
  readonly #trimmedKeys = new Set<string>();
  readonly #group = new GroupAssembler();
  /** Trims and uploads inside an open group take effect with it, because `position` is before it. */
  #waiting: ReadEntry[] = [];
  #undo: (() => void)[] = [];
  /** The files for which `#undo` has the state before a patch. */
  readonly #patched = new Set<ImagePath>();

  constructor(state: ImageState) {
    this.#position = state.position;
    this.#seen = state.position.slot;
    this.#epoch = state.epoch;
    this.#trimmedThrough = state.trimmedThrough;
    this.#claims = state.claims;
    this.#trims = state.trims;
    this.#lastUndo = state.lastUndo;
    this.#files = new Map(state.files);
    this.#sequences = new Map(state.sequences);
    this.#garbage = new Map(state.garbage);
    this.#uploads = new Map(state.uploads);
    for (const { keys } of state.trims) for (const key of keys) this.#trimmedKeys.add(key);
    for (const { key } of [...this.#files.values()].flatMap(trackedObjectsOf))
      this.#users.set(key, (this.#users.get(key) ?? 0) + 1);
  }

  /** The last entry that took effect. It does not advance inside an open group. */
  get position(): Position {
    return this.#position;
  }

  get epoch(): number {
    return this.#epoch;
  }

  get files(): ReadonlyMap<ImagePath, ImageFile> {
    return this.#files;
  }

  get uploads(): ReadonlyMap<string, PendingUpload> {
    return this.#uploads;
  }

  /** A copy that later entries don't change. */
  state(): ImageState {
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
    };
  }

  /**
   * Applies the next entry. Returns the entries that took effect: none inside a group, all of the
   * group at its end. Throws `HistoryInvalid` (corrupt) and keeps the files unchanged, but drops an
   * open group: continue from `state()`.
   */
  push(entry: ReadEntry): readonly ReadEntry[] {
    const { slot, epoch, kind } = entry.header;
    if (slot <= this.#seen) throw invalid(slot, `slot ${this.#seen} was already applied`);
    if (kind === "claim" ? epoch !== this.#epoch + 1 : epoch !== this.#epoch) {
      throw invalid(slot, `epoch ${epoch} (${kind}) follows epoch ${this.#epoch}`);
    }
    const effective = this.#group.push(entry);
    this.#seen = slot;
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

  #applyAll(entries: readonly ReadEntry[]): void {
    this.#undo = [];
    try {
      for (const { header, operations } of entries) {
        for (const operation of operations) this.#apply(operation, header.slot);
        for (const { database, last } of header.sequences)
          this.#put(this.#sequences, database, last);
      }
    } catch (error) {
      for (const step of this.#undo.toReversed()) step();
      throw error;
    } finally {
      this.#undo = [];
      this.#patched.clear();
    }
  }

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
        return this.#table(operation, slot);
      case "patch":
        return this.#patch(operation, slot);
      case "directory":
        return this.#replace(
          operation.file,
          { kind: "directory", ...fullAccessOf(operation) },
          slot,
        );
      case "remove":
        if (!this.#files.has(operation.file))
          throw invalid(slot, `it removes ${operation.file}, which does not exist`);
        return this.#remove(operation.file, slot);
      case "upload":
        return this.#upload(operation, slot);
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

  #append(operation: OperationOf<"append">, slot: number): void {
    const { file, offset, bytes } = operation;
    const known = this.#files.get(file);
    if (known !== undefined && known.kind !== "append") {
      throw invalid(slot, `it appends to ${file}, which is not a WAL or MANIFEST`);
    }
    const size = known?.size ?? 0;
    if (offset !== size)
      throw invalid(slot, `it appends to ${file} at ${offset}, which has ${size} bytes`);
    const grown = size + bytes.length;
    if (!Number.isSafeInteger(grown)) throw invalid(slot, `${file} becomes too large`);
    const next = known ?? { kind: "append", firstSlot: slot };
    const before = known?.crc32c ?? 0;
    const crc32c =
      operation.crc32c === undefined
        ? extendCrc(before, bytes)
        : combineCrc(before, operation.crc32c, bytes.length);
    this.#put(this.#files, file, { ...next, ...accessOf(operation), size: grown, crc32c });
  }

  #table(operation: OperationOf<"table">, slot: number): void {
    const { file, size, sha256, key } = operation;
    const table: ImageFile = { kind: "table", size, sha256, key, ...fullAccessOf(operation) };
    this.#replace(file, table, slot);
    this.#use(key, slot);
  }

  #patch(operation: PatchOperation, slot: number): void {
    const { file: path, creates, size, chunkBytes } = operation;
    if (creates) {
      const empty = { size: 0, chunkBytes, chunks: new Map(), ...fullAccessOf(operation) };
      this.#replace(path, { kind: "chunked", ...empty }, slot);
    }
    const known = this.#files.get(path);
    if (known?.kind !== "chunked" || known.chunkBytes !== chunkBytes)
      throw invalid(slot, `it patches ${path}, which has no chunks of ${chunkBytes} bytes`);
    const chunks = patchedChunks(known, operation);
    const file = { kind: known.kind, size, chunkBytes, chunks, ...fullAccessOf(operation) };
    const changed = new Set(operation.changes.map(({ index }) => index));
    if (size < known.size)
      for (const index of known.chunks.keys())
        if (index >= chunkCount(file) - 1) changed.add(index);
    const among = (all: ReadonlyMap<number, Chunk>): [number, Chunk][] =>
      [...changed].flatMap((index) => {
        const chunk = all.get(index);
        return chunk === undefined ? [] : [[index, chunk]];
      });
    const fault = chunksFault(file, among(chunks));
    if (fault !== undefined) throw invalid(slot, `${path} ${fault}`);
    for (const [, { object }] of among(chunks)) if (object) this.#use(object.key, slot);
    for (const [, { object }] of among(known.chunks)) if (object) this.#release(object.key, slot);
    // Each version has its own list of chunks, so keeping them all would take quadratic memory.
    if (this.#patched.has(path)) this.#files.set(path, file);
    else this.#put(this.#files, path, file);
    this.#patched.add(path);
  }

  /** An entry of the same group may have used the key already. */
  #upload({ key, size, sha256 }: StoredPart, slot: number): void {
    if (this.#users.has(key) || this.#garbage.has(key) || this.#trimmedKeys.has(key)) return;
    this.#put(this.#uploads, key, { key, size, sha256, slot });
  }

  #use(key: string, slot: number): void {
    if (this.#trimmedKeys.has(key))
      throw invalid(slot, `it refers to ${key}, which is scheduled for deletion`);
    this.#put(this.#users, key, (this.#users.get(key) ?? 0) + 1);
    this.#put(this.#garbage, key, undefined);
    this.#put(this.#uploads, key, undefined);
  }

  #replace(path: ImagePath, file: ImageFile, slot: number): void {
    const known = this.#files.get(path);
    if (known?.kind === "append") throw invalid(slot, `it replaces ${path}, which can only grow`);
    if (known !== undefined) this.#drop(path, slot);
    this.#put(this.#files, path, file);
  }

  #remove(path: ImagePath, slot: number): void {
    const database = databaseWith(path);
    if (database !== undefined) this.#put(this.#sequences, database, undefined);
    this.#drop(path, slot);
  }

  #drop(path: ImagePath, slot: number): void {
    const file = this.#files.get(path);
    this.#put(this.#files, path, undefined);
    for (const { key } of file === undefined ? [] : trackedObjectsOf(file))
      this.#release(key, slot);
  }

  #release(key: string, slot: number): void {
    const users = (this.#users.get(key) ?? 0) - 1;
    this.#put(this.#users, key, users > 0 ? users : undefined);
    if (users <= 0) this.#put(this.#garbage, key, slot);
  }

  #trim({ fromSlot, throughSlot, keys, executedThrough }: OperationOf<"trim">, slot: number): void {
    if (throughSlot >= slot || fromSlot > throughSlot + 1) {
      throw invalid(slot, `it trims slots ${fromSlot} to ${throughSlot}`);
    }
    const [trims, through, trimmed] = [this.#trims, this.#trimmedThrough, [...keys]];
    for (const key of keys) {
      if (this.#users.has(key)) throw invalid(slot, `it deletes ${key}, which is in use`);
      this.#put(this.#garbage, key, undefined);
      this.#put(this.#uploads, key, undefined);
    }
    const executed = trims.filter((each) => each.slot <= executedThrough);
    this.#undo.push(() => {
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

  /** Sets or deletes (undefined) a value, and records how to undo it. */
  #put<V>(map: Map<string, V>, key: string, value: V | undefined): void {
    const before = map.get(key);
    this.#undo.push(() => (before === undefined ? map.delete(key) : map.set(key, before)));
    if (value === undefined) map.delete(key);
    else map.set(key, value);
  }
}

/**
 * Whether entries of this kind only keep track of objects in the bucket. Such an entry changes the
 * image, but none of its files.
 */
export function isAboutObjects(kind: EntryKind): boolean {
  return kind === "trim" || kind === "upload";
}

/**
 * Adds the CRC32C of its bytes to an append operation, and leaves other operations as they are. An
 * image can apply the result after the memory of its bytes was used again.
 */
export function withChecksum(operation: Operation): Operation {
  if (operation.type !== "append") return operation;
  return { ...operation, crc32c: extendCrc(0, operation.bytes) };
}

/** Picks the permissions and the owner that an operation sets for a file. */
export function accessOf({ permissions, owner }: Access): Access {
  return {
    ...(permissions === undefined ? {} : { permissions }),
    ...(owner === undefined ? {} : { owner }),
  };
}

function fullAccessOf<T extends Access>(access: T): Pick<T, "permissions" | "owner"> {
  const { permissions, owner } = access;
  return owner === undefined ? { permissions } : { permissions, owner };
}

/**
 * Collects the entries of a group, which take effect together with its last one (see
 * `EntryHeader.more` and docs/decisions/0005).
 */
export class GroupAssembler {
  #pending: ReadEntry[] = [];

  get open(): boolean {
    return this.#pending.length > 0;
  }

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

/** The first slot that is needed to build this image's files, or the next slot if none is. */
export function oldestSlotNeeded(image: Pick<ImageState, "files" | "position">): number {
  let oldest = image.position.slot + 1;
  for (const file of image.files.values()) {
    if (file.kind === "append" && (file.base === undefined || file.base.size < file.size)) {
      oldest = Math.min(oldest, file.firstSlot);
    }
  }
  return oldest;
}

/** The objects with the first bytes of a WAL or a MANIFEST. */
export function partsOf(file: ImageFile): readonly StoredPart[] {
  return file.kind === "append" ? (file.base?.parts ?? []) : [];
}

/** The objects of a file that entries refer to. The image counts their users. */
export function trackedObjectsOf(file: ImageFile): readonly StoredPart[] {
  if (file.kind === "table") return [file];
  if (file.kind !== "chunked") return [];
  return [...file.chunks.values()].flatMap(({ object }) => object ?? []);
}

/** The objects to which an operation refers. */
export function objectsIn(operation: Operation): readonly StoredPart[] {
  if (operation.type === "table") return [operation];
  return operation.type === "patch" ? operation.changes.flatMap(({ object }) => object ?? []) : [];
}

/** All objects that a file uses. */
export function objectsOf(file: ImageFile): readonly StoredPart[] {
  return [...trackedObjectsOf(file), ...partsOf(file)];
}

/** The keys of all objects that the image's files use. */
export function objectKeysOf(image: Pick<ImageState, "files">): Set<string> {
  return new Set([...image.files.values()].flatMap(objectsOf).map(({ key }) => key));
}

/** The files that only one of the images has, or that have other content. */
export function differentFiles(
  left: Pick<ImageState, "files">,
  right: Pick<ImageState, "files">,
): ImagePath[] {
  return [...new Set([...left.files.keys(), ...right.files.keys()])].filter((path) => {
    const [one, two] = [left.files.get(path), right.files.get(path)];
    return one === undefined || two === undefined || describe(one) !== describe(two);
  });
}

/** Two files are equal if their descriptions are. */
function describe(file: ImageFile): string {
  if (file.kind === "append") return `append ${file.size} ${file.crc32c}`;
  if (file.kind === "table") return `table ${file.size} ${file.sha256} ${file.permissions}`;
  if (file.kind === "chunked") {
    const chunks = [...file.chunks].map(([index, { digest }]) => `${index}:${digest}`);
    return `chunked ${file.size} ${file.permissions} ${chunks.toSorted().join()}`;
  }
  if (file.kind === "small")
    return `small ${file.permissions} ${Buffer.from(file.bytes).toString("base64")}`;
  return `directory ${file.permissions}`;
}
