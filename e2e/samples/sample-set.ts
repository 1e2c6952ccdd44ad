import { execFileSync } from "node:child_process";
import { readdirSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { constants, zstdCompressSync, zstdDecompressSync } from "node:zlib";
import { FORMAT_VERSIONS, type Format } from "../../sidecar/src/base/format-versions.ts";
import { VERSION_WITHOUT_END } from "../../sidecar/src/log/cluster-identity.ts";

export const SAMPLES = import.meta.dirname;
/**
 * The format versions that today's members write, and that new samples therefore have. Only
 * `metamaster leave` writes version 2 of `cluster.json`, whose sample is `ended-cluster.txt`.
 */
export const SAMPLED_VERSIONS = { ...FORMAT_VERSIONS, cluster: VERSION_WITHOUT_END };
const ARCHIVE = "files.tar.zst";
const TAR_BYTES_MAX = 1 << 27;

/** What a master must find: the rows by key, and the sha256 of extra files by name. */
export interface Content {
  readonly rows: Readonly<Record<string, string>>;
  readonly files: Readonly<Record<string, string>>;
}

export interface History {
  readonly end: Content;
  /** Of the backup with the name `kept`. */
  readonly backup: Content;
  readonly cursor: string;
  /** The keys of the puts after the cursor. */
  readonly afterCursor: readonly string[];
}

/** `sample.json` */
export interface Sample {
  /** The folder in which the files were written. URLs in the archive begin with it. */
  readonly root: string;
  readonly versions: Readonly<Partial<Record<Format, number>>>;
  readonly plain: History;
  readonly encrypted: History;
  /** With a row that is only in the tails. */
  readonly crashed: Content;
  /** The answers of `GET /v1/status`. */
  readonly statuses: readonly object[];
  /** See format-shapes.ts. */
  readonly shapes: Readonly<Partial<Record<Format, string>>>;
}

/** The releases that have samples. */
export function releases(): string[] {
  return readdirSync(SAMPLES).filter((name) => /^\d+\.\d+\.\d+$/.test(name));
}

export function sampleOf(release: string): Sample {
  return JSON.parse(readFileSync(join(SAMPLES, release, "sample.json"), "utf8")) as Sample;
}

/** An archive keeps empty folders, permissions and times, which git would drop. */
export function pack(folder: string, names: readonly string[], into: string): void {
  const args = ["-c", "--sort=name", "-C", folder, ...names];
  const params = {
    [constants.ZSTD_c_compressionLevel]: 15,
    // The copies of a tail's sectors are far apart.
    [constants.ZSTD_c_windowLog]: 26,
    [constants.ZSTD_c_enableLongDistanceMatching]: 1,
  };
  const tar = execFileSync("tar", args, { maxBuffer: TAR_BYTES_MAX });
  writeFileSync(join(into, ARCHIVE), zstdCompressSync(tar, { params }));
}

/** `name`: a folder of the archive. Its content goes into `folder`. */
export function unpack(release: string, name: string, folder: string): void {
  const input = zstdDecompressSync(readFileSync(join(SAMPLES, release, ARCHIVE)));
  const args = ["-xp", "--no-same-owner", "--strip-components=1", "-C", folder, name];
  execFileSync("tar", args, { input });
}
