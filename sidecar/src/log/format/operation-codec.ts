import type { MetaMasterError } from "../../base/errors.ts";
import { decodeUtf8 } from "../../base/utf8.ts";
import type { Owner } from "../../base/file-system.ts";
import { isBackupName } from "../../bucket/backup-name.ts";
import {
  WRITE_BYTES_MAX,
  SNAPSHOT_PREFIX,
  TABLE_PREFIX,
  type Access,
  type ChunkChange,
  type EntryKind,
  type Operation,
  type Patch,
  type RestoredBackup,
  type StoredPart,
} from "./entry.ts";
import { replicatedPathFault } from "./replicated-path.ts";

/** Tags of the wire format. See docs/reference/formats.md. */
const TAG = {
  append: 1,
  write: 2,
  table: 3,
  directory: 4,
  remove: 5,
  handover: 6,
  trim: 7,
  failure: 8,
  patch: 9,
  undo: 10,
  upload: 11,
  discard: 12,
} as const;
/** The most keys in one `trim` operation. */
export const TRIM_KEYS_MAX = 10_000;
/**
 * The limit on the operations, chunks, patches and trimmed keys of one entry together. The shipper
 * counts 256 bytes for each, so it writes at most half as many.
 */
const ITEMS_MAX = 65_536;
/** What a change of a chunk starts from. */
const START = { kept: 0, zeros: 1, object: 2 } as const;
const PERMISSIONS_MAX = 0o7777;
/** Encodes a value that is not given, as in chown(2). */
const NO_PERMISSIONS = 0xffff;
const NO_ID = 0xffff_ffff;

type Fail = (reason: string) => MetaMasterError;

/** Up to this size bytes are copied into a part that they share with others. */
const COPIED_BYTES_MAX = 4 * 1024;
const PART_BYTES_MIN = 256;
const PART_BYTES_MAX = 64 * 1024;

/**
 * Builds an entry's body as a list of buffers. Small values are copied into shared buffers, while
 * large byte arrays join the list without a copy. Numbers are little-endian.
 */
class Writer {
  readonly #parts: Uint8Array[] = [];
  #shared: Buffer;
  #sharedBytes = PART_BYTES_MIN;
  #used = 0;

  /** `firstBytes` is the size of the first shared buffer. */
  constructor(firstBytes = PART_BYTES_MIN) {
    this.#shared = Buffer.allocUnsafe(firstBytes);
  }

  /** Writes an unsigned integer of `size` bytes. */
  number(value: number, size: 1 | 2 | 4): this {
    const at = this.#reserve(size);
    this.#shared.writeUIntLE(value, at, size);
    return this;
  }

  /** Writes a u64. */
  count(value: number): this {
    if (!Number.isSafeInteger(value)) throw new RangeError(`the count ${value}`);
    return this.number(value % 2 ** 32, 4).number(Math.floor(value / 2 ** 32), 4);
  }

  /** Writes a string as its length and UTF-8. Throws a `RangeError` if it is too long for that. */
  text(value: string, lengthBytes: 2 | 4 = 2): this {
    const length = Buffer.byteLength(value);
    const at = this.number(length, lengthBytes).#reserve(length);
    this.#shared.write(value, at);
    return this;
  }

  /** Writes bytes without a length. More than 4 KiB are referenced instead of copied. */
  raw(bytes: Uint8Array): this {
    if (bytes.length <= COPIED_BYTES_MAX) {
      const at = this.#reserve(bytes.length);
      this.#shared.set(bytes, at);
    } else {
      this.#endPart();
      this.#parts.push(bytes);
    }
    return this;
  }

  /** Writes a file's permissions, uid and gid. A missing value has all bits set. */
  access({ permissions, owner }: Access): this {
    return this.number(permissions ?? NO_PERMISSIONS, 2)
      .number(owner?.uid ?? NO_ID, 4)
      .number(owner?.gid ?? NO_ID, 4);
  }

  /** Writes the size, sha256 and key of an object in the bucket. */
  object({ size, sha256, key }: StoredPart): this {
    return this.count(size).raw(Buffer.from(sha256, "hex")).text(key);
  }

  /** Ends the last part, and returns the buffers that make up the body, in order. */
  finish(): readonly Uint8Array[] {
    if (this.#used > 0) this.#parts.push(this.#shared.subarray(0, this.#used));
    return this.#parts;
  }

  /**
   * Reserves `size` bytes in the shared buffer and returns their offset. It replaces a buffer that
   * is too full, so read `#shared` only after the call.
   */
  #reserve(size: number): number {
    if (this.#used + size > this.#shared.length) {
      this.#endPart();
      this.#sharedBytes = Math.min(PART_BYTES_MAX, 4 * this.#sharedBytes);
      this.#shared = Buffer.allocUnsafe(Math.max(this.#sharedBytes, size));
    }
    const at = this.#used;
    this.#used += size;
    return at;
  }

  /**
   * Adds the written bytes of the shared buffer to the parts, and keeps its unused rest for later
   * writes.
   */
  #endPart(): void {
    if (this.#used > 0) this.#parts.push(this.#shared.subarray(0, this.#used));
    this.#shared = this.#shared.subarray(this.#used);
    this.#used = 0;
  }
}

/** Writes one operation: its tag, and then its fields. */
function encodeOne(writer: Writer, operation: Operation): void {
  writer.number(TAG[operation.type], 1);
  switch (operation.type) {
    case "append":
      writer
        .text(operation.file)
        .access(operation)
        .count(operation.offset)
        .number(operation.bytes.length, 4)
        .raw(operation.bytes);
      break;
    case "write":
      writer
        .text(operation.file)
        .access(operation)
        .number(operation.bytes.length, 4)
        .raw(operation.bytes);
      break;
    case "table":
      writer.text(operation.file).access(operation).object(operation);
      break;
    case "patch":
      writer
        .text(operation.file)
        .access(operation)
        .number(Number(operation.creates), 1)
        .count(operation.size)
        .number(operation.chunkBytes, 4)
        .number(operation.changes.length, 2);
      for (const change of operation.changes) encodeChange(writer, change);
      break;
    case "directory":
      writer.text(operation.file).access(operation);
      break;
    case "remove":
      writer.text(operation.file);
      break;
    case "upload":
      writer.object(operation);
      break;
    case "discard":
      writer.text(operation.key);
      break;
    case "handover":
      writer.text(operation.to).count(operation.untilMs);
      break;
    case "failure":
      writer
        .text(operation.member)
        .count(operation.terms)
        .text(operation.cause)
        .text(operation.code);
      writer.number(Number(operation.isRollout), 1).text(operation.reason);
      break;
    case "undo":
      writer.count(operation.slot).count(operation.replaced);
      encodeBackup(writer, operation.backup);
      break;
    case "trim":
      // Stored plus one, because -1 means none.
      writer
        .count(operation.fromSlot)
        .count(operation.throughSlot + 1)
        .count(operation.executedThrough + 1)
        .number(operation.keys.length, 4);
      for (const key of operation.keys) writer.text(key);
      break;
  }
}

/** Writes whether an undo restores a backup and, if so, the backup's digest, time and name. */
function encodeBackup(writer: Writer, backup: RestoredBackup | undefined): void {
  writer.number(Number(backup !== undefined), 1);
  if (backup === undefined) return;
  writer.raw(Buffer.from(backup.chain, "hex")).count(backup.wallTimeMs);
  writer.text(backup.name ?? "");
}

/** Writes the change of one chunk in a `patch` operation. */
function encodeChange(writer: Writer, change: ChunkChange): void {
  const { index, digest, replaces, object, patches } = change;
  writer.number(index, 4).raw(Buffer.from(digest, "hex"));
  if (object === undefined) writer.number(replaces ? START.zeros : START.kept, 1);
  else writer.number(START.object, 1).object(object);
  writer.number(patches.length, 1);
  for (const { offset, bytes } of patches) {
    writer.number(offset, 4).number(bytes.length, 4).raw(bytes);
  }
}

/**
 * Encodes operations as the uncompressed body of an entry, in several buffers. Large contents are
 * not copied, so the result may share memory with the operations.
 */
export function encodeOperations(operations: readonly Operation[]): readonly Uint8Array[] {
  const writer = new Writer();
  for (const operation of operations) encodeOne(writer, operation);
  return writer.finish();
}

/**
 * Encodes the length of a text (u32), that text, and the operations, into one buffer. If the result
 * is small and has at most `expectedBytes`, no byte is copied twice.
 */
export function encodeAfterText(
  text: string,
  operations: readonly Operation[],
  expectedBytes: number,
): Uint8Array {
  const writer = new Writer(Math.min(expectedBytes, COPIED_BYTES_MAX)).text(text, 4);
  for (const operation of operations) encodeOne(writer, operation);
  const parts = writer.finish();
  return parts.length === 1 ? parts[0]! : Buffer.concat(parts);
}

/**
 * Reads the values of an entry's body in order. Each read advances, and throws the error of `fail`
 * if the value is cut off or invalid.
 */
class Reader {
  readonly #bytes: Buffer;
  readonly #fail: Fail;
  #at = 0;
  #items = 0;

  constructor(bytes: Uint8Array, fail: Fail) {
    this.#bytes = Buffer.from(bytes.buffer, bytes.byteOffset, bytes.byteLength);
    this.#fail = fail;
  }

  /** Whether the whole body has been read. */
  get done(): boolean {
    return this.#at === this.#bytes.length;
  }

  /** Builds an error that includes the current offset in the body. The caller throws it. */
  fail(reason: string): MetaMasterError {
    return this.#fail(`${reason} (byte ${this.#at} of its body)`);
  }

  /** Reads an unsigned little-endian integer of `size` bytes. */
  number(size: 1 | 2 | 4): number {
    return this.#bytes.readUIntLE(this.#take(size), size);
  }

  /** Reads a u64, and throws if it is above 2^53 - 1. */
  count(): number {
    const value = Number(this.#bytes.readBigUInt64LE(this.#take(8)));
    if (!Number.isSafeInteger(value)) throw this.fail("a number is too large");
    return value;
  }

  /** Reads a string: a u16 length, followed by UTF-8. */
  text(): string {
    const bytes = this.raw(this.number(2));
    try {
      return decodeUtf8(bytes);
    } catch {
      throw this.fail("a name is not UTF-8");
    }
  }

  /** Reads a file's path, and throws unless it is a valid `ReplicatedPath`. */
  file(): string {
    const path = this.text();
    const fault = replicatedPathFault(path);
    if (fault !== undefined) throw this.fail(`a file name ${fault}`);
    return path;
  }

  /** Reads a file's permissions and owner, and leaves out those that are encoded as missing. */
  access(): Access {
    const permissions = this.number(2);
    const uid = this.number(4);
    const gid = this.number(4);
    const owner: Owner | undefined = uid === NO_ID || gid === NO_ID ? undefined : { uid, gid };
    const owned = owner === undefined ? {} : { owner };
    if (permissions === NO_PERMISSIONS) return owned;
    if (permissions > PERMISSIONS_MAX) throw this.fail("permissions are not valid");
    return { permissions, ...owned };
  }

  /** Reads a file's permissions and owner, and throws if the permissions are missing. */
  fullAccess(): Access & { readonly permissions: number } {
    const { permissions, ...rest } = this.access();
    if (permissions === undefined) throw this.fail("permissions are missing");
    return { permissions, ...rest };
  }

  /** Reads a sha256 of 32 bytes, and returns it in hex. */
  digest(): string {
    return Buffer.from(this.raw(32)).toString("hex");
  }

  /** Reads the size, sha256 and key of an object in the bucket. */
  object(): StoredPart {
    return { size: this.count(), sha256: this.digest(), key: this.text() };
  }

  /**
   * Adds `count` to the number of decoded items, and returns `count`. Throws above `ITEMS_MAX`,
   * because an item takes far more memory than bytes in the body.
   */
  countItems(count: number): number {
    this.#items += count;
    if (this.#items > ITEMS_MAX) throw this.fail(`more than ${ITEMS_MAX} operations`);
    return count;
  }

  /** Reads `length` bytes as a view of the body, without a copy. */
  raw(length: number): Uint8Array {
    const at = this.#take(length);
    return this.#bytes.subarray(at, at + length);
  }

  /**
   * Advances by `length` bytes, and returns the offset at which they begin. Throws if fewer are
   * left.
   */
  #take(length: number): number {
    if (length > this.#bytes.length - this.#at) throw this.fail("an operation is cut off");
    const at = this.#at;
    this.#at += length;
    return at;
  }
}

/** Reads the fields of a `trim` operation. Throws if it lists anything but tables and snapshots. */
function decodeTrim(reader: Reader): Operation {
  const fromSlot = reader.count();
  const through = reader.count();
  const executed = reader.count();
  const count = reader.number(4);
  if (count > TRIM_KEYS_MAX) throw reader.fail(`a trim of ${count} keys`);
  if (fromSlot > through) throw reader.fail("a trim with a negative range");

  const keys: string[] = [];
  for (let i = 0; i < count; i++) {
    const key = reader.text();
    // A member deletes these objects, so log entries and `cluster.json` must never be among them.
    if (!key.startsWith(TABLE_PREFIX) && !key.startsWith(SNAPSHOT_PREFIX)) {
      throw reader.fail("a trim of an object that is not a table or snapshot");
    }
    keys.push(key);
  }
  return { type: "trim", fromSlot, throughSlot: through - 1, keys, executedThrough: executed - 1 };
}

/** Reads the change of one chunk in a `patch` operation. */
function decodeChange(reader: Reader): ChunkChange {
  const index = reader.number(4);
  const digest = reader.digest();
  const start = reader.number(1);
  if (start > START.object) throw reader.fail(`a chunk that starts from ${start}`);
  const object = start === START.object ? { object: reader.object() } : {};
  const patches = Array.from({ length: reader.countItems(reader.number(1)) }, (): Patch => ({
    offset: reader.number(4),
    bytes: reader.raw(reader.number(4)),
  }));
  return { index, digest, replaces: start !== START.kept, ...object, patches };
}

/** Reads the next operation. Throws if its tag is unknown or a field is invalid. */
function decodeOne(reader: Reader): Operation {
  const tag = reader.number(1);
  switch (tag) {
    case TAG.append:
      return {
        type: "append",
        file: reader.file(),
        ...reader.access(),
        offset: reader.count(),
        bytes: reader.raw(reader.number(4)),
      };
    case TAG.write: {
      const file = reader.file();
      const access = reader.fullAccess();
      const length = reader.number(4);
      if (length > WRITE_BYTES_MAX) throw reader.fail(`a small file of ${length} bytes`);
      return { type: "write", file, ...access, bytes: reader.raw(length) };
    }
    case TAG.table:
      return { type: "table", file: reader.file(), ...reader.fullAccess(), ...reader.object() };
    case TAG.patch:
      return {
        type: "patch",
        file: reader.file(),
        ...reader.fullAccess(),
        creates: reader.number(1) !== 0,
        size: reader.count(),
        chunkBytes: reader.number(4),
        changes: Array.from({ length: reader.countItems(reader.number(2)) }, () =>
          decodeChange(reader),
        ),
      };
    case TAG.directory:
      return { type: "directory", file: reader.file(), ...reader.fullAccess() };
    case TAG.remove:
      return { type: "remove", file: reader.file() };
    case TAG.upload:
      return { type: "upload", ...reader.object() };
    case TAG.discard:
      return { type: "discard", key: reader.text() };
    case TAG.handover:
      return { type: "handover", to: reader.text(), untilMs: reader.count() };
    case TAG.failure:
      return {
        type: "failure",
        member: reader.text(),
        terms: reader.count(),
        cause: reader.text(),
        code: reader.text(),
        isRollout: reader.number(1) !== 0,
        reason: reader.text(),
      };
    case TAG.undo:
      return decodeUndo(reader);
    case TAG.trim:
      return decodeTrim(reader);
    default:
      throw reader.fail(`operation ${tag} is unknown`);
  }
}

function decodeUndo(reader: Reader): Operation {
  const undo = { type: "undo", slot: reader.count(), replaced: reader.count() } as const;
  if (reader.number(1) === 0) return undo;
  const chain = reader.digest();
  const wallTimeMs = reader.count();
  const name = reader.text();
  if (name !== "" && !isBackupName(name)) throw reader.fail("a backup with an invalid name");
  return { ...undo, backup: { chain, wallTimeMs, ...(name !== "" && { name }) } };
}

/** The operations that each kind of entry may have. */
const ALLOWED: Readonly<Record<EntryKind, ReadonlySet<Operation["type"]>>> = {
  claim: new Set(),
  heartbeat: new Set(),
  successor: new Set(),
  healthy: new Set(),
  running: new Set(),
  wal: new Set(["append", "write", "table", "patch", "directory", "remove"]),
  checkpoint: new Set(["append", "write", "table", "patch", "directory", "remove", "undo"]),
  handover: new Set(["handover"]),
  release: new Set(["handover", "failure"]),
  upload: new Set(["upload", "discard"]),
  trim: new Set(["trim"]),
};

/**
 * Parses an entry's body into its operations. Rejects trailing bytes, and operations that don't
 * belong in an entry of this kind.
 */
export function decodeOperations(kind: EntryKind, body: Uint8Array, fail: Fail): Operation[] {
  const reader = new Reader(body, fail);
  const operations: Operation[] = [];
  while (!reader.done) {
    const operation = decodeOne(reader);
    reader.countItems(operation.type === "trim" ? 1 + operation.keys.length : 1);
    if (!ALLOWED[kind].has(operation.type)) {
      throw reader.fail(`an entry of kind ${kind} with ${operation.type}`);
    }
    operations.push(operation);
  }
  return operations;
}
