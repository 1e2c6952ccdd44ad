import { mkdirSync, mkdtempSync, readFileSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterAll, beforeAll, describe, expect, test } from "@jest/globals";
import { parseAllDocuments } from "yaml";
import { statusSchema } from "../../api/src/status.ts";
import { resource, type MetaMasterCluster } from "../../crds/src/index.ts";
import { parseMemberReport } from "../../operator/src/members/status-client.ts";
import { render } from "../../operator/src/objects/cluster-objects.ts";
import type { Compression } from "../../sidecar/src/base/compression.ts";
import { FORMAT_VERSIONS, type Format } from "../../sidecar/src/base/format-versions.ts";
import { sha256Hex } from "../../sidecar/src/base/sha256.ts";
import { bytesSource } from "../../sidecar/src/bucket/byte-source.ts";
import { sealedSize } from "../../sidecar/src/bucket/encryption/object-cipher.ts";
import { decodeCluster, encodeCluster } from "../../sidecar/src/log/cluster-identity.ts";
import {
  checkLinks,
  decodeEntry,
  encodeEntry,
  splitEntries,
} from "../../sidecar/src/log/format/entry-codec.ts";
import { decodeSnapshot, encodeSnapshot } from "../../sidecar/src/log/format/snapshot.ts";
import { SEGMENT_SLOTS } from "../../sidecar/src/log/segments.ts";
import { decodeState, encodeState } from "../../sidecar/src/replica/disk/local-state.ts";
import { formatShapes, KINDS_AND_OPERATIONS } from "./format-shapes.ts";
import { releases, sampleOf, SAMPLED_VERSIONS, SAMPLES, unpack } from "./sample-set.ts";
import { compression, entriesIn, namesIn, objectsIn, type StoredObject } from "./stored-objects.ts";

// If a test here fails, a format has changed. README.md says what to do.

const SETS = ["plain", "encrypted", "crashed"];

/** Returns the frames that it has decompressed, because another zstd may write other ones. */
function sameFrames(): Compression {
  const frames = new Map<string, Uint8Array>();
  const compress = async (bytes: Uint8Array): Promise<Uint8Array> =>
    frames.get(sha256Hex(bytes)) ?? (await compression.compress(bytes));
  return {
    compress,
    compressInto: async (parts, target) => {
      const frame = await compress(Buffer.concat(parts));
      target.set(frame);
      return frame.length;
    },
    decompress: async (frame, maxBytes) => {
      const bytes = await compression.decompress(frame, maxBytes);
      frames.set(sha256Hex(bytes), frame);
      return bytes;
    },
  };
}

type Encoder = readonly [
  Format,
  RegExp,
  (object: StoredObject, zstd: Compression) => Promise<Uint8Array>,
];

const encoders: readonly Encoder[] = [
  [
    "cluster",
    /(^|\/)cluster\.json$/,
    async ({ content, key }) => encodeCluster(decodeCluster(content, key)),
  ],
  [
    "entry",
    /^log\//,
    async ({ content, key }, zstd) =>
      (await encodeEntry(await decodeEntry(content, key, zstd), zstd)).bytes,
  ],
  [
    "snapshot",
    /(^|\/)(snapshots|names)\//,
    async ({ content, key }, zstd) =>
      encodeSnapshot(await decodeSnapshot(content, key, zstd), zstd),
  ],
];

/** Without the checksum, because the order of the fields may differ. */
const fieldsOf = (state: Uint8Array): object => ({
  ...(JSON.parse(Buffer.from(state).toString()) as object),
  sha256: "",
});

test("there are samples of today's versions", () => {
  expect(releases().map((release) => sampleOf(release).versions)).toContainEqual(SAMPLED_VERSIONS);
});

test("the cluster.json of an ended cluster has today's version, and is encoded to the same bytes", () => {
  const bytes = readFileSync(join(SAMPLES, "ended-cluster.txt"));
  const cluster = decodeCluster(bytes, "the sample");
  expect(cluster.formatVersion).toBe(FORMAT_VERSIONS.cluster);
  expect(cluster.ended).toEqual({ at: "2027-01-04T05:00:00.000Z", member: "alpha", slot: 41 });
  expect(Buffer.from(encodeCluster(cluster)).toString()).toBe(bytes.toString());
});

describe.each(releases())("in the samples of %s", (release) => {
  const sample = sampleOf(release);
  const isCurrent = (format: Format): boolean =>
    sample.versions[format] === SAMPLED_VERSIONS[format];
  const objects: StoredObject[] = [];
  let root: string;

  beforeAll(async () => {
    root = mkdtempSync(join(tmpdir(), "metamaster-samples-"));
    for (const set of SETS) {
      mkdirSync(join(root, set));
      unpack(release, set, join(root, set));
      for (const store of set === "crashed" ? ["bucket"] : ["bucket", "backups"]) {
        objects.push(...(await objectsIn(join(root, set), store)));
      }
    }
  });
  afterAll(() => rmSync(root, { recursive: true, force: true }));

  // A skipped test counts as failed in CI, so those of earlier versions are not defined.
  if (isCurrent("entry")) {
    test.each(["plain", "encrypted"])("the %s log has every kind and operation", async (set) => {
      const names = namesIn(await entriesIn(join(root, set)));
      expect([...names].toSorted()).toEqual(KINDS_AND_OPERATIONS.toSorted());
    });

    test("a segment has as many entries as today", () => {
      const { content, key } = objects.find((each) => each.key.startsWith("segments/"))!;
      checkLinks(splitEntries(content, key, SEGMENT_SLOTS), key);
    });
  }

  for (const [format, keys, encode] of encoders.filter(([each]) => isCurrent(each))) {
    test(`each ${format} is encoded to the same bytes`, async () => {
      const found = objects.filter(({ key }) => keys.test(key));
      expect(found.length).toBeGreaterThan(2);
      for (const object of found) {
        const again = Buffer.from(await encode(object, sameFrames())).toString("latin1");
        expect([object.key, again]).toEqual([
          object.key,
          Buffer.from(object.content).toString("latin1"),
        ]);
      }
    });
  }

  if (isCurrent("encryption")) {
    test("each object is encrypted to the same bytes", async () => {
      const found = objects.filter(({ cipher }) => cipher !== undefined);
      expect(found.length).toBeGreaterThan(2);
      for (const { key, stored, content, cipher } of found) {
        const again = await cipher!.seal(
          { offset: 0, length: sealedSize(content.length) },
          bytesSource(content),
        );
        expect([key, stored.equals(again)]).toEqual([key, true]);
      }
    });
  }

  if (isCurrent("state")) {
    test.each(["alpha", "beta"])(
      "the state of %s is encoded with the same fields",
      async (name) => {
        const path = join(root, "crashed", name, "data/.metamaster/state.json");
        const bytes = readFileSync(path);
        expect(fieldsOf(await encodeState(await decodeState(bytes, path)))).toEqual(
          fieldsOf(bytes),
        );
      },
    );
  }

  test("the fields of the formats, and the bytes of fixed examples, are as today", async () => {
    const shapes = await formatShapes();
    for (const format of (Object.keys(shapes) as Format[]).filter(isCurrent)) {
      expect([format, shapes[format]]).toEqual([format, sample.shapes[format]]);
    }
  });

  test("the operator reads each status, also with a field of a later release", () => {
    for (const status of sample.statuses) {
      expect(statusSchema.parse(status)).toEqual(status);
      expect(parseMemberReport(JSON.stringify({ ...status, later: 1 }))).toMatchObject({
        ...status,
      });
    }
  });

  test("the operator renders each resource", () => {
    const documents = parseAllDocuments(
      readFileSync(join(SAMPLES, release, "resources.yaml"), "utf8"),
    );
    expect(documents.length).toBeGreaterThan(5);
    for (const document of documents) {
      const { metadata, ...rest } = resource.parse(document.toJS());
      const cluster = { ...rest, metadata: { namespace: "sample", uid: "uid", ...metadata } };
      expect(JSON.stringify(render(cluster as MetaMasterCluster, "sample:1"))).toContain(
        "sample:1",
      );
    }
  });
});
