import { createSecretKey } from "node:crypto";
import { mkdtempSync, readFileSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import type { Format } from "../../sidecar/src/base/format-versions.ts";
import { sha256Hex } from "../../sidecar/src/base/sha256.ts";
import { silent } from "../../sidecar/src/base/testing/silent-logger.ts";
import { bytesSource } from "../../sidecar/src/bucket/byte-source.ts";
import { ObjectCipher, sealedSize } from "../../sidecar/src/bucket/encryption/object-cipher.ts";
import {
  ENTRY_BODY_BYTES_MAX,
  type EntryHeader,
  type EntryKind,
  type Operation,
  type PrimarySettings,
  type Successor,
} from "../../sidecar/src/log/format/entry.ts";
import type { Snapshot } from "../../sidecar/src/log/format/snapshot.ts";
import type { ClusterIdentity } from "../../sidecar/src/log/log-types.ts";
import {
  encodeMessage,
  type Hello,
  type PeerMessage,
} from "../../sidecar/src/member/successor/peer-messages.ts";
import { encodeOperations } from "../../sidecar/src/log/format/operation-codec.ts";
import { FileTail } from "../../sidecar/src/member/tail/file-tail.ts";
import { encodePiece } from "../../sidecar/src/member/tail/piece.ts";
import { basePath } from "../../sidecar/src/member/tail/tail-base.ts";
import { LocalFolders } from "../../sidecar/src/replica/disk/files/local-folders.ts";
import type { LocalState } from "../../sidecar/src/replica/disk/local-state.ts";
import { openSystem } from "../../sidecar/src/runtime/app/system.ts";
import { cursorOf } from "../../sidecar/src/tools/changes/change-cursor.ts";

// What the bytes of the samples can't show: fields that no sample has, and formats that can't be
// encoded again from a file. If the compiler refuses a list here, a format has changed.

/** The words of `text`, which must be exactly the members of `T`. */
type Words<S> = S extends `${infer Word} ${infer Rest}` ? Word | Words<Rest> : S;
const all =
  <T>() =>
  <const S extends string>(
    text: S & ([T] extends [Words<S>] ? ([Words<S>] extends [T] ? S : never) : never),
  ): string[] =>
    text.split(" ");

const kinds = all<EntryKind>()(
  "claim wal checkpoint heartbeat successor handover release healthy running upload trim",
);
const operations = all<Operation["type"]>()(
  "append write table directory remove handover trim failure patch undo upload discard",
);

/** As `namesIn` has them. */
export const KINDS_AND_OPERATIONS = [
  ...kinds.map((kind) => `entry ${kind}`),
  ...operations.map((type) => `operation ${type}`),
];

const fields = {
  // Version 2 only adds `ended`, and has a sample of its own (see `SAMPLED_VERSIONS`).
  cluster: all<Exclude<keyof ClusterIdentity, "ended">>()(
    "formatVersion name uid createdAt url hasFounder restorer hasBackups continues",
  ),
  entry: [
    ...kinds,
    ...operations,
    ...all<keyof EntryHeader>()(
      "version cluster slot epoch kind previous writer by wallTimeMs more sequences settings successor acceptedLoss",
    ),
    ...all<keyof PrimarySettings>()(
      "election leaseMs durability peer namespace leaseRenewedWallMs",
    ),
    ...all<keyof Successor>()("member connection detectionMs tails"),
  ],
  // `clockSetbacks` and `origin` need no version, because a reader that ignores them restores the
  // same files.
  snapshot: all<Exclude<keyof Snapshot, "clockSetbacks" | "origin">>()(
    "cluster wallTimeMs name continues position epoch files sequences garbage uploads claims trimmedThrough trims lastUndo",
  ),
  // The stored format calls the file set `image`. `path` needs no version, because only `leave`
  // reads it, and a reader that ignores it finds the same files.
  state: all<Exclude<keyof LocalState, "fileSet" | "path"> | "image">()(
    "cluster member runs role epoch claim bootId image identities shippedThroughMs inode device",
  ),
};

const id = "0123456789abcdef".repeat(2);
// A piece of version 0.4.0. The messages carry it as it is, and its format is part of the tail's.
const ranges = Buffer.from(JSON.stringify([{ database: "db", first: "1", last: "2" }]));
const piece = Buffer.concat([
  Buffer.of(ranges.length, 0, 0, 0),
  ranges,
  ...encodeOperations([
    { type: "append", file: "db/1.log", offset: 7, bytes: Buffer.alloc(5000, "wal") },
  ]),
]);
// The omitted fields and the message `Probe` need no new version. A reader ignores fields that it
// doesn't know, and closes a connection that begins with an unknown message, which answers a probe.
const hello: Required<Omit<Hello, "isHot" | "secret" | "resumes">> = {
  cluster: "c",
  epoch: 1,
  member: "m",
  nonce: id,
  node: "n",
  zone: "z",
  tail: id,
};
const messages: {
  [Type in Exclude<PeerMessage["type"], "Probe" | "AwaitServing" | "Serving">]: Extract<
    PeerMessage,
    { type: Type }
  >;
} = {
  Hello: { type: "Hello", hello },
  Grant: { type: "Grant", slot: 2, receivedBytes: 3 },
  Synced: { type: "Synced", number: 4 },
  Leave: { type: "Leave" },
  Ping: { type: "Ping", detectionMs: 5 },
  Piece: { type: "Piece", piece: { number: 7, bytes: piece }, logged: 6 },
};

async function tailWithPiece(): Promise<Uint8Array> {
  const folder = mkdtempSync(join(tmpdir(), "metamaster-tail-"));
  const folders = new LocalFolders(folder);
  const random = { float: () => 0, bytes: (count: number) => Buffer.alloc(count, 7) };
  const tail = new FileTail(folders, ENTRY_BODY_BYTES_MAX, {
    ...openSystem(),
    random,
    logger: silent,
  });
  try {
    await tail.prepare(1);
    // The first piece is too large for the journal, and so goes to the ring.
    for (const [index, size] of [300_000, 5000].entries()) {
      const bytes = encodePiece({
        kind: "wal",
        more: false,
        wallTimeMs: 3,
        operations: [
          { type: "append", file: "db/1.log", offset: 7, bytes: Buffer.alloc(size, "wal") },
        ],
        sequences: [{ database: "db", first: "1", last: "2" }],
      });
      await tail.append(id, { number: index + 1, bytes }, 0);
    }
    return readFileSync(basePath(folders.tail));
  } finally {
    await tail.close();
    rmSync(folder, { recursive: true });
  }
}

function objectOfTwoChunks(): Promise<Uint8Array> {
  const key = { id: Buffer.alloc(8, 1), secret: createSecretKey(Buffer.from(id)) };
  // Without the random salt.
  const header = Buffer.from(ObjectCipher.create(key, "name").header).fill(2, 16);
  const content = Buffer.alloc(300_000, "content");
  const whole = { offset: 0, length: sealedSize(content.length) };
  return ObjectCipher.of(header, key, "name").seal(whole, bytesSource(content));
}

/** Each text must stay the same for as long as its format's version does. */
export async function formatShapes(): Promise<Partial<Record<Format, string>>> {
  return {
    ...Object.fromEntries(
      Object.entries(fields).map(([name, list]) => [name, list.toSorted().join(" ")]),
    ),
    encryption: sha256Hex(await objectOfTwoChunks()),
    tail: sha256Hex(await tailWithPiece()),
    peer: sha256Hex(Buffer.concat(Object.values(messages).map(encodeMessage))),
    cursor: cursorOf({ slot: 717, chain: id.repeat(2) }),
  };
}
