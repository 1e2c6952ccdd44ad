import { createHash } from "node:crypto";
import { crc32 } from "node:zlib";
import { FORMAT_VERSIONS, type Format } from "../../../base/format-versions.ts";

// What an invented later release writes. Each sample has only the frame that all versions keep
// (docs/reference/formats.md#versions-of-formats), and uses none of our encoders.

const UNKNOWN = "a layout that no release has had";

export const later = (format: Format): number => FORMAT_VERSIONS[format] + 1;
const sha256 = (bytes: Uint8Array | string): Buffer => createHash("sha256").update(bytes).digest();
const sealed = (open: string): Buffer =>
  Buffer.from(`${open},"sha256":"${sha256(open).toString("hex")}"}\n`);

export const laterVersion: Readonly<Record<Format, () => Buffer>> = {
  cluster: () =>
    sealed(`{"metamaster":"cluster","formatVersion":${later("cluster")},"uid":["${UNKNOWN}"]`),
  entry: () => {
    const start = Buffer.from(`MMLE..${UNKNOWN}`);
    start.writeUInt16LE(later("entry"), 4);
    return Buffer.concat([start, sha256(start)]);
  },
  snapshot: () => {
    const start = `{"metamaster":"snapshot","version":${later("snapshot")},"parts":7}\n${UNKNOWN}`;
    return Buffer.from(`${start}\n${sha256(start).toString("hex")}\n`);
  },
  encryption: () => {
    const start = Buffer.from(`MMC${later("encryption")}otherkey`);
    return Buffer.concat([start, sha256(start).subarray(0, 4), Buffer.from(UNKNOWN.repeat(2))]);
  },
  state: () => sealed(`{"format":${later("state")},"role":"${UNKNOWN}"`),
  tail: () => {
    const file = Buffer.alloc(4096, UNKNOWN);
    file.write(`MMTAIL${String(later("tail")).padStart(2, "0")}`, 4);
    file.writeUInt32LE(crc32(file.subarray(4, 512)));
    return file;
  },
  peer: () => {
    const hello = Buffer.concat([Buffer.alloc(13), Buffer.from(UNKNOWN)]);
    hello.writeUIntLE(later("peer"), 1, 6);
    return hello;
  },
  cursor: () => Buffer.from(`v${later("cursor")}-717.3-8af2c1d0`),
};
