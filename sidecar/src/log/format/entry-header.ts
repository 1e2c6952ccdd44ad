import type { MetaMasterError } from "../../base/errors.ts";
import { isObject } from "../../base/text/json.ts";
import { parseJson } from "./file-set-json.ts";
import type {
  AcceptedLoss,
  EntryHeader,
  EntryKind,
  Namespace,
  PrimarySettings,
  SequenceRange,
  Successor,
  WriterId,
} from "./entry.ts";

export const HEADER_BYTES_MAX = 64 * 1024;
const NAME_BYTES_MAX = 253;
const DATABASES_MAX = 256;
const KINDS: ReadonlySet<string> = new Set<EntryKind>([
  "claim",
  "wal",
  "checkpoint",
  "heartbeat",
  "successor",
  "handover",
  "release",
  "healthy",
  "running",
  "upload",
  "trim",
]);
const HEX_DIGEST = /^[0-9a-f]{64}$/;
const HEX_NONCE = /^[0-9a-f]{32}$/;
const DECIMAL = /^(0|[1-9][0-9]{0,19})$/;
const UINT64_MAX = (1n << 64n) - 1n;

type Fail = (reason: string) => MetaMasterError;

/**
 * Encodes a log entry's header as JSON, with the fields in the order that the format prescribes.
 */
export function encodeHeader(header: EntryHeader): Uint8Array {
  const { version, cluster, slot, epoch, kind, previous, writer, wallTimeMs, more, sequences } =
    header;
  const { by, settings, successor, acceptedLoss: loss } = header;
  const { peer, namespace } = settings ?? {};
  const { tails } = successor ?? {};
  const ordered = {
    version,
    cluster,
    slot,
    epoch,
    kind,
    previous,
    writer: { member: writer.member, nonce: writer.nonce },
    by: by && { member: by.member, nonce: by.nonce },
    wallTimeMs,
    more,
    sequences: sequences.map(({ database, first, last }) => ({ database, first, last })),
    settings: settings && {
      election: settings.election,
      leaseMs: settings.leaseMs,
      durability: settings.durability,
      peer: peer && { address: peer.address, fingerprint: peer.fingerprint },
      namespace: namespace && { name: namespace.name, uid: namespace.uid },
      leaseRenewedWallMs: settings.leaseRenewedWallMs,
    },
    successor: successor && {
      member: successor.member,
      connection: successor.connection,
      detectionMs: successor.detectionMs,
      tails: tails && {
        primary: tails.primary,
        successor: tails.successor,
        logged: tails.logged,
        synced: tails.synced,
      },
    },
    acceptedLoss: loss && { connection: loss.connection, logged: loss.logged },
  };
  return Buffer.from(JSON.stringify(ordered));
}

/**
 * Reads the fields of one JSON object in a header, and throws the error of `fail` for an invalid
 * one.
 */
class Fields {
  readonly #values: ReadonlyMap<string, unknown>;
  readonly #fail: Fail;
  readonly #where: string;

  /**
   * Throws unless `value` is an object with exactly the fields in `names`. A name that ends with
   * `?` is optional. `where` identifies the object in errors.
   */
  constructor(value: unknown, names: readonly string[], where: string, fail: Fail) {
    if (!isObject(value)) throw fail(`${where} is not an object`);
    this.#values = new Map(Object.entries(value));
    this.#fail = fail;
    this.#where = where;
    for (const name of this.#values.keys()) {
      if (!names.includes(name) && !names.includes(`${name}?`)) {
        throw fail(`${where} has an unknown field`);
      }
    }
    for (const name of names) {
      if (!name.endsWith("?") && !this.#values.has(name)) throw fail(`${where} lacks ${name}`);
    }
  }

  /** Returns a field without checking it, or undefined if it is missing. */
  raw(name: string): unknown {
    return this.#values.get(name);
  }

  /** Returns a field, and throws unless it is a string that `holds` accepts. */
  text(name: string, holds: (text: string) => boolean): string {
    const value = this.raw(name);
    if (typeof value !== "string" || !holds(value)) {
      throw this.#fail(`${this.#where}.${name} is not valid`);
    }
    return value;
  }

  /** Returns a field, and throws unless it is a safe integer of at least 0. */
  count(name: string): number {
    const value = this.raw(name);
    if (typeof value !== "number" || !Number.isSafeInteger(value) || value < 0) {
      throw this.#fail(`${this.#where}.${name} is not a count`);
    }
    return value;
  }

  /** Returns a field, and throws unless it is a boolean. */
  flag(name: string): boolean {
    const value = this.raw(name);
    if (typeof value !== "boolean") throw this.#fail(`${this.#where}.${name} is not true or false`);
    return value;
  }
}

/** Whether the text has 1 to 253 bytes. */
const isName = (text: string): boolean =>
  text.length > 0 && Buffer.byteLength(text) <= NAME_BYTES_MAX;

function isKindName(text: string): text is EntryKind {
  return KINDS.has(text);
}

/** Whether the text consists of 32 lowercase hex digits. */
const isId = (text: string): boolean => HEX_NONCE.test(text);

function parseWriter(value: unknown, where: string, fail: Fail): WriterId {
  const fields = new Fields(value, ["member", "nonce"], where, fail);
  return { member: fields.text("member", isName), nonce: fields.text("nonce", isId) };
}

function parseNamespace(value: unknown, fail: Fail): Namespace {
  const fields = new Fields(value, ["name", "uid"], "header.settings.namespace", fail);
  return { name: fields.text("name", isName), uid: fields.text("uid", isName) };
}

function parseSettings(value: unknown, fail: Fail): PrimarySettings {
  const names = ["election", "leaseMs", "durability", "peer?", "namespace?", "leaseRenewedWallMs?"];
  const fields = new Fields(value, names, "header.settings", fail);
  const namespace = fields.raw("namespace");
  const settings = {
    election: fields.text("election", isName),
    leaseMs: fields.count("leaseMs"),
    durability: fields.text("durability", isName),
    ...(namespace === undefined ? {} : { namespace: parseNamespace(namespace, fail) }),
    ...(fields.raw("leaseRenewedWallMs") === undefined
      ? {}
      : { leaseRenewedWallMs: fields.count("leaseRenewedWallMs") }),
  };
  if (fields.raw("peer") === undefined) return settings;

  const peer = new Fields(
    fields.raw("peer"),
    ["address", "fingerprint"],
    "header.settings.peer",
    fail,
  );
  const fingerprint = peer.text("fingerprint", (text) => HEX_DIGEST.test(text));
  return { ...settings, peer: { address: peer.text("address", isName), fingerprint } };
}

function parseSuccessor(value: unknown, fail: Fail): Successor {
  const names = ["member", "connection", "detectionMs", "tails?"];
  const fields = new Fields(value, names, "header.successor", fail);
  const successor = {
    member: fields.text("member", isName),
    connection: fields.text("connection", isId),
    detectionMs: fields.count("detectionMs"),
  };
  if (fields.raw("tails") === undefined) return successor;

  const ofTails = ["primary", "successor", "logged", "synced"];
  const raw = new Fields(fields.raw("tails"), ofTails, "header.successor.tails", fail);
  const tails = {
    primary: raw.text("primary", isId),
    successor: raw.text("successor", isId),
    logged: raw.count("logged"),
    synced: raw.count("synced"),
  };
  return { ...successor, tails };
}

/**
 * Validates and returns the header's `acceptedLoss`, which has either both of its fields or none.
 */
function parseLoss(value: unknown, fail: Fail): AcceptedLoss {
  const fields = new Fields(value, ["connection?", "logged?"], "header.acceptedLoss", fail);
  if (fields.raw("connection") === undefined && fields.raw("logged") === undefined) return {};
  return { connection: fields.text("connection", isId), logged: fields.count("logged") };
}

/** Whether the text is a RocksDB sequence number: an unsigned 64-bit number in decimal. */
const isSequence = (text: string): boolean => DECIMAL.test(text) && BigInt(text) <= UINT64_MAX;

/**
 * Validates and returns the header's `sequences`, each database's range of sequence numbers. Throws
 * the error of `fail` if they are invalid.
 */
export function parseSequences(value: unknown, fail: Fail): SequenceRange[] {
  if (!Array.isArray(value) || value.length > DATABASES_MAX) {
    throw fail("header.sequences is not a list");
  }
  return value.map((item: unknown) => {
    const fields = new Fields(item, ["database", "first", "last"], "header.sequences", fail);
    return {
      database: fields.text("database", isName),
      first: fields.text("first", isSequence),
      last: fields.text("last", isSequence),
    };
  });
}

const FIELDS = [
  "version",
  "cluster",
  "slot",
  "epoch",
  "kind",
  "previous",
  "writer",
  "by?",
  "wallTimeMs",
  "more",
  "sequences",
  "settings?",
  "successor?",
  "acceptedLoss?",
];

/**
 * Parses the header of a log entry. Rejects unknown and missing fields, wrong types and values out
 * of range.
 */
export function decodeHeader(bytes: Uint8Array, fail: Fail): EntryHeader {
  const fields = new Fields(parseJson(bytes, "its header", fail), FIELDS, "header", fail);
  if (fields.count("version") !== 1) throw fail("its header has an unknown version");
  const kind = fields.text("kind", isKindName);
  if (!isKindName(kind)) throw fail("header.kind is not valid");
  const slot = fields.count("slot");
  const more = fields.flag("more");
  const by = fields.raw("by");
  const settings = fields.raw("settings");
  const successor = fields.raw("successor");
  const loss = fields.raw("acceptedLoss");
  if (more && kind !== "wal" && kind !== "checkpoint") {
    throw fail(`an entry of kind ${kind} can't have more to come`);
  }

  return {
    version: 1,
    cluster: fields.text("cluster", isName),
    slot,
    epoch: fields.count("epoch"),
    kind,
    previous: fields.text("previous", (text) => (slot === 0 ? text === "" : HEX_DIGEST.test(text))),
    writer: parseWriter(fields.raw("writer"), "header.writer", fail),
    ...(by === undefined ? {} : { by: parseWriter(by, "header.by", fail) }),
    wallTimeMs: fields.count("wallTimeMs"),
    more,
    sequences: parseSequences(fields.raw("sequences"), fail),
    ...(settings === undefined ? {} : { settings: parseSettings(settings, fail) }),
    ...(successor === undefined ? {} : { successor: parseSuccessor(successor, fail) }),
    ...(loss === undefined ? {} : { acceptedLoss: parseLoss(loss, fail) }),
  };
}
