import { describe, expect, test } from "@jest/globals";
import { hasCode } from "../../base/errors.ts";
import { EMPTY_FILE_SET } from "../../log/format/file-set.ts";
import { decodeState, encodeState, type LocalState } from "./local-state.ts";
import { seal } from "../../log/format/sealed-json.ts";

const digest = "ab".repeat(32);
const state: LocalState = {
  cluster: "c0ffee",
  member: "a",
  runs: ["11", "22"],
  role: "primary",
  epoch: 3,
  claim: { slot: 7, chain: digest },
  bootId: "boot",
  fileSet: {
    ...EMPTY_FILE_SET,
    position: { slot: 7, chain: digest },
    epoch: 3,
    claims: [0, 3, 7],
    files: new Map([
      ["db/000004.log", { kind: "append", crc32c: 7, size: 10, firstSlot: 2 }],
      [
        "db/000005.sst",
        { kind: "table", size: 9, sha256: digest, key: "tables/1/x", permissions: 0o644 },
      ],
      [
        "db/CURRENT",
        { kind: "small", permissions: 0o644, bytes: Buffer.from("MANIFEST-000003\n") },
      ],
      ["@extra/empty", { kind: "directory", permissions: 0o755 }],
    ]),
  },
  identities: new Map([
    ["db/000005.sst", { inode: 2n ** 63n, size: 9, modifiedNs: 1_800_000_000_123_456_789n }],
  ]),
};

const encoded = await encodeState(state);

const codeOf = async (bytes: Uint8Array): Promise<string> => {
  try {
    await decodeState(bytes, "state.json");
    return "none";
  } catch (error) {
    return (
      (["StateUnreadable", "FormatTooNew"] as const).find((code) => hasCode(error, code)) ??
      String(error)
    );
  }
};

function changed(change: Record<string, unknown>): Uint8Array {
  const raw = JSON.parse(Buffer.from(encoded).toString()) as object;
  const json = JSON.stringify({ ...raw, sha256: undefined, ...change }).slice(0, -1);
  return seal(Buffer.from(json));
}

describe("the local state", () => {
  test("is the same after encoding and decoding", async () => {
    const again = await decodeState(encoded, "state.json");
    expect(again).toEqual(state);
    const follower = { ...state, role: "follower" as const, claim: undefined };
    expect(await decodeState(await encodeState(follower), "state.json")).toEqual(follower);
  });

  test.each([-1_800_000_000_123_456_789n, -1n, 0n, 1n])(
    "keeps a modification time of %s ns since 1970",
    async (modifiedNs) => {
      const identities = new Map([["db/000005.sst", { inode: 1n, size: 9, modifiedNs }]]);
      const again = await decodeState(await encodeState({ ...state, identities }), "state.json");
      expect(again.identities).toEqual(identities);
    },
  );

  test("with thousands of files lets the event loop run, and stays the same", async () => {
    const paths = Array.from({ length: 2500 }, (_, index) => `db/${index}.sst`);
    const table = state.fileSet.files.get("db/000005.sst")!;
    const identity = state.identities.get("db/000005.sst")!;
    const large = {
      ...state,
      fileSet: { ...state.fileSet, files: new Map(paths.map((path) => [path, table])) },
      identities: new Map(paths.map((path) => [path, identity])),
    };
    const turns: string[] = [];
    setImmediate(() => turns.push("encoding"));
    const bytes = await encodeState(large);
    expect(turns).toEqual(["encoding"]);
    setImmediate(() => turns.push("decoding"));
    const again = await decodeState(bytes, "state.json");
    expect(turns).toEqual(["encoding", "decoding"]);
    expect([...again.identities]).toEqual([...large.identities]);
    expect(Object.fromEntries(again.fileSet.files)).toEqual(
      Object.fromEntries(large.fileSet.files),
    );
  });

  test("is unreadable if it is truncated anywhere", async () => {
    for (let size = 0; size < encoded.length - 1; size += 7) {
      expect(await codeOf(encoded.subarray(0, size))).toBe("StateUnreadable");
    }
  });

  test.each([
    ["no format", { format: undefined }],
    ["a text as its format", { format: "1" }],
    ["an unknown role", { role: "king" }],
    ["a primary without a claim", { claim: undefined }],
    ["a claim without a chain", { claim: { slot: 1, chain: "" } }],
    ["a negative epoch", { epoch: -1 }],
    ["no cluster", { cluster: "" }],
    ["no runs", { runs: [] }],
    ["invalid runs", { runs: [1] }],
    ["no file set", { image: undefined }],
    ["invalid identities", { identities: { "db/1.sst": ["x", 1, "2"] } }],
    [
      "a path outside the data directory",
      {
        image: {
          ...EMPTY_FILE_SET,
          files: [{ path: "db/../x", kind: "directory", permissions: 1 }],
        },
      },
    ],
  ])("is unreadable with %s", async (_what, change) =>
    expect(await codeOf(changed(change))).toBe("StateUnreadable"),
  );

  test("is refused if its format is newer", async () =>
    expect(await codeOf(changed({ format: 2 }))).toBe("FormatTooNew"));

  test("is unreadable if any one bit is wrong", async () => {
    for (let offset = 0; offset < encoded.length; offset++) {
      expect(await codeOf(encoded.with(offset, encoded[offset]! ^ 1))).toBe("StateUnreadable");
    }
  });

  test("is unreadable if it is binary", async () =>
    expect(await codeOf(Buffer.from([0xff, 0xfe, 0, 1]))).toBe("StateUnreadable"));
});
