import { WRITE_BYTES_MAX } from "./entry.ts";
import { createHash } from "node:crypto";
import { describe, expect, test } from "@jest/globals";
import { MetaMasterError } from "../../base/errors.ts";
import { ZstdCompression } from "../../base/system/zstd-compression.ts";
import { fileSetFromJson, fileSetToJson } from "./file-set-json.ts";
import { EMPTY_FILE_SET, type ReplicatedFile } from "./file-set.ts";
import { decodeSnapshot, encodeSnapshot, type Snapshot } from "./snapshot.ts";

const compression = new ZstdCompression();
const digest = "ef".repeat(32);
const corrupt = { code: "SnapshotCorrupt", kind: "corrupt" };

const snapshot: Snapshot = {
  cluster: "c1",
  wallTimeMs: 1_800_000_000_000,
  position: { slot: 41, chain: digest },
  epoch: 2,
  files: new Map<string, ReplicatedFile>([
    ["meta/000012.log", { kind: "append", crc32c: 7, size: 100, firstSlot: 30 }],
    [
      "meta/MANIFEST-000004",
      {
        kind: "append",
        crc32c: 7,
        size: 50,
        firstSlot: 42,
        base: {
          size: 50,
          parts: [
            { key: "tables/2/meta/M-x", size: 40, sha256: digest },
            { key: "tables/2/meta/M-y", size: 10, sha256: digest },
          ],
        },
      },
    ],
    [
      "meta/000009.sst",
      { kind: "table", size: 1, sha256: digest, key: "tables/1/meta/9-x", permissions: 0o644 },
    ],
    [
      "meta/CURRENT",
      { kind: "small", permissions: 0o644, bytes: Buffer.from("MANIFEST-000004\n") },
    ],
    ["@extra/empty", { kind: "small", permissions: 0o600, bytes: Buffer.alloc(0) }],
    ["@extra/ck", { kind: "directory", permissions: 0o755 }],
  ]),
  sequences: new Map([["meta", "18446744073709551615"]]),
  garbage: new Map([["tables/1/meta/8-x", 40]]),
  claims: [0, 17],
  uploads: new Map([
    ["tables/2/db/9-x", { key: "tables/2/db/9-x", size: 7, sha256: "c".repeat(64), slot: 39 }],
  ]),
  trimmedThrough: 9,
  lastUndo: {
    slot: 900,
    replaced: 14,
    at: 15,
    epoch: 1,
    wallTimeMs: 7,
    backup: { chain: digest, wallTimeMs: 5, name: "before-upgrade" },
  },
  trims: [{ slot: 12, throughSlot: 9, keys: ["tables/1/meta/7-x", "snapshots/1.json"] }],
};

const decode = (bytes: Uint8Array): Promise<Snapshot> =>
  decodeSnapshot(bytes, "snapshots/41.json", compression);

/** Many files: more than 64 KiB of JSON. */
function large(): Snapshot {
  const files = new Map(snapshot.files);
  for (let number = 100; number < 1100; number++) {
    files.set(`meta/${number}.sst`, {
      kind: "table",
      size: number,
      sha256: digest,
      key: `tables/1/meta/${number}`,
      permissions: 0,
    });
  }
  return { ...snapshot, files };
}

function resealed(head: string, body: Uint8Array): Buffer {
  const all = Buffer.concat([Buffer.from(`${head}\n`), body]);
  return Buffer.concat([all, Buffer.from(`\n${createHash("sha256").update(all).digest("hex")}\n`)]);
}

function withJson(change: (raw: Record<string, unknown>) => void): Buffer {
  const raw: Record<string, unknown> = { cluster: "c1", wallTimeMs: 1, ...fileSetToJson(snapshot) };
  change(raw);
  const body = Buffer.from(JSON.stringify(raw));
  return resealed(
    JSON.stringify({ metamaster: "snapshot", version: 1, encoding: "json", bytes: body.length }),
    body,
  );
}

describe("a snapshot", () => {
  test("survives a round trip, small or large", async () => {
    const small = await encodeSnapshot(snapshot, compression);
    expect(await decode(small)).toEqual({ ...snapshot, files: new Map(snapshot.files) });
    expect(Buffer.from(small).toString()).toContain('"encoding":"json"');
    const packed = await encodeSnapshot(large(), compression);
    expect(Buffer.from(packed).subarray(0, 200).toString("latin1")).toContain('"encoding":"zstd"');
    expect(packed.length).toBeLessThan(64 * 1024);
    expect(await decode(packed)).toEqual(large());
    const none = { ...EMPTY_FILE_SET, cluster: "c", wallTimeMs: 0 };
    expect(await decode(await encodeSnapshot(none, compression))).toEqual(none);
  });

  test("has the same bytes for equal file sets", async () => {
    const turned = { ...snapshot, files: new Map([...snapshot.files].toReversed()) };
    expect(await encodeSnapshot(turned, compression)).toEqual(
      await encodeSnapshot(snapshot, compression),
    );
  });

  test("is rejected if any bit is flipped, if it is cut off, or has trailing bytes", async () => {
    for (const bytes of [
      await encodeSnapshot(snapshot, compression),
      await encodeSnapshot(large(), compression),
    ]) {
      for (let bit = 0; bit < bytes.length * 8; bit += bytes.length > 4000 ? 37 : 1) {
        const flipped = Buffer.from(bytes);
        flipped[bit >>> 3] = (flipped[bit >>> 3] ?? 0) ^ (1 << (bit & 7));
        await expect(decode(flipped)).rejects.toMatchObject(corrupt);
      }
      for (let length = 0; length < bytes.length; length += 13) {
        await expect(decode(bytes.subarray(0, length))).rejects.toMatchObject(corrupt);
      }
      await expect(decode(Buffer.concat([bytes, Buffer.from("\n")]))).rejects.toMatchObject(
        corrupt,
      );
    }
  });

  test("of a newer format is FormatTooNew", async () => {
    const bytes = resealed('{"metamaster":"snapshot","version":2}', Buffer.from("who knows"));
    await expect(decode(bytes)).rejects.toMatchObject({ code: "FormatTooNew", kind: "invalid" });
  });

  test("with more data than its first line says is rejected", async () => {
    const body = await compression.compress(Buffer.alloc(1_000_000, 32));
    const head = JSON.stringify({
      metamaster: "snapshot",
      version: 1,
      encoding: "zstd",
      bytes: 1000,
    });
    await expect(decode(resealed(head, body))).rejects.toMatchObject(corrupt);
  });
});

test.each([
  ["blanks", " ", 60_000_000],
  ["objects", "{},", 60_000_000],
  ["lists", "[],", 900_000],
  ["nested lists", "[", 900_000],
  ["numbers", "0,", 900_000],
])("a small snapshot that expands to many %s is rejected unparsed", async (_what, part, bytes) => {
  const body = await compression.compress(Buffer.alloc(bytes, part));
  const head = JSON.stringify({ metamaster: "snapshot", version: 1, encoding: "zstd", bytes });
  await expect(decode(resealed(head, body))).rejects.toThrow(/bytes would expand to/);
});

test("a snapshot of many similar files is readable, although it would expand too much", async () => {
  const files = new Map<string, ReplicatedFile>();
  for (let number = 0; number < 40_000; number++) {
    files.set(`@extra/${number}`, { kind: "directory", permissions: 0o755 });
  }
  const decoded = await decode(await encodeSnapshot({ ...snapshot, files }, compression));
  expect(decoded.files.size).toBe(files.size);
});

type Change = (raw: Record<string, unknown>) => unknown;
const file =
  (fields: object): Change =>
  (raw) =>
    (raw["files"] = [{ path: "meta/1", ...fields }]);

const broken: readonly (readonly [string, Change])[] = [
  ["invalid files", (raw) => (raw["files"] = {})],
  [
    "a file twice",
    (raw) => (raw["files"] = [...(raw["files"] as object[]), ...(raw["files"] as object[])]),
  ],
  ["a file of an unknown kind", file({ kind: "link" })],
  [
    "a path with ..",
    (raw) => (raw["files"] = [{ path: "a/../b", kind: "directory", permissions: 0 }]),
  ],
  ["a negative size", file({ kind: "append", crc32c: 7, size: -1, firstSlot: 0 })],
  ["a first slot after the position", file({ kind: "append", crc32c: 7, size: 1, firstSlot: 43 })],
  [
    "a base larger than its file",
    file({
      kind: "append",
      crc32c: 7,
      size: 1,
      firstSlot: 0,
      base: { key: "k", size: 2, sha256: digest },
    }),
  ],
  [
    "a base without a digest",
    file({ kind: "append", crc32c: 7, size: 1, firstSlot: 0, base: { key: "k", size: 1 } }),
  ],
  [
    "a table without a key",
    file({ kind: "table", size: 1, sha256: digest, key: "", permissions: 0 }),
  ],
  [
    "a key with a newline",
    file({ kind: "table", size: 1, sha256: digest, key: "a\nb", permissions: 0 }),
  ],
  ["invalid permissions", file({ kind: "directory", permissions: 0o10000 })],
  ["invalid base64", file({ kind: "small", permissions: 0, bytes: "a" })],
  [
    "a small file above the limit",
    file({
      kind: "small",
      permissions: 0,
      bytes: Buffer.alloc(WRITE_BYTES_MAX + 1).toString("base64"),
    }),
  ],
  ["a position without a chain", (raw) => (raw["position"] = { slot: 4, chain: "" })],
  ["a chain before the first entry", (raw) => (raw["position"] = { slot: -1, chain: digest })],
  ["claims out of order", (raw) => (raw["claims"] = [3, 3])],
  ["a claim after the position", (raw) => (raw["claims"] = [42])],
  ["invalid trims", (raw) => (raw["trims"] = [null])],
  ["a sequence above 2^64", (raw) => (raw["sequences"] = [["a", "100000000000000000000"]])],
  [
    "a sequence twice",
    (raw) =>
      (raw["sequences"] = [
        ["a", "1"],
        ["a", "1"],
      ]),
  ],
  ["garbage without a slot", (raw) => (raw["garbage"] = [["k"]])],
  ["an empty cluster", (raw) => (raw["cluster"] = "")],
  ["an invalid time", (raw) => (raw["wallTimeMs"] = "now")],
  ["an invalid epoch", (raw) => (raw["epoch"] = null)],
];

test.each(broken)("rejects a snapshot with %s, even with a valid digest", async (_what, change) => {
  await expect(decode(withJson(() => undefined))).resolves.toBeDefined();
  await expect(decode(withJson((raw) => void change(raw)))).rejects.toMatchObject(corrupt);
});

test("holds a small file of the largest size", async () => {
  const bytes = Buffer.alloc(WRITE_BYTES_MAX, 7);
  const files = new Map<string, ReplicatedFile>([
    ["db/OPTIONS-000007", { kind: "small", permissions: 0o644, bytes }],
  ]);
  const decoded = await decode(await encodeSnapshot({ ...snapshot, files }, compression));
  expect(decoded.files).toEqual(files);
});

test("accepts names such as __proto__", async () => {
  const fileSet = {
    ...EMPTY_FILE_SET,
    sequences: new Map([
      ["__proto__", "1"],
      ["constructor", "2"],
    ]),
  };
  const text: unknown = JSON.parse(JSON.stringify(fileSetToJson(fileSet)));
  expect(
    await fileSetFromJson(text, (reason) => new MetaMasterError("SnapshotCorrupt", reason)),
  ).toEqual(fileSet);
});
