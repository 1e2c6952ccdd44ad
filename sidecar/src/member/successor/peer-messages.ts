import * as z from "zod";
import { FORMAT_VERSIONS } from "../../base/format-versions.ts";
import type { Piece } from "../tail/tail.ts";

const name = z.string().min(1).max(253);

const helloSchema = z.object({
  /**
   * The cluster's UID. A caller that doesn't know it and the primary's epoch is refused without a
   * request to the bucket.
   */
  cluster: name,
  epoch: z.int(),
  member: name,
  nonce: name,
  node: name,
  zone: name.optional(),
  /** The standby has `gate: RoleAware`. Older versions neither send nor read this. */
  isHot: z.boolean().optional(),
  /** The ID of the standby's tail, with `barrier.waitFor: Standby`. */
  tail: z
    .string()
    .regex(/^[0-9a-f]{32}$/)
    .optional(),
});

/** The first message on a connection, in which a standby says who and where it is. */
export type Hello = z.output<typeof helloSchema>;

/** A message on the connection between a standby and the primary. */
export type PeerMessage =
  // From the standby. The first one is `Hello`.
  | { readonly type: "Hello"; readonly hello: Hello }
  /** Answers the oldest ping without an answer. The numbers are those of `Downloads`. */
  | { readonly type: "Grant"; readonly slot: number; readonly receivedBytes: number }
  /** The standby's tail has all pieces up to this number. */
  | { readonly type: "Synced"; readonly number: number }
  /** The standby will never use this connection as a right to release the primary's epoch. */
  | { readonly type: "Leave" }
  // From the primary.
  /**
   * With `isProtected`, the master acknowledges only durable writes. Older primaries never say so,
   * and older standbys ignore it.
   */
  | { readonly type: "Ping"; readonly detectionMs: number; readonly isProtected?: boolean }
  | { readonly type: "Piece"; readonly piece: Piece; readonly logged: number };

const TYPES = ["Hello", "Grant", "Synced", "Leave", "Ping", "Piece"] as const;
const NUMBER_BYTES = 6;
const HEAD_BYTES = 1 + 2 * NUMBER_BYTES;

/**
 * Encodes a message as its type (u8), two numbers (u48, little-endian), and for some types a body.
 */
export function encodeMessage(message: PeerMessage): Uint8Array {
  const [first = 0, second = 0, body] = fieldsOf(message);
  const bytes = Buffer.allocUnsafe(HEAD_BYTES + (body?.length ?? 0));
  bytes[0] = TYPES.indexOf(message.type);
  bytes.writeUIntLE(first, 1, NUMBER_BYTES);
  bytes.writeUIntLE(second, 1 + NUMBER_BYTES, NUMBER_BYTES);
  if (body !== undefined) bytes.set(body, HEAD_BYTES);
  return bytes;
}

/** Returns the two numbers and the body that encode a message, as far as its type has them. */
function fieldsOf(message: PeerMessage): readonly [number?, number?, Uint8Array?] {
  if (message.type === "Hello") {
    return [FORMAT_VERSIONS.peer, 0, Buffer.from(JSON.stringify(message.hello))];
  }
  if (message.type === "Grant") {
    return [message.slot + 1, message.receivedBytes % 2 ** (8 * NUMBER_BYTES)];
  }
  if (message.type === "Synced") return [message.number];
  if (message.type === "Ping") return [message.detectionMs, message.isProtected ? 1 : 0];
  if (message.type === "Piece") return [message.piece.number, message.logged, message.piece.bytes];
  return [];
}

/**
 * Returns the protocol version in an encoded `Hello`, or 0 for any other message. That version
 * applies to the whole connection: a newer primary answers in it, or closes the connection.
 */
export function versionOfHello(message: Uint8Array): number {
  if (message.length < HEAD_BYTES || message[0] !== TYPES.indexOf("Hello")) return 0;
  return Buffer.from(message.subarray(0, HEAD_BYTES)).readUIntLE(1, NUMBER_BYTES);
}

/**
 * Decodes a message. Returns undefined if it is invalid, or a `Hello` of another protocol version.
 * A decoded piece shares its memory with `message`.
 */
export function decodeMessage(message: Uint8Array): PeerMessage | undefined {
  if (message.length < HEAD_BYTES) return undefined;

  const bytes = Buffer.from(message.buffer, message.byteOffset, message.length);
  const type = TYPES[bytes.readUInt8()];
  const number = bytes.readUIntLE(1, NUMBER_BYTES);
  const second = bytes.readUIntLE(1 + NUMBER_BYTES, NUMBER_BYTES);
  const body = bytes.subarray(HEAD_BYTES);

  if (type === "Grant") return { type, slot: number - 1, receivedBytes: second };
  if (type === "Hello") return number === FORMAT_VERSIONS.peer ? helloIn(body) : undefined;
  if (type === "Synced") return { type, number };
  if (type === "Ping") return { type, detectionMs: number, isProtected: second === 1 };
  if (type === "Piece") return { type, piece: { number, bytes: body }, logged: second };
  return type === undefined ? undefined : { type };
}

/** Parses the JSON body of a `Hello` message. Returns undefined if it is invalid. */
function helloIn(body: Buffer): PeerMessage | undefined {
  try {
    return { type: "Hello", hello: helloSchema.parse(JSON.parse(body.toString())) };
  } catch {
    return undefined;
  }
}
