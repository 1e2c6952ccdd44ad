import { inSlices } from "../../base/concurrency/slices.ts";
import { isObject } from "../../base/text/json.ts";
import { decodeUtf8 } from "../../base/utf8.ts";
import type { MetaMasterError } from "../../base/errors.ts";
import { chunksFault } from "./chunks.ts";
import {
  WRITE_BYTES_MAX,
  type Access,
  type Chunk,
  type ReplicatedPath,
  type StoredPart,
} from "./entry.ts";
import { replicatedPathFault } from "./replicated-path.ts";
import type { Base, ReplicatedFile, FileSet, PendingTrim, PendingUpload } from "./file-set.ts";
import type { Undo } from "./undos.ts";

type Fail = (reason: string) => MetaMasterError;
type Raw = Readonly<Record<string, unknown>>;

const DIGEST = /^[0-9a-f]{64}$/;
const SEQUENCE = /^(0|[1-9][0-9]{0,19})$/;
const KEY = /^[\x21-\x7e]{1,1024}$/;
const BASE64 = /^[A-Za-z0-9+/]*={0,2}$/;
const PERMISSIONS_MAX = 0o7777;
const ID_MAX = 0xffff_fffe;
const CLAIMS_MAX = 10_000_000;

/** Compares two map entries by their keys, which must differ. */
const byName = ([a]: readonly [string, unknown], [b]: readonly [string, unknown]): number =>
  a < b ? -1 : 1;

/**
 * Converts a file set to the JSON of snapshots and of the member's state file. It is sorted, so
 * equal file sets are equal text.
 */
export function fileSetToJson(fileSet: FileSet): object {
  const files = [...fileSet.files].toSorted(byName);
  return {
    position: { slot: fileSet.position.slot, chain: fileSet.position.chain },
    epoch: fileSet.epoch,
    claims: fileSet.claims,
    trimmedThrough: fileSet.trimmedThrough,
    trims: fileSet.trims.map(({ slot, throughSlot, keys }) => ({ slot, throughSlot, keys })),
    lastUndo: fileSet.lastUndo && undoToJson(fileSet.lastUndo),
    clockSetbacks: fileSet.clockSetbacks,
    sequences: [...fileSet.sequences].toSorted(byName),
    garbage: [...fileSet.garbage].toSorted(byName),
    uploads: [...fileSet.uploads.values()].map((each) => ({
      ...partToJson(each),
      slot: each.slot,
    })),
    files: files.map(([path, file]) => fileToJson(path, file)),
  };
}

/**
 * Encodes a file set as the JSON text of `fileSetToJson`. A large file set takes several turns of
 * the event loop.
 */
export async function encodeFileSet(fileSet: FileSet): Promise<Buffer> {
  const end = "]}";
  const start = JSON.stringify(fileSetToJson({ ...fileSet, files: new Map() })).slice(
    0,
    -end.length,
  );
  const files = await joinInSlices([...fileSet.files].toSorted(byName), ([path, file]) =>
    JSON.stringify(fileToJson(path, file)),
  );
  return Buffer.concat([Buffer.from(start), ...files, Buffer.from(end)]);
}

/**
 * Joins the texts of many items with commas, without blocking the event loop for long. Returns the
 * result as consecutive buffers.
 */
export async function joinInSlices<T>(
  items: readonly T[],
  toText: (item: T) => string,
): Promise<Buffer[]> {
  const parts: Buffer[] = [];
  await inSlices(items, (slice) => {
    const separator = parts.length === 0 ? "" : ",";
    parts.push(Buffer.from(separator + slice.map(toText).join(",")));
  });
  return parts;
}

function fileToJson(path: ReplicatedPath, file: ReplicatedFile): object {
  const { owner } = file;
  const owned = owner === undefined ? {} : { uid: owner.uid, gid: owner.gid };
  if (file.kind === "append") {
    const { kind, size, crc32c, firstSlot, base, permissions } = file;
    const access = permissions === undefined ? owned : { permissions, ...owned };
    if (base === undefined) return { path, kind, size, crc32c, firstSlot, ...access };
    return {
      path,
      kind,
      size,
      crc32c,
      firstSlot,
      ...access,
      base: base.parts.map(partToJson),
    };
  }
  if (file.kind === "table") {
    const { kind, size, sha256, key, permissions } = file;
    return { path, kind, size, sha256, key, permissions, ...owned };
  }
  if (file.kind === "chunked") {
    const { kind, size, chunkBytes, permissions } = file;
    const chunks = [...file.chunks].toSorted(([a], [b]) => a - b).map(chunkToJson);
    return { path, kind, size, chunkBytes, permissions, ...owned, chunks };
  }
  if (file.kind === "small") {
    const { kind, permissions, bytes } = file;
    return { path, kind, permissions, ...owned, bytes: Buffer.from(bytes).toString("base64") };
  }
  return { path, kind: file.kind, permissions: file.permissions, ...owned };
}

function chunkToJson([index, { digest, object, patches }]: readonly [number, Chunk]): object {
  return {
    index,
    digest,
    object: object && partToJson(object),
    patches: patches.map(({ offset, bytes }) => ({
      offset,
      bytes: Buffer.from(bytes).toString("base64"),
    })),
  };
}

function undoToJson({ slot, replaced, at, epoch, wallTimeMs, backup: from }: Undo): object {
  const backup = from && { chain: from.chain, wallTimeMs: from.wallTimeMs, name: from.name };
  return { slot, replaced, at, epoch, wallTimeMs, backup };
}

function partToJson({ key, size, sha256 }: StoredPart): object {
  return { key, size, sha256 };
}

/**
 * Reads a file set back from the JSON of `fileSetToJson`. Checks every field strictly, but ignores
 * unknown ones. `fail` creates the error.
 */
export async function fileSetFromJson(value: unknown, fail: Fail): Promise<FileSet> {
  const check = new Check(fail);
  const raw = check.object(value, "the file set");
  const position = check.object(raw["position"], "position");
  const slot = check.count(position["slot"], "position.slot", -1);

  const files = new Map<ReplicatedPath, ReplicatedFile>();
  await inSlices(check.list(raw["files"], "files"), (slice) => {
    for (const item of slice) {
      const file = check.object(item, "files[]");
      const path = check.path(file["path"]);
      if (files.has(path)) throw fail(`it lists ${path} twice`);
      files.set(path, fileFromJson(file, path, check, slot));
    }
  });

  return {
    position: {
      slot,
      chain: check.text(position["chain"], "position.chain", slot < 0 ? /^$/ : DIGEST),
    },
    epoch: check.count(raw["epoch"], "epoch"),
    files,
    sequences: mapFromJson(raw["sequences"], "sequences", check, (item, what) =>
      check.text(item, what, SEQUENCE),
    ),
    garbage: mapFromJson(raw["garbage"], "garbage", check, (item, what) =>
      check.count(item, what, 0, slot),
    ),
    uploads: new Map(
      check.list(raw["uploads"], "uploads").map((item) => uploadFromJson(item, check, slot)),
    ),
    claims: claimsFromJson(raw["claims"], check, slot),
    trimmedThrough: check.count(raw["trimmedThrough"], "trimmedThrough", -1, slot),
    trims: check.list(raw["trims"], "trims").map((item) => trimFromJson(item, check, slot)),
    ...(raw["lastUndo"] !== undefined && { lastUndo: undoFromJson(raw["lastUndo"], check) }),
    ...(raw["clockSetbacks"] !== undefined && {
      clockSetbacks: check
        .list(raw["clockSetbacks"], "clockSetbacks")
        .map((item) => check.count(item, "clockSetbacks[]", 0, slot)),
    }),
  };
}

/**
 * Turns a JSON list of `[key, value]` pairs into a map, and checks each value with `parse`. Throws
 * for a malformed pair or a repeated key.
 */
function mapFromJson<V>(
  value: unknown,
  what: string,
  check: Check,
  parse: (item: unknown, what: string) => V,
): Map<string, V> {
  const result = new Map<string, V>();
  for (const item of check.list(value, what)) {
    const [name, second, ...rest] = check.list(item, `${what}[]`);
    if (rest.length > 0) throw check.fail(`${what}[] has more than two items`);
    const key = check.text(name, `${what}[]`, KEY);
    if (result.has(key)) throw check.fail(`${what} has ${key} twice`);
    result.set(key, parse(second, `${what} of ${key}`));
  }
  return result;
}

/**
 * Validates and returns the slots of a file set's claims, which must ascend and be at most `slot`.
 */
function claimsFromJson(value: unknown, check: Check, slot: number): number[] {
  const claims = check.list(value, "claims");
  if (claims.length > CLAIMS_MAX) throw check.fail("there are too many claims");
  let before = -1;
  return claims.map((item) => {
    before = check.count(item, "claims[]", before + 1, slot);
    return before;
  });
}

/** Validates a pending upload, and returns it with its key. `last` is the file set's slot. */
function uploadFromJson(value: unknown, check: Check, last: number): [string, PendingUpload] {
  const part = partFromJson(value, "uploads[]", check);
  const slot = check.count(check.object(value, "uploads[]")["slot"], "uploads[].slot", 0, last);
  return [part.key, { ...part, slot }];
}

/** Validates and returns a pending trim. `last` is the file set's slot. */
function trimFromJson(value: unknown, check: Check, last: number): PendingTrim {
  const raw = check.object(value, "trims[]");
  return {
    slot: check.count(raw["slot"], "trims[].slot", 0, last),
    throughSlot: check.count(raw["throughSlot"], "trims[].throughSlot", -1, last),
    keys: check
      .list(raw["keys"], "trims[].keys")
      .map((key) => check.text(key, "trims[].keys", KEY)),
  };
}

function undoFromJson(value: unknown, check: Check): Undo {
  const raw = check.object(value, "lastUndo");
  const count = (name: string): number => check.count(raw[name], `lastUndo.${name}`);
  const undo = {
    slot: count("slot"),
    replaced: count("replaced"),
    at: count("at"),
    epoch: count("epoch"),
    wallTimeMs: count("wallTimeMs"),
  };

  if (raw["backup"] === undefined) return undo;
  const { chain, wallTimeMs, name } = check.object(raw["backup"], "lastUndo.backup");
  const backup = {
    chain: check.text(chain, "lastUndo.backup.chain", DIGEST),
    wallTimeMs: check.count(wallTimeMs, "lastUndo.backup.wallTimeMs"),
    ...(name !== undefined && { name: check.text(name, "lastUndo.backup.name", KEY) }),
  };
  return { ...undo, backup };
}

/** Validates and returns one file of a file set. `last` is the file set's slot. */
function fileFromJson(raw: Raw, path: string, check: Check, last: number): ReplicatedFile {
  const count = (name: string, most?: number): number =>
    check.count(raw[name], `${path}: ${name}`, 0, most);
  const permissions = (): number => count("permissions", PERMISSIONS_MAX);
  const owned: Access =
    raw["uid"] === undefined
      ? {}
      : { owner: { uid: count("uid", ID_MAX), gid: count("gid", ID_MAX) } };
  switch (raw["kind"]) {
    case "append": {
      // `firstSlot` may be the slot after the file set, if the base was stored at its slot.
      const file = {
        kind: "append" as const,
        ...(raw["permissions"] === undefined ? {} : { permissions: permissions() }),
        ...owned,
        size: count("size"),
        crc32c: count("crc32c", 0xffff_ffff),
        firstSlot: count("firstSlot", last + 1),
      };
      if (raw["base"] === undefined) return file;
      return { ...file, base: baseFromJson(raw["base"], path, check, file.size) };
    }
    case "table":
      return {
        kind: "table",
        size: count("size"),
        sha256: check.text(raw["sha256"], `${path}: sha256`, DIGEST),
        key: check.text(raw["key"], `${path}: key`, KEY),
        ...owned,
        permissions: permissions(),
      };
    case "chunked": {
      const chunks = check.list(raw["chunks"], `${path}: chunks`);
      const file = {
        kind: "chunked" as const,
        ...owned,
        permissions: permissions(),
        size: count("size"),
        chunkBytes: count("chunkBytes"),
        chunks: new Map(chunks.map((item) => chunkFromJson(item, `${path}: chunks[]`, check))),
      };
      const fault = chunksFault(file, file.chunks);
      if (fault !== undefined) throw check.fail(`${path} ${fault}`);
      return file;
    }
    case "small": {
      const bytes = check.bytes(raw["bytes"], `${path}: bytes`);
      if (bytes.length > WRITE_BYTES_MAX) throw check.fail(`${path} has ${bytes.length} bytes`);
      return { kind: "small", ...owned, permissions: permissions(), bytes };
    }
    case "directory":
      return { kind: "directory", ...owned, permissions: permissions() };
    default:
      throw check.fail(`${path} has an unknown kind`);
  }
}

/** Validates one chunk of an extra file, and returns it with its index. */
function chunkFromJson(value: unknown, what: string, check: Check): [number, Chunk] {
  const raw = check.object(value, what);
  const digest = check.text(raw["digest"], `${what}.digest`, DIGEST);
  const patches = check.list(raw["patches"], `${what}.patches`).map((item) => {
    const patch = check.object(item, `${what}.patches[]`);
    return {
      offset: check.count(patch["offset"], `${what}.patches[].offset`),
      bytes: new Uint8Array(check.bytes(patch["bytes"], `${what}.patches[].bytes`)),
    };
  });
  const object =
    raw["object"] === undefined
      ? {}
      : { object: partFromJson(raw["object"], `${what}.object`, check) };
  return [check.count(raw["index"], `${what}.index`), { digest, ...object, patches }];
}

/** Validates and returns the key, size and sha256 of an object in the bucket. */
function partFromJson(value: unknown, what: string, check: Check, sizeMax?: number): StoredPart {
  const raw = check.object(value, what);
  return {
    key: check.text(raw["key"], `${what}.key`, KEY),
    size: check.count(raw["size"], `${what}.size`, 0, sizeMax),
    sha256: check.text(raw["sha256"], `${what}.sha256`, DIGEST),
  };
}

/**
 * Validates and returns the objects that hold the first bytes of a WAL or MANIFEST. There must be
 * at least one, and together they may have at most `sizeMax` bytes.
 */
function baseFromJson(value: unknown, path: string, check: Check, sizeMax: number): Base {
  let size = 0;
  const parts = check.list(value, `${path}: base`).map((item) => {
    const part = partFromJson(item, `${path}: base[]`, check, sizeMax - size);
    size += part.size;
    return part;
  });
  if (parts.length === 0) throw check.fail(`${path} has a base of 0 parts`);
  return { size, parts };
}

/**
 * Checks the types and ranges of values from `JSON.parse`, and throws the error of `fail`. In each
 * method, `what` identifies the value in that error.
 */
export class Check {
  readonly fail: Fail;

  constructor(fail: Fail) {
    this.fail = fail;
  }

  /** Returns the value, and throws unless it is a JSON object. */
  object(value: unknown, what: string): Raw {
    if (!isObject(value)) throw this.fail(`${what} is not an object`);
    return value;
  }

  /** Returns the value, and throws unless it is an array. */
  list(value: unknown, what: string): readonly unknown[] {
    if (!Array.isArray(value)) throw this.fail(`${what} is not a list`);
    return value;
  }

  /** Returns the value, and throws unless it is a string that matches `pattern`. */
  text(value: unknown, what: string, pattern: RegExp): string {
    if (typeof value !== "string" || !pattern.test(value)) throw this.fail(`${what} is not valid`);
    return value;
  }

  /** Decodes a string of canonical base64, and throws for any other value. */
  bytes(value: unknown, what: string): Uint8Array {
    const text = this.text(value, what, BASE64);
    const bytes = Buffer.from(text, "base64");
    if (bytes.toString("base64") !== text) throw this.fail(`${what} is not base64`);
    return bytes;
  }

  /** Returns the value, and throws unless it is an integer from `least` to `most`. */
  count(value: unknown, what: string, least = 0, most = Number.MAX_SAFE_INTEGER): number {
    if (
      typeof value !== "number" ||
      !Number.isSafeInteger(value) ||
      value < least ||
      value > most
    ) {
      throw this.fail(`${what} is not a whole number from ${least} to ${most}`);
    }
    return value;
  }

  /** Returns the value, and throws unless it is a valid `ReplicatedPath`. */
  path(value: unknown): string {
    if (typeof value !== "string") throw this.fail("files[].path is not valid");
    const fault = replicatedPathFault(value);
    if (fault !== undefined) {
      throw this.fail(`the file name ${JSON.stringify(value.slice(0, 200))} ${fault}`);
    }
    return value;
  }
}

/**
 * Parses bytes as JSON in UTF-8. If they are invalid, it throws the error of `fail`, which mentions
 * `what`.
 */
export function parseJson(bytes: Uint8Array, what: string, fail: Fail): unknown {
  try {
    return JSON.parse(decodeUtf8(bytes));
  } catch {
    throw fail(`${what} is not JSON`);
  }
}
